package cluster

import (
	"context"
	"crypto/rand"
	"encoding/hex"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"
	"time"

	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/gen/internalv1"
	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/cluster/record"
	"github.com/wherry-project/wherry/internal/pki"
	"github.com/wherry-project/wherry/internal/store"
)

// joinTries is the number of attempts for a change that conflicts with concurrent
// writes.
const joinTries = 5

// Join implements internalv1.MembershipServer. It is idempotent: joining again with the same
// key and name, for example after a lost response, yields the same identity.
func (s *Server) Join(ctx context.Context, r *internalv1.JoinRequest) (*internalv1.JoinResponse, error) {
	role, err := roleOf(r.GetRole())
	if err != nil {
		return nil, err
	}
	token, err := pki.ParsePresented(r.GetToken())
	if err != nil {
		return nil, apierr.BadRequest("%w", err)
	}
	if err := checkName(r.GetName()); err != nil {
		return nil, err
	}
	if role == pki.Member {
		if err := checkAddress(r.GetAddress()); err != nil {
			return nil, err
		}
	}
	for range joinTries {
		resp, err := s.signer.join(ctx, role, r, token)
		if _, ok := errors.AsType[*store.CompareError](err); ok {
			continue
		}
		if err == nil {
			s.cfg.Log.Info("machine joined the cluster", "role", role, "name", r.GetName(), "token", token.ID, "member", resp.GetMemberId())
		}
		return resp, err
	}
	return nil, apierr.ServerTimeout("members", "join", 0)
}

func roleOf(r wherryv1.Role) (pki.Role, error) {
	switch r {
	case wherryv1.Role_ROLE_CONTROL:
		return pki.Member, nil
	case wherryv1.Role_ROLE_NODE:
		return pki.Node, nil
	}
	return pki.NoRole, apierr.BadField("role", "must be ROLE_CONTROL or ROLE_NODE")
}

func checkName(name string) error {
	if len(name) > validation.DNS1123SubdomainMaxLength { // before the regular expression reads it
		return apierr.BadRequest("name: must have at most %d characters; set another with --name", validation.DNS1123SubdomainMaxLength)
	}
	if bad := validation.IsDNS1123Subdomain(name); len(bad) > 0 {
		return apierr.BadRequest("name %q: %s; set another with --name", name, strings.Join(bad, ", "))
	}
	return nil
}

// checkAddress returns an error unless address is a valid member address.
func checkAddress(address string) error {
	if limit := validation.DNS1123SubdomainMaxLength + len(".:65535"); len(address) > limit { // before an error quotes it
		return apierr.BadRequest("address: must have at most %d characters; set another with --advertise-address", limit)
	}
	host, port, err := net.SplitHostPort(address)
	if err != nil || host == "" || port == "" {
		return apierr.BadRequest("address %q: must be the HOST:PORT at which the other members reach this one", address)
	}
	if ip, err := netip.ParseAddr(host); err == nil && ip.IsUnspecified() {
		return apierr.BadRequest("address %q: others cannot reach an unspecified address; set --advertise-address", address)
	}
	return nil
}

// signer checks join tokens, pins keys and issues certificates.
type signer struct {
	store   store.Store
	keyring *Keyring
	cas     *authorityCache
	names   *nameChecker
	members Members
	now     func() time.Time
}

// join makes one attempt: it reads one snapshot and commits one command.
func (s *signer) join(ctx context.Context, role pki.Role, r *internalv1.JoinRequest, token pki.Token) (*internalv1.JoinResponse, error) {
	name := r.GetName()
	snap, err := s.store.Snapshot(ctx, store.At{Level: store.Linearizable})
	if err != nil {
		return nil, err
	}
	grant, pass, err := s.admit(snap, token, role, name)
	if err != nil {
		return nil, err
	}
	if err := checkLevel(snap, r.GetLevel()); err != nil {
		return nil, err
	}
	if r.GetStandby() {
		if err := checkStandby(s.members, role, name); err != nil {
			return nil, err
		}
	}
	csr, err := pki.ParseCSR(r.GetCsr()) // after the token, since checking a signature is expensive
	if err != nil {
		return nil, apierr.BadRequest("%w", err)
	}
	pin, id, err := s.pin(ctx, snap, grant, name, csr)
	if err != nil {
		return nil, err
	}
	id.Standby = r.GetStandby()
	cluster, err := ReadSettings(snap)
	if err != nil {
		return nil, err
	}
	cert, ca, err := s.sign(snap, cluster, &id, csr)
	if err != nil {
		return nil, err
	}
	write, err := record.Put(identityKey(role, name), id, pin.cond)
	if err != nil {
		return nil, err
	}
	changes := append([]store.Change{pass, write}, pin.also...)
	wrapped, ok, err := s.keyring.wrapKeysFor(snap, id)
	if err != nil {
		return nil, err
	} else if ok {
		changes = append(changes, wrapped)
	}
	if _, err := s.store.Commit(ctx, store.Command{Changes: changes}); err != nil {
		return nil, err
	}
	return &internalv1.JoinResponse{
		Certificate: cert, Ca: ca, Members: memberAddresses(s.members), MemberId: id.Member, Standby: id.Standby,
		ClusterId: cluster.ClusterID, ClusterDomain: cluster.Domain,
		PodCidr: cluster.PodCIDR.String(), ServiceCidr: cluster.ServiceCIDR.String(), Level: uint32(snap.Level()),
	}, nil
}

