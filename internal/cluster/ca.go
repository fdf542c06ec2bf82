package cluster

import (
	"context"
	"crypto"
	"errors"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/cluster/record"
	"github.com/wherry-project/wherry/internal/pki"
	"github.com/wherry-project/wherry/internal/store"
)

// The CA is rotated in two steps, because clients keep the CA certificate in files that must be
// updated first. The first step creates the next CA: it signs users' certificates from then on, and
// clients must trust both CAs. The second step replaces the old CA and deletes its key: users'
// certificates signed by the old CA are rejected, and members and nodes renew their certificates at
// once. Machines that are offline catch up later: their keys are pinned, and the old CA has
// endorsed the new one.

// RotateCA implements wherryv1.ClusterServer. The first step is safe to repeat: it
// issues the caller another certificate.
func (s *Server) RotateCA(ctx context.Context, r *wherryv1.RotateCARequest) (*wherryv1.RotateCAResponse, error) {
	u, err := s.master(ctx, "rotate the CA")
	if err != nil {
		return nil, err
	}
	caller, err := s.cfg.Peer(ctx)
	if err != nil {
		return nil, apierr.New(apierr.ErrUnauthorized, "%w", err)
	}
	for range joinTries {
		resp, err := s.signer.rotateCA(ctx, caller, r)
		if _, ok := errors.AsType[*store.CompareError](err); ok {
			continue
		}
		if err == nil && !r.GetValidateOnly() {
			s.cfg.Log.Info("CA rotated", "user", u.Name, "finished", r.GetFinish())
		}
		return resp, err
	}
	return nil, apierr.ServerTimeout("members", "rotate", 0)
}

func (s *signer) rotateCA(ctx context.Context, caller pki.Peer, r *wherryv1.RotateCARequest) (*wherryv1.RotateCAResponse, error) {
	key, err := nextKeyOf(caller, r.GetCsr())
	if err != nil {
		return nil, apierr.InField("csr", apierr.BadRequest("%w", err))
	}
	snap, err := s.store.Snapshot(ctx, store.At{Level: store.Linearizable})
	if err != nil {
		return nil, err
	}
	signs, users, revision, err := openAuthorities(snap)
	if err != nil {
		return nil, err
	}
	resp := &wherryv1.RotateCAResponse{}
	var rec authority
	var changes []store.Change
	if r.GetFinish() {
		if users == signs {
			return nil, apierr.FailedPrecondition(
				errors.New("no rotation of the CA is in progress; start one with `wherry cluster rotate-ca`"),
				apierr.Violation{Type: "NO_CA_ROTATION", Subject: "cluster"})
		}
		if caller.Role == pki.User && caller.Certificate.CheckSignatureFrom(users.Certificate()) != nil {
			return nil, apierr.FailedPrecondition(
				errors.New("the certificate in this kubeconfig was signed by the old CA, "+
					"so finishing would lock you out; run `wherry cluster rotate-ca` again to replace it"),
				apierr.Violation{Type: "CERTIFICATE_OF_OLD_CA", Subject: "users/" + caller.User})
		}
		// Join tokens contain the hash of the old CA.
		for t := range snap.Scan(joinTokens, "", api.Key{}) {
			changes = append(changes, store.Change{Op: store.Delete, Key: t.Key})
		}
		if users, err = signs.Succeed(users); err != nil {
			return nil, apierr.Internal(err)
		}
		rec, err = newAuthority(users)
		signs = users
	} else {
		if users == signs {
			set, err := ReadSettings(snap)
			if err != nil {
				return nil, err
			}
			if users, err = pki.NewAuthority(set.ClusterID, s.now()); err != nil {
				return nil, apierr.Internal(err)
			}
		}
		var next authority
		if next, err = newAuthority(users); err == nil {
			rec, err = newAuthority(signs)
			rec.Next = &next
		}
		if err == nil && key != nil {
			resp.Certificate, err = users.Sign(key, pki.Request{User: caller.User, Groups: caller.Groups, Life: pki.UserLife}, s.now())
		}
	}
	if err != nil {
		return nil, apierr.Internal(err)
	}
	if r.GetValidateOnly() {
		return &wherryv1.RotateCAResponse{}, nil
	}
	resp.Trusted = trusted(signs, users)
	write, err := record.Put(authorityKey(), rec, store.Cond{Revision: revision})
	if err != nil {
		return nil, err
	}
	_, err = s.store.Commit(ctx, store.Command{Changes: append(changes, write)})
	return resp, err
}

// nextKeyOf returns the key that the new CA is to certify for a caller, or nil. It is never the caller's present key: a copy of a
// member's kubeconfig shares that key with the member's disk.
func nextKeyOf(caller pki.Peer, request []byte) (crypto.PublicKey, error) {
	if caller.Role != pki.User || len(request) == 0 {
		return nil, nil
	}
	csr, err := pki.ParseCSR(request)
	if err != nil {
		return nil, err
	}
	if csr.Key == pki.Hash(caller.Certificate) {
		return nil, errors.New("the certificate request is for your present key; create a new key")
	}
	return csr.Public, nil
}

// openAuthorities returns the CA that signs for members and nodes, and the CA that signs for users.
// The two differ only during a rotation.
func openAuthorities(snap *store.Snapshot) (signs, users *pki.Authority, revision uint64, err error) {
	v, revision, err := record.Read[authority](snap, authorityKey())
	if err != nil {
		return nil, nil, 0, err
	}
	if revision == 0 {
		return nil, nil, 0, apierr.Unavailable("this member has not received the cluster's CA yet")
	}
	if signs, err = pki.OpenAuthority(v.Certificate, v.Key); err != nil {
		return nil, nil, 0, apierr.Internal(err)
	}
	if v.Next == nil {
		return signs, signs, revision, nil
	}
	if users, err = pki.OpenAuthority(v.Next.Certificate, v.Next.Key); err != nil {
		return nil, nil, 0, apierr.Internal(err)
	}
	return signs, users, revision, nil
}

// trusted returns, as PEM, the CAs that clients must trust to verify the API server.
func trusted(signs, users *pki.Authority) []byte {
	out := pki.EncodeCertificate(signs.Certificate().Raw)
	if users != signs {
		out = append(out, pki.EncodeCertificate(users.Certificate().Raw)...)
	}
	return out
}
