package cluster_test

import (
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc/credentials"
	"google.golang.org/protobuf/types/known/durationpb"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/gen/internalv1"
	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/pki"
	"github.com/wherry-project/wherry/internal/store"
	"github.com/wherry-project/wherry/internal/testkit/cost"
)

func TestJoinIsRefused(t *testing.T) {
	b := newBed(t)
	nodes, members := b.token(node, 0), b.token(asMember, 0)
	if _, err := b.join(nodes, newJoiner(nodes, node, "n1")); err != nil {
		t.Fatal(err)
	}
	_, err := b.api.As(api.User{Name: "admin", Groups: []string{pki.MastersGroup}}).Create(t.Context(),
		&corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "n1"}})
	if err != nil {
		t.Fatal(err)
	}
	other := must(pki.NewAuthority("other", time.Now()))
	foreign := must(pki.NewToken(other.Hash()))
	unknown := must(pki.NewToken(b.ca.Hash()))
	wrong := nodes
	wrong.Secret = unknown.Secret
	largeKey := func(r *internalv1.JoinRequest) { r.Csr = cost.Request(16 << 13) }
	for _, tt := range []struct {
		name   string
		token  pki.Token
		change func(*internalv1.JoinRequest)
		role   wherryv1.Role
		host   string
		want   string
		kind   apierr.Kind
	}{
		{"another cluster's token", foreign, nil, node, "n2", "join token is for another cluster", apierr.ErrUnavailable},
		{"malformed token", nodes, func(r *internalv1.JoinRequest) { r.Token = "abc" }, node, "n2", "malformed join token",
			apierr.ErrBadRequest},
		{"unknown token", unknown, nil, node, "n2", "does not exist", apierr.ErrUnauthorized},
		{"unknown token and a long address", unknown, func(r *internalv1.JoinRequest) { r.Address = string(make([]byte, 300)) },
			asMember, "m2", "address: must have at most", apierr.ErrBadRequest},
		{"unknown token and a large key", unknown, largeKey, node, "n2", "does not exist", apierr.ErrUnauthorized},
		{"a large key", nodes, largeKey, node, "n2", "unsupported RSA key of 131072 bits", apierr.ErrBadRequest},
		{"wrong secret", wrong, nil, node, "n2", "wrong secret", apierr.ErrUnauthorized},
		{"a node's token for a member", nodes, nil, asMember, "c2", "for joining as node, not as control", apierr.ErrUnauthorized},
		{"a member's token for a node", members, nil, node, "n2", "for joining as control, not as node", apierr.ErrUnauthorized},
		{"no role", nodes, nil, 0, "n2", "role: must be", apierr.ErrBadRequest},
		{"a name that cannot be", nodes, nil, node, "N_2", `name "N_2"`, apierr.ErrBadRequest},
		{"a node's name is taken", nodes, nil, node, "n1", "token create --role node --replace n1", apierr.ErrConflict},
		{"a member's name is taken", members, nil, asMember, "c1", "in use by member c1-0, which is running", apierr.ErrConflict},
		{"no request for a certificate", nodes, func(r *internalv1.JoinRequest) { r.Csr = []byte("x") }, node, "n2", "certificate request",
			apierr.ErrBadRequest},
		{"a member without address", members, func(r *internalv1.JoinRequest) { r.Address = "x" }, asMember, "c2", "must be the HOST:PORT",
			apierr.ErrBadRequest},
		{"a member that is nowhere", members, func(r *internalv1.JoinRequest) { r.Address = "0.0.0.0:7443" }, asMember, "c2",
			"advertise-address", apierr.ErrBadRequest},
	} {
		t.Run(tt.name, func(t *testing.T) {
			j := newJoiner(tt.token, tt.role, tt.host)
			if tt.change != nil {
				tt.change(j.req)
			}
			_, err := b.join(tt.token, j)
			if err == nil || !strings.Contains(err.Error(), tt.want) || apierr.KindOf(err) != tt.kind {
				t.Errorf("got %v (%s), want %q (%s)", err, apierr.KindOf(err), tt.want, tt.kind)
			}
		})
	}
}

func TestExpiredToken(t *testing.T) {
	b := newBed(t)
	token := b.token(node, 60)
	b.clock.Add(time.Minute)
	_, err := b.join(token, newJoiner(token, node, "n1"))
	if err == nil || !strings.Contains(err.Error(), "expired join token") {
		t.Errorf("got %v", err)
	}
	b.token(node, 0) // this also deletes the expired token
	snap := must(b.store.Snapshot(t.Context(), store.At{}))
	if _, there := snap.Get(tokenRecord(token)); there {
		t.Error("the expired token is still there")
	}
}