// pinning is the precondition for pinning a key, and the changes to commit with it.
type pinning struct {
	cond store.Cond
	also []store.Change
}

// pin decides whether the key of a request may be pinned for a name.
func (s *signer) pin(
	ctx context.Context, snap *store.Snapshot, token pki.StoredToken, name string, csr pki.CSR,
) (pinning, identity, error) {
	role := token.Role
	now, revision, err := record.Read[identity](snap, identityKey(role, name))
	if err != nil {
		return pinning{}, now, err
	}
	if _, gone := snap.Get(removedKey(csr.Key)); gone {
		return pinning{}, now, apierr.New(apierr.ErrForbidden,
			"the key of this machine was permanently removed from the cluster: run `noded leave` or `controld leave`, "+
				"and join again with a new key")
	}
	p := pinning{also: []store.Change{{Op: store.Check, If: store.Cond{Absent: true}, Key: removedKey(csr.Key)}}}
	fresh := identity{Role: role, Name: name, Key: csr.Key, Joined: now.Joined}
	switch {
	case token.Replace != "" && now.Key != token.ReplaceKey && now.Key != csr.Key:
		return p, now, apierr.New(apierr.ErrUnauthorized, "token %q is used up: %q was replaced or removed after the token was created; "+
			"create another with `%s`", token.ID, name, replaceCommand(role, name))
	case revision == 0:
		p.cond = store.Cond{Absent: true}
		fresh.Joined = s.now()
	case now.Key == csr.Key:
		p.cond = store.Cond{Revision: revision}
		fresh.Member = now.Member
		fresh.Replaces = now.Replaces
	case role == pki.Member:
		if err := s.names.memberGone(ctx, name, now.Member); err != nil {
			return p, now, err
		}
		p.cond = store.Cond{Revision: revision}
		fresh.Replaces = append(slices.Clone(now.Replaces), now.Member)
	default:
		unchanged, err := s.names.nodeGone(snap, name, token.Replace != "")
		if err != nil {
			return p, now, err
		}
		p.cond = store.Cond{Revision: revision}
		p.also = append(p.also, unchanged)
	}
	if revision != 0 && now.Key != csr.Key {
		mark, err := record.Put(removedKey(now.Key), removed{role, name}, store.Cond{})
		if err != nil {
			return p, now, err
		}
		p.also = append(p.also, mark)
	}
	if role == pki.Member {
		fresh.Public = csr.PublicDER
	}
	if role == pki.Member && fresh.Member == "" {
		if fresh.Member, err = NewMemberID(name); err != nil {
			return p, fresh, err
		}
	}
	return p, fresh, nil
}

// NewMemberID returns an ID for a new member: its current name and a random suffix that
// makes it unique.
func NewMemberID(name string) (string, error) {
	var b [4]byte
	if _, err := rand.Read(b[:]); err != nil {
		return "", fmt.Errorf("generate member ID: %w", err)
	}
	return name + "-" + hex.EncodeToString(b[:]), nil
}

// MemberName returns the name from which NewMemberID made an ID.
func MemberName(id string) string { return id[:max(0, strings.LastIndexByte(id, '-'))] }

