package cluster

import (
	"context"
	"time"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/base/prototime"
	"github.com/wherry-project/wherry/internal/cluster/record"
	"github.com/wherry-project/wherry/internal/pki"
	"github.com/wherry-project/wherry/internal/store"
)

// Default, minimum and maximum lifetime of join tokens.
const (
	tokenLife    = 24 * time.Hour
	tokenMinLife = time.Minute
	tokenMaxLife = 365 * 24 * time.Hour
)

// CreateToken implements wherryv1.ClusterServer. It also deletes expired tokens. Tokens
// are internal records that no API can write, so permission to create Secrets in
// kube-system does not let anyone add machines.
func (s *Server) CreateToken(ctx context.Context, r *wherryv1.CreateTokenRequest) (*wherryv1.CreateTokenResponse, error) {
	u, err := s.master(ctx, "make join tokens")
	if err != nil {
		return nil, err
	}
	role, err := roleOf(r.GetRole())
	if err != nil {
		return nil, err
	}
	life := tokenLife
	if r.GetTtl() != nil {
		life = r.GetTtl().AsDuration()
	}
	if life < tokenMinLife || life > tokenMaxLife {
		return nil, apierr.BadField("ttl", "%s: must be a minute to a year, or absent for 24 hours", life)
	}
	snap, err := s.cfg.Store.Snapshot(ctx, store.At{Level: store.Linearizable})
	if err != nil {
		return nil, err
	}
	ca, err := s.cas.cache.authority(snap)
	if err != nil {
		return nil, err
	}
	token, err := pki.NewToken(ca.Hash())
	if err != nil {
		return nil, apierr.Internal(err)
	}
	stored := token.Stored(role, s.cfg.Now().Add(life).Truncate(time.Second))
	stored.Replace = r.GetReplace()
	if stored.Replace != "" {
		if stored.ReplaceKey, err = replaceableKey(snap, role, stored.Replace); err != nil {
			return nil, err
		}
	}
	write, err := record.Put(tokenKey(stored.ID), stored, store.Cond{Absent: true})
	if err != nil {
		return nil, err
	}
	_, expired, err := s.signer.tokens(snap)
	if err != nil {
		return nil, err
	}
	if r.GetValidateOnly() {
		return &wherryv1.CreateTokenResponse{ExpireTime: prototime.Stamp(stored.Expires)}, nil
	}
	if _, err := s.cfg.Store.Commit(ctx, store.Command{Changes: append(expired, write)}); err != nil {
		return nil, err
	}
	s.cfg.Log.Info("join token created", "user", u.Name, "token", stored.ID, "role", role, "expires", stored.Expires,
		"replace", stored.Replace)
	return &wherryv1.CreateTokenResponse{Token: token.String(), ExpireTime: prototime.Stamp(stored.Expires)}, nil
}

// tokens returns the valid join tokens, and the changes that delete the expired tokens.
func (s *signer) tokens(snap *store.Snapshot) (valid []pki.StoredToken, expired []store.Change, err error) {
	for r := range snap.Scan(joinTokens, "", api.Key{}) {
		t, err := record.Decode[pki.StoredToken](r)
		if err != nil {
			return nil, nil, err
		}
		if s.now().Before(t.Expires) {
			valid = append(valid, t)
		} else {
			expired = append(expired, store.Change{Op: store.Delete, Key: r.Key})
		}
	}
	return valid, expired, nil
}

// ListTokens implements wherryv1.ClusterServer.
func (s *Server) ListTokens(ctx context.Context, _ *wherryv1.ListTokensRequest) (*wherryv1.ListTokensResponse, error) {
	if _, err := s.master(ctx, "list join tokens"); err != nil {
		return nil, err
	}
	snap, err := s.cfg.Store.Snapshot(ctx, store.At{Level: store.Linearizable})
	if err != nil {
		return nil, err
	}
	valid, _, err := s.signer.tokens(snap)
	if err != nil {
		return nil, err
	}
	resp := &wherryv1.ListTokensResponse{}
	for _, t := range valid {
		role := wherryv1.Role_ROLE_NODE
		if t.Role == pki.Member {
			role = wherryv1.Role_ROLE_CONTROL
		}
		resp.Tokens = append(resp.Tokens, &wherryv1.JoinToken{Id: t.ID, Role: role, ExpireTime: prototime.Stamp(t.Expires),
			Replace: t.Replace})
	}
	return resp, nil
}

// DeleteToken implements wherryv1.ClusterServer.
func (s *Server) DeleteToken(ctx context.Context, r *wherryv1.DeleteTokenRequest) (*wherryv1.DeleteTokenResponse, error) {
	u, err := s.master(ctx, "delete join tokens")
	if err != nil {
		return nil, err
	}
	if r.GetId() == "" {
		return nil, apierr.Required("id")
	}
	snap, err := s.cfg.Store.Snapshot(ctx, store.At{Level: store.Linearizable})
	if err != nil {
		return nil, err
	}
	if _, ok := snap.Get(tokenKey(r.GetId())); !ok {
		return nil, apierr.New(apierr.ErrNotFound, "join token %q not found; `wherry cluster token list` lists the valid ones", r.GetId())
	}
	if r.GetValidateOnly() {
		return &wherryv1.DeleteTokenResponse{}, nil
	}
	if _, err := s.cfg.Store.Commit(ctx, store.Command{Changes: []store.Change{{Op: store.Delete, Key: tokenKey(r.GetId())}}}); err != nil {
		return nil, err
	}
	s.cfg.Log.Info("join token deleted", "user", u.Name, "token", r.GetId())
	return &wherryv1.DeleteTokenResponse{}, nil
}

// admit checks that a token admits a machine with a role and name. It returns the token's record, and a
// change that makes the command fail if the token has been deleted since.
func (s *signer) admit(snap *store.Snapshot, token pki.Token, role pki.Role, name string) (pki.StoredToken, store.Change, error) {
	t, revision, err := record.Read[pki.StoredToken](snap, tokenKey(token.ID))
	if err != nil {
		return t, store.Change{}, err
	}
	var stored *pki.StoredToken
	if revision != 0 {
		stored = &t
	}
	if err := token.Check(stored, role, s.now()); err != nil {
		return t, store.Change{}, apierr.New(apierr.ErrUnauthorized, "%w", err)
	}
	if t.Replace != "" && t.Replace != name {
		return t, store.Change{}, apierr.New(apierr.ErrUnauthorized, "token %q replaces the machine %q, but this machine is named %q: "+
			"pass --name %[2]s, or use another token", t.ID, t.Replace, name)
	}
	return t, store.Change{Op: store.Check, Key: tokenKey(token.ID), If: store.Cond{Revision: revision}}, nil
}