func tokenRecord(token pki.Token) api.Key {
	return api.Key{Resource: "jointokens.internal.wherry", Name: token.ID}
}

// TestSecretIsNoJoinToken checks that a user who may create Secrets in kube-system
// cannot forge a join token for any role.
func TestSecretIsNoJoinToken(t *testing.T) {
	b := newBed(t)
	system := b.api.As(api.User{Name: "root", Groups: []string{pki.MastersGroup}})
	for role, name := range map[wherryv1.Role]string{node: "node", asMember: "member"} {
		token := must(pki.NewToken(b.ca.Hash()))
		hash := sha256.Sum256([]byte(token.Secret))
		_, err := system.Create(t.Context(), &corev1.Secret{
			ObjectMeta: metav1.ObjectMeta{Namespace: "kube-system", Name: "bootstrap-token-" + token.ID},
			Type:       "bootstrap.kubernetes.io/token",
			Data: map[string][]byte{
				"token-id": []byte(token.ID), "token-secret": []byte(token.Secret),
				"token-secret-sha256": []byte(hex.EncodeToString(hash[:])),
				"expiration":          []byte(time.Now().Add(time.Hour).UTC().Format(time.RFC3339)), "wherry-role": []byte(name),
				"usage-bootstrap-authentication": []byte("true"), "usage-bootstrap-signing": []byte("true"),
			},
		})
		if err != nil {
			t.Fatal(err)
		}
		if _, err := b.join(token, newJoiner(token, role, "x1")); !errors.Is(err, apierr.ErrUnauthorized) {
			t.Errorf("joined as %s with a Secret: %v", name, err)
		}
	}
}

// TestTokenIsDeleted checks that a deleted token is rejected and that others still
// work.
func TestTokenIsDeleted(t *testing.T) {
	b := newBed(t)
	gone, stays := b.token(node, 0), b.token(asMember, 0)
	if _, err := b.admin().DeleteToken(t.Context(), &wherryv1.DeleteTokenRequest{Id: gone.ID}); err != nil {
		t.Fatal(err)
	}
	if _, err := b.admin().DeleteToken(t.Context(), &wherryv1.DeleteTokenRequest{Id: gone.ID}); !errors.Is(err, apierr.ErrNotFound) {
		t.Errorf("deleted again: %v", err)
	}
	if _, err := b.join(gone, newJoiner(gone, node, "n1")); !errors.Is(err, apierr.ErrUnauthorized) {
		t.Errorf("joined with a deleted token: %v", err)
	}
	l, err := b.admin().ListTokens(t.Context(), &wherryv1.ListTokensRequest{})
	if err != nil || len(l.GetTokens()) != 1 || l.GetTokens()[0].GetId() != stays.ID || l.GetTokens()[0].GetRole() != asMember {
		t.Errorf("tokens %v, %v", l, err)
	}
	joe := b.as(pki.Request{User: "joe", Groups: []string{"staff"}})
	if _, err := joe.ListTokens(t.Context(), &wherryv1.ListTokensRequest{}); !errors.Is(err, apierr.ErrForbidden) {
		t.Errorf("a user lists the tokens: %v", err)
	}
	if _, err := joe.DeleteToken(t.Context(), &wherryv1.DeleteTokenRequest{Id: stays.ID}); !errors.Is(err, apierr.ErrForbidden) {
		t.Errorf("a user deletes a token: %v", err)
	}
}

func TestTokenSecretIsNotStored(t *testing.T) {
	b := newBed(t)
	token := b.token(node, 0)
	snap := must(b.store.Snapshot(t.Context(), store.At{}))
	r, ok := snap.Get(tokenRecord(token))
	if !ok {
		t.Fatal("the token is not there")
	}
	if strings.Contains(string(r.Bytes), token.Secret) {
		t.Error("the secret is in the store")
	}
	for _, tt := range []struct {
		who  pki.Request
		r    *wherryv1.CreateTokenRequest
		want apierr.Kind
	}{
		{pki.Request{User: "joe", Groups: []string{"staff"}}, &wherryv1.CreateTokenRequest{Role: node}, apierr.ErrForbidden},
		{pki.AdminRequest(), &wherryv1.CreateTokenRequest{}, apierr.ErrBadRequest},
		{pki.AdminRequest(), &wherryv1.CreateTokenRequest{Role: node, Ttl: &durationpb.Duration{Seconds: 59}}, apierr.ErrBadRequest},
		{pki.AdminRequest(), &wherryv1.CreateTokenRequest{Role: node, Ttl: &durationpb.Duration{Seconds: 366 * 24 * 3600}},
			apierr.ErrBadRequest},
	} {
		if _, err := b.as(tt.who).CreateToken(t.Context(), tt.r); apierr.KindOf(err) != tt.want {
			t.Errorf("%s, %v: got %v, want %s", tt.who.User, tt.r, err, tt.want)
		}
	}
}