// sign issues the certificate of an identity and records in the identity the names and addresses
// that the certificate is valid for. A member gets the names and addresses that it requests. A node
// never gets a member's name or address, with which it could impersonate that member.
func (s *signer) sign(snap *store.Snapshot, c Settings, id *identity, csr pki.CSR) (cert, ca []byte, err error) {
	a, err := s.cas.authority(snap)
	if err != nil {
		return nil, nil, err
	}
	var req pki.Request
	if id.Role == pki.Member {
		names := append(slices.Clone(csr.Names), id.Name)
		id.Names, id.Addresses = pki.ServerNames(names, csr.Addresses, c.FirstService(), c.Domain)
		req = pki.MemberRequest(id.Name, id.Names, id.Addresses)
	} else {
		names, addresses, err := nodeNames(snap, id.Name, csr.Addresses)
		if err != nil {
			return nil, nil, err
		}
		req = pki.NodeRequest(id.Name, names, addresses)
	}
	cert, err = a.Sign(csr.Public, req, s.now())
	if err != nil {
		return nil, nil, apierr.Internal(err)
	}
	return cert, a.CAs(), nil
}

// nodeNames returns the names and addresses for a node's certificate, except for names and
// addresses of members. The first name is always present, so that the certificate is valid for a
// server.
func nodeNames(snap *store.Snapshot, name string, asked []netip.Addr) ([]string, []netip.Addr, error) {
	taken := map[string]bool{"localhost": true}
	held := map[netip.Addr]bool{}
	for r := range snap.Scan(identities, "", api.Key{}) {
		if !strings.HasPrefix(r.Name, string(pki.Member)+":") {
			continue
		}
		m, err := record.Decode[identity](r)
		if err != nil {
			return nil, nil, err
		}
		for _, n := range m.Names {
			taken[strings.ToLower(n)] = true
		}
		for _, a := range m.Addresses {
			held[a] = true
		}
	}
	names := []string{name + ".node.internal.wherry"}
	if !taken[name] {
		names = append(names, name)
	}
	var addresses []netip.Addr
	for _, a := range asked {
		if !held[a] && !a.IsLoopback() && !a.IsUnspecified() {
			addresses = append(addresses, a)
		}
	}
	return names, addresses, nil
}

// Renew implements internalv1.MembershipServer.
func (s *Server) Renew(ctx context.Context, r *internalv1.RenewRequest) (*internalv1.RenewResponse, error) {
	p, err := s.cfg.Peer(ctx)
	if err != nil {
		return nil, apierr.New(apierr.ErrUnauthorized, "%w", err)
	}
	cert, ca, err := s.RenewFor(ctx, p, r.GetCsr())
	if err != nil {
		return nil, err
	}
	return &internalv1.RenewResponse{Certificate: cert, Ca: ca}, nil
}

// RenewFor issues a new certificate (DER) for the pinned key of a member or node, and
// returns it with the CA certificates.
func (s *Server) RenewFor(ctx context.Context, p pki.Peer, request []byte) (cert, ca []byte, err error) {
	if p.Role != pki.Member && p.Role != pki.Node {
		return nil, nil, apierr.Forbidden("", "",
			errors.New("only certificates of members and nodes can be renewed; request a new certificate for a user"))
	}
	csr, err := pki.ParseCSR(request)
	if err != nil {
		return nil, nil, apierr.BadRequest("%w", err)
	}
	if csr.Key != p.Key {
		return nil, nil, apierr.Forbidden("", "", errors.New("a certificate can be renewed only for the same key"))
	}
	for range joinTries {
		cert, ca, err = s.signer.renew(ctx, p, csr)
		var lost *store.CompareError
		if !errors.As(err, &lost) {
			return cert, ca, err
		}
	}
	return nil, nil, apierr.ServerTimeout("members", "renew", 0)
}

func (s *signer) renew(ctx context.Context, p pki.Peer, csr pki.CSR) (cert, ca []byte, err error) {
	snap, err := s.store.Snapshot(ctx, store.At{Level: store.Linearizable})
	if err != nil {
		return nil, nil, err
	}
	id, revision, err := record.Read[identity](snap, identityKey(p.Role, p.Name))
	if err != nil {
		return nil, nil, err
	}
	if revision == 0 || id.Key != p.Key {
		return nil, nil, apierr.New(apierr.ErrUnauthorized, "%w", pki.ErrPinned)
	}
	c, err := ReadSettings(snap)
	if err != nil {
		return nil, nil, err
	}
	before := id
	if cert, ca, err = s.sign(snap, c, &id, csr); err != nil {
		return nil, nil, err
	}
	if slices.Equal(before.Names, id.Names) && slices.Equal(before.Addresses, id.Addresses) {
		return cert, ca, nil
	}
	write, err := record.Put(identityKey(p.Role, p.Name), id, store.Cond{Revision: revision})
	if err != nil {
		return nil, nil, err
	}
	_, err = s.store.Commit(ctx, store.Command{Changes: []store.Change{write}})
	return cert, ca, err
}
