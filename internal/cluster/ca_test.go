package cluster_test

import (
	"crypto"
	"errors"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc/credentials"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/gen/internalv1"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/pki"
	"github.com/wherry-project/wherry/internal/store"
)

func rotationTo(key crypto.Signer) *wherryv1.RotateCARequest {
	return &wherryv1.RotateCARequest{Csr: must(pki.NewCSR(key, "", nil, nil))}
}

func TestNewCACertifiesNoOldKey(t *testing.T) {
	b := newBed(t)
	key := must(pki.NewKey())
	admin := b.withUser(key, must(b.ca.Sign(key.Public(), pki.AdminRequest(), time.Now())))
	if _, err := admin.RotateCA(t.Context(), rotationTo(key)); !errors.Is(err, apierr.ErrBadRequest) {
		t.Errorf("a request for the present key gives %v, want a refusal", err)
	}
	if r, err := admin.RotateCA(t.Context(), &wherryv1.RotateCARequest{}); err != nil || len(r.GetCertificate()) > 0 {
		t.Errorf("a request without a key gives a certificate of %d bytes and %v, want neither", len(r.GetCertificate()), err)
	}
}

// TestRotateCA checks that users' certificates of the old CA are rejected after the
// second step, while nodes stay connected and receive the new CA when they renew.
func TestRotateCA(t *testing.T) {
	b := newBed(t)
	b.keepsPins()
	token := b.token(node, 0)
	n := b.joinNode(token, "n1")
	key := must(pki.NewKey())
	of := func(ca *pki.Authority, r pki.Request) client {
		keys := must(pki.SaveKeyPair(t.TempDir(), key, must(ca.Sign(key.Public(), r, time.Now())), ca.CAs()))
		return b.client(credentials.NewTLS(keys.ClientConfig(nil)))
	}
	asks := func(c client) error {
		_, err := c.ListTokens(t.Context(), &wherryv1.ListTokensRequest{})
		return err
	}
	old := of(b.ca, pki.AdminRequest())
	if _, err := old.RotateCA(t.Context(), &wherryv1.RotateCARequest{Finish: true}); !errors.Is(err, apierr.ErrFailedPrecondition) {
		t.Errorf("finished before it began: %v", err)
	}
	if _, err := n.cluster.RotateCA(t.Context(), &wherryv1.RotateCARequest{}); !errors.Is(err, apierr.ErrForbidden) {
		t.Errorf("a node rotates the CA: %v", err)
	}
	var admin client
	var trusted string
	for range 2 { // the first response may be lost
		next := must(pki.NewKey())
		r, err := old.RotateCA(t.Context(), rotationTo(next))
		if err != nil {
			t.Fatal(err)
		}
		if trusted != "" && trusted != string(r.GetTrusted()) {
			t.Error("the second call makes another CA")
		}
		trusted = string(r.GetTrusted())
		if strings.Count(trusted, "BEGIN CERTIFICATE") != 2 {
			t.Errorf("clients are to trust %s", trusted)
		}
		admin = b.withUser(next, r.GetCertificate())
	}
	for name, c := range map[string]client{"old": old, "new": admin} {
		if err := asks(c); err != nil {
			t.Errorf("between the steps, %s: %v", name, err)
		}
	}
	if _, err := old.RotateCA(t.Context(), &wherryv1.RotateCARequest{Finish: true}); !errors.Is(err, apierr.ErrFailedPrecondition) ||
		!strings.Contains(err.Error(), "lock you out") {
		t.Errorf("an administrator locks himself out: %v", err)
	}
	r, err := admin.RotateCA(t.Context(), &wherryv1.RotateCARequest{Finish: true})
	if err != nil {
		t.Fatal(err)
	}
	if strings.Count(string(r.GetTrusted()), "BEGIN CERTIFICATE") != 1 || !strings.Contains(trusted, string(r.GetTrusted())) {
		t.Errorf("clients are to trust %s", r.GetTrusted())
	}
	if err := asks(admin); err != nil {
		t.Errorf("the new certificate: %v", err)
	}
	for name, c := range map[string]client{"of before": old, "forged with the old key": of(b.ca, pki.AdminRequest())} {
		if err := asks(c); !errors.Is(err, apierr.ErrUnauthorized) {
			t.Errorf("an administrator's certificate %s: %v", name, err)
		}
	}
	for _, role := range []pki.Request{pki.MemberRequest("c9", []string{"c9"}, nil), pki.NodeRequest("n9", []string{"n9"}, nil)} {
		if err := asks(of(b.ca, role)); !errors.Is(err, apierr.ErrUnauthorized) {
			t.Errorf("%s, forged with the old key: %v", role.User, err)
		}
	}
	if err := b.pins.CheckRaft(pki.Peer{Role: pki.Member, Name: "c9", Key: "x", Former: true}); !errors.Is(err, pki.ErrPinned) {
		t.Errorf("an unknown member with a certificate of the old CA may call the Raft service: %v", err)
	}
	if _, err := b.join(token, newJoiner(token, node, "n2")); !errors.Is(err, apierr.ErrUnauthorized) {
		t.Errorf("a token that names the old CA: %v", err)
	}
	// The node's session stays open, and its certificate still opens another session.
	if err := ask(n.session); err != nil {
		t.Errorf("the session of a node ended: %v", err)
	}
	renewed, err := n.cluster.Renew(t.Context(), &internalv1.RenewRequest{Csr: n.req.GetCsr()})
	if err != nil {
		t.Fatal(err)
	}
	keys := must(pki.SaveKeyPair(t.TempDir(), n.key, renewed.GetCertificate(), renewed.GetCa()))
	if !strings.Contains(string(r.GetTrusted()), string(pki.EncodeCertificate(keys.CA().Raw))) {
		t.Error("the node's new certificate is not of the new CA")
	}
}