func TestNodeJoins(t *testing.T) {
	b := newBed(t)
	token := b.token(node, 0)
	own, theirs := netip.MustParseAddr("192.0.2.7"), netip.MustParseAddr("192.0.2.1")
	j := newJoiner(token, node, "n1", own, theirs, settings.FirstService())
	r, err := b.join(token, j)
	if err != nil {
		t.Fatal(err)
	}
	if r.GetMemberId() != "" || r.GetPodCidr() != "10.244.0.0/16" || r.GetClusterDomain() != "cluster.local" ||
		!slices.Equal(r.GetMembers(), []string{"127.0.0.1:1"}) {
		t.Errorf("answer: %v", r)
	}
	keys := must(pki.SaveKeyPair(t.TempDir(), j.key, r.GetCertificate(), r.GetCa()))
	if got := keys.Self(); got.User != "system:node:n1" || !slices.Equal(got.Groups, []string{"system:nodes"}) {
		t.Errorf("certificate of %+v", got)
	}
	leaf := keys.Leaf()
	for name, want := range map[string]bool{
		"n1": true, "192.0.2.7": true, "cluster.example": false, "192.0.2.1": false, "kubernetes": false, "10.96.0.1": false,
		"localhost": false,
	} {
		if got := leaf.VerifyHostname(name) == nil; got != want {
			t.Errorf("serves as %s: %v, want %v", name, got, want)
		}
	}
	second, err := b.join(token, j) // as after a lost response
	if err != nil || len(second.GetCertificate()) == 0 {
		t.Errorf("the same key again: %v", err)
	}
	reinstalled := newJoiner(token, node, "n1") // its Node was deleted
	if _, err := b.join(token, reinstalled); err != nil {
		t.Errorf("another key after the node was deleted: %v", err)
	}
	c := b.with(j.key, r.GetCertificate())
	if _, err := c.Renew(t.Context(), &internalv1.RenewRequest{}); !errors.Is(err, apierr.ErrUnauthorized) {
		t.Errorf("the old key is still accepted: %v", err)
	}
}

func TestRenew(t *testing.T) {
	b := newBed(t)
	token := b.token(node, 0)
	j := newJoiner(token, node, "n1")
	r, err := b.join(token, j)
	if err != nil {
		t.Fatal(err)
	}
	c := b.with(j.key, r.GetCertificate())
	renewed, err := c.Renew(t.Context(), &internalv1.RenewRequest{Csr: j.req.GetCsr()})
	if err != nil || slices.Equal(renewed.GetCertificate(), r.GetCertificate()) {
		t.Errorf("renewed: %v", err)
	}
	b.clock.Add(400 * 24 * time.Hour) // a node can renew an expired certificate
	if _, err := c.Renew(t.Context(), &internalv1.RenewRequest{Csr: j.req.GetCsr()}); err != nil {
		t.Errorf("after a year: %v", err)
	}
	b.clock.Add(-400 * 24 * time.Hour)
	foreign := must(pki.NewCSR(must(pki.NewKey()), "n1", nil, nil))
	for name, tt := range map[string]struct {
		c    client
		csr  []byte
		want apierr.Kind
	}{
		"another key":              {c, foreign, apierr.ErrForbidden},
		"a user":                   {b.admin(), foreign, apierr.ErrForbidden},
		"nobody":                   {b.client(credentials.NewTLS(pki.JoinConfig(token))), foreign, apierr.ErrUnauthorized},
		"a node that never joined": {b.as(pki.NodeRequest("n9", []string{"n9"}, nil)), foreign, apierr.ErrUnauthorized},
	} {
		if _, err := tt.c.Renew(t.Context(), &internalv1.RenewRequest{Csr: tt.csr}); apierr.KindOf(err) != tt.want {
			t.Errorf("%s: got %v, want %s", name, err, tt.want)
		}
	}
}