// TestOldCAEndsWatches checks that the rotation closes streams that a user opened with
// a certificate of the old CA.
func TestOldCAEndsWatches(t *testing.T) {
	b := newBed(t)
	key := must(pki.NewKey())
	keys := must(pki.SaveKeyPair(t.TempDir(), key, must(b.ca.Sign(key.Public(), pki.AdminRequest(), time.Now())), b.ca.CAs()))
	conn := b.dial(credentials.NewTLS(keys.ClientConfig(nil)))
	s, err := internalv1.NewNodesClient(conn).Session(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	if err := ask(s); err != nil {
		t.Fatal(err)
	}
	next := must(pki.NewKey())
	r, err := wherryv1.NewClusterClient(conn).RotateCA(t.Context(), rotationTo(next))
	if err != nil {
		t.Fatal(err)
	}
	b.users.Recheck()
	if err := ask(s); err != nil {
		t.Errorf("between the steps: %v", err)
	}
	if _, err := b.withUser(next, r.GetCertificate()).RotateCA(t.Context(), &wherryv1.RotateCARequest{Finish: true}); err != nil {
		t.Fatal(err)
	}
	b.users.Recheck()
	if _, err := s.Recv(); !errors.Is(err, apierr.ErrUnauthorized) {
		t.Errorf("the stream did not end: %v", err)
	}
}

// TestTrustedCAs checks that clients are given both CAs during a rotation, and that the next CA
// signs for users.
func TestTrustedCAs(t *testing.T) {
	b := newBed(t)
	look := func() (string, *pki.Authority) {
		snap := must(b.store.Snapshot(t.Context(), store.At{}))
		return must(b.server.CAs().Trusted(snap)), must(b.server.CAs().UserAuthority(snap))
	}
	own := string(pki.EncodeCertificate(b.ca.Certificate().Raw))
	if text, users := look(); text != own || users.Hash() != b.ca.Hash() {
		t.Errorf("before: %s", text)
	}
	if _, err := b.admin().RotateCA(t.Context(), &wherryv1.RotateCARequest{}); err != nil {
		t.Fatal(err)
	}
	text, users := look()
	if next := string(pki.EncodeCertificate(users.Certificate().Raw)); text != own+next || next == own {
		t.Errorf("between the steps: %s", text)
	}
}
