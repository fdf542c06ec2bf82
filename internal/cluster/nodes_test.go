package cluster_test

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/gen/internalv1"
	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/pki"
	"github.com/wherry-project/wherry/internal/store"
	"github.com/wherry-project/wherry/internal/testkit/testcluster"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
)

// echo is a Nodes service that answers every message. It does no authentication, which
// is left to the interceptors.
type echo struct {
	internalv1.UnimplementedNodesServer
}

func (echo) Session(s grpc.BidiStreamingServer[internalv1.SessionRequest, internalv1.SessionResponse]) error {
	said := make(chan error, 1)
	go func() { // ends with the stream
		for {
			_, err := s.Recv()
			if err == nil {
				err = s.Send(&internalv1.SessionResponse{})
			}
			if err != nil {
				said <- err
				return
			}
		}
	}()
	select {
	case err := <-said:
		return err
	case <-s.Context().Done():
		return s.Context().Err()
	}
}

type session = grpc.BidiStreamingClient[internalv1.SessionRequest, internalv1.SessionResponse]

// ask sends a message and waits for the response.
func ask(s session) error {
	if err := s.Send(&internalv1.SessionRequest{}); err != nil {
		return err
	}
	_, err := s.Recv()
	return err
}

// joinedNode is a node that has joined.
type joinedNode struct {
	joiner
	cluster client
	session session
	self    pki.Peer
}

func (b *bed) joinNode(token pki.Token, name string) joinedNode {
	b.t.Helper()
	j := newJoiner(token, node, name)
	r, err := b.join(token, j)
	if err != nil {
		b.t.Fatal(err)
	}
	keys := must(pki.SaveKeyPair(b.t.TempDir(), j.key, r.GetCertificate(), r.GetCa()))
	conn := b.dial(credentials.NewTLS(keys.ClientConfig(nil)))
	m := joinedNode{joiner: j, cluster: client{wherryv1.NewClusterClient(conn), internalv1.NewMembershipClient(conn)}, self: keys.Self()}
	ctx, cancel := context.WithTimeout(b.t.Context(), time.Minute)
	b.t.Cleanup(cancel)
	if m.session, err = internalv1.NewNodesClient(conn).Session(ctx); err != nil {
		b.t.Fatal(err)
	}
	if err := ask(m.session); err != nil {
		b.t.Fatal(err)
	}
	admin := b.api.As(api.User{Name: "root", Groups: []string{pki.MastersGroup}})
	if _, err := admin.Create(b.t.Context(), &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: name}}); err != nil {
		b.t.Fatal(err)
	}
	return m
}

// keepsPins closes connections whose peer is no longer authenticated, as a controld
// does, until the test ends.
func (b *bed) keepsPins() {
	ctx, cancel := context.WithCancel(b.t.Context())
	ended := make(chan error, 1)
	go func() { ended <- b.server.FollowIdentities(ctx, b.users.Recheck) }()
	b.t.Cleanup(func() {
		cancel()
		if err := <-ended; err != nil {
			b.t.Error(err)
		}
	})
}

func TestRemovalNamesStrandedClaims(t *testing.T) {
	b := newBed(t)
	b.joinNode(b.token(node, 0), "n1")
	admin := b.api.As(testcluster.Admin)
	modes := []corev1.PersistentVolumeAccessMode{corev1.ReadWriteOnce}
	size := corev1.ResourceList{corev1.ResourceStorage: resource.MustParse("1Gi")}
	for name, home := range map[string]string{"here": "n1", "elsewhere": "n2", "deleted": "n1"} {
		claim := &corev1.PersistentVolumeClaim{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: name}}
		claim.Spec.AccessModes = modes
		claim.Spec.Resources.Requests = size
		ref := &corev1.ObjectReference{Namespace: "default", Name: name, UID: "of a former claim"}
		if created := must(admin.Create(t.Context(), claim)); name != "deleted" {
			ref.UID = created.GetUID()
		}
		onHome := corev1.NodeSelectorRequirement{Key: corev1.LabelHostname, Operator: "In", Values: []string{home}}
		terms := []corev1.NodeSelectorTerm{{MatchExpressions: []corev1.NodeSelectorRequirement{onHome}}}
		v := &corev1.PersistentVolume{ObjectMeta: metav1.ObjectMeta{Name: name}}
		v.Spec.AccessModes = modes
		v.Spec.Capacity = size
		v.Spec.ClaimRef = ref
		v.Spec.CSI = &corev1.CSIPersistentVolumeSource{Driver: claims.LocalDriver, VolumeHandle: name}
		v.Spec.NodeAffinity = &corev1.VolumeNodeAffinity{Required: &corev1.NodeSelector{NodeSelectorTerms: terms}}
		must(admin.Create(t.Context(), v))
	}

	got := subjectNames(must(b.admin().RemoveNode(t.Context(), &wherryv1.RemoveNodeRequest{Name: "n1"})).GetStrandedClaims())

	if len(got) != 1 || got[0] != "default/here" {
		t.Errorf("the removal of n1 strands %q, want only default/here", got)
	}
}

// TestRemovedNode checks that a removed node's certificate is rejected and its open
// streams end at once, and that other nodes are unaffected.
func TestRemovedNode(t *testing.T) {
	b := newBed(t)
	b.keepsPins()
	token := b.token(node, 0)
	lost, other := b.joinNode(token, "n1"), b.joinNode(token, "n2")
	if _, err := other.cluster.RemoveNode(t.Context(), &wherryv1.RemoveNodeRequest{Name: "n1"}); !errors.Is(err, apierr.ErrForbidden) {
		t.Errorf("a node removes another: %v", err)
	}
	if _, err := b.admin().RemoveNode(t.Context(), &wherryv1.RemoveNodeRequest{Name: "n1"}); err != nil {
		t.Fatal(err)
	}
	if _, err := lost.session.Recv(); !errors.Is(err, apierr.ErrUnauthorized) {
		t.Errorf("the session of a removed node ends with %v", err)
	}
	if err := b.pins.Check(lost.self); !errors.Is(err, pki.ErrPinned) || !strings.Contains(err.Error(), "removed") {
		t.Errorf("a removed node was accepted: %v", err)
	}
	csr := must(pki.NewCSR(lost.key, "anything", nil, nil))
	if _, err := lost.cluster.Renew(t.Context(), &internalv1.RenewRequest{Csr: csr}); !errors.Is(err, apierr.ErrUnauthorized) {
		t.Errorf("a removed node renews: %v", err)
	}
	if _, there := must(b.store.Snapshot(t.Context(), store.At{})).Get(api.Key{Resource: "nodes", Name: "n1"}); there {
		t.Error("the Node object of a removed node was not deleted")
	}
	if err := ask(other.session); err != nil {
		t.Errorf("another node's session: %v", err)
	}
	if _, err := b.admin().RemoveNode(t.Context(), &wherryv1.RemoveNodeRequest{Name: "n1"}); !errors.Is(err, apierr.ErrNotFound) {
		t.Errorf("removed again: %v", err)
	}
	if _, err := b.join(token, lost.joiner); !errors.Is(err, apierr.ErrForbidden) {
		t.Errorf("the removed key joined again: %v", err)
	}
	if _, err := b.join(token, newJoiner(token, node, "n1")); err != nil {
		t.Errorf("joining again with a new key: %v", err)
	}
	if err := b.pins.Check(lost.self); !errors.Is(err, pki.ErrPinned) {
		t.Errorf("the removed key was accepted after the machine joined again: %v", err)
	}
}

// TestRemovedMemberJoinsAsNode checks that the key of a removed member is rejected for good: no
// token of either role readmits it, and its certificate is not mistaken for the certificate of a
// newly joined member.
func TestRemovedMemberJoinsAsNode(t *testing.T) {
	b := newBed(t)
	nodes, members := b.token(node, 0), b.token(asMember, 0)
	lost := newJoiner(members, asMember, "c2")
	r, err := b.join(members, lost)
	if err != nil {
		t.Fatal(err)
	}
	b.raft.answers("127.0.0.1:1")
	if err := b.raft.AddMember(t.Context(), r.GetMemberId(), "192.0.2.9:7443"); err != nil {
		t.Fatal(err)
	}
	old := b.with(lost.key, r.GetCertificate())
	renew := func() error {
		_, err := old.Renew(t.Context(), &internalv1.RenewRequest{Csr: lost.req.GetCsr()})
		return err
	}
	if err := renew(); err != nil {
		t.Fatal(err)
	}
	if _, err := b.admin().RemoveMember(t.Context(), &wherryv1.RemoveMemberRequest{Id: r.GetMemberId()}); err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		token pki.Token
		role  wherryv1.Role
		name  string
	}{{nodes, node, "n1"}, {nodes, node, "c2"}, {members, asMember, "c2"}, {members, asMember, "c3"}} {
		lost.req.Token, lost.req.Role, lost.req.Name = c.token.Presented(), c.role, c.name
		if _, err := b.join(c.token, lost); !errors.Is(err, apierr.ErrForbidden) || !strings.Contains(err.Error(), "removed") {
			t.Errorf("a removed key joins as %v %s: %v", c.role, c.name, err)
		}
		if err := renew(); !errors.Is(err, apierr.ErrUnauthorized) {
			t.Errorf("renewal after the join as %v %s: %v, want Unauthorized", c.role, c.name, err)
		}
	}
	if _, err := b.join(members, newJoiner(members, asMember, "c2")); err != nil {
		t.Errorf("the machine joins with a new key: %v", err)
	}
	if err := renew(); !errors.Is(err, apierr.ErrUnauthorized) {
		t.Errorf("the old certificate was accepted after the machine joined again: %v", err)
	}
	// A certificate that the CA signed is not enough: the key must be pinned.
	forged := b.as(pki.MemberRequest("c9", nil, nil))
	if _, err := forged.Enter(t.Context(), &internalv1.EnterRequest{Level: 1, Address: "192.0.2.66:7443"}); !errors.Is(err,
		apierr.ErrUnauthorized) {
		t.Errorf("a member whose key is not pinned was added: %v", err)
	}
}

// TestIdentify checks that a node can look up the user of a certificate, and learns of a removal at
// once.
func TestIdentify(t *testing.T) {
	b := newBed(t)
	token := b.token(node, 0)
	asks, asked := b.joinNode(token, "n1"), newJoiner(token, node, "n2")
	r, err := b.join(token, asked)
	if err != nil {
		t.Fatal(err)
	}
	who := func(certificate []byte) (string, error) {
		u, err := asks.cluster.Identify(t.Context(), &internalv1.IdentifyRequest{Certificate: certificate})
		return u.GetUser(), err
	}
	if user, err := who(r.GetCertificate()); err != nil || user != "system:node:n2" {
		t.Errorf("a node is %q, %v", user, err)
	}
	if _, err := b.admin().RemoveNode(t.Context(), &wherryv1.RemoveNodeRequest{Name: "n2"}); err != nil {
		t.Fatal(err)
	}
	if user, err := who(r.GetCertificate()); !errors.Is(err, apierr.ErrUnauthorized) {
		t.Errorf("a removed node is %q, %v", user, err)
	}
	foreign := must(pki.NewAuthority("other", time.Now()))
	if user, err := who(must(foreign.Sign(asked.key.Public(), pki.AdminRequest(), time.Now()))); !errors.Is(err, apierr.ErrUnauthorized) {
		t.Errorf("another cluster's administrator is %q, %v", user, err)
	}
	if user, err := who(must(b.ca.Sign(asked.key.Public(), pki.AdminRequest(), time.Now()))); err != nil || user != pki.AdminUser {
		t.Errorf("an administrator is %q, %v", user, err)
	}
	if _, err := who([]byte("x")); !errors.Is(err, apierr.ErrBadRequest) {
		t.Errorf("no certificate: %v", err)
	}
	joe := b.as(pki.Request{User: "joe", Groups: []string{"staff"}})
	if _, err := joe.Identify(t.Context(),
		&internalv1.IdentifyRequest{Certificate: r.GetCertificate()}); !errors.Is(err, apierr.ErrForbidden) {
		t.Errorf("a user asks whose a certificate is: %v", err)
	}
}

// TestTokenKey checks that only administrators can rotate the token key.
func TestTokenKey(t *testing.T) {
	b := newBed(t)
	if r, err := b.admin().RotateTokenKey(t.Context(), &wherryv1.RotateTokenKeyRequest{}); err != nil || r.GetKey() != "k2" ||
		r.GetAccepted() != 2 {
		t.Errorf("%v, %v", r, err)
	}
	m := b.joinNode(b.token(node, 0), "n1")
	if _, err := m.cluster.RotateTokenKey(t.Context(), &wherryv1.RotateTokenKeyRequest{}); !errors.Is(err, apierr.ErrForbidden) {
		t.Errorf("a node rotates the token key: %v", err)
	}
}

// TestHalfRemovedNode checks that repeating an interrupted removal completes it.
func TestHalfRemovedNode(t *testing.T) {
	b := newBed(t)
	lost := b.joinNode(b.token(node, 0), "n1")
	if _, err := b.admin().RemoveNode(t.Context(), &wherryv1.RemoveNodeRequest{Name: "n1"}); err != nil {
		t.Fatal(err)
	}
	admin := b.api.As(api.User{Name: "root", Groups: []string{pki.MastersGroup}})
	if _, err := admin.Create(t.Context(), &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "n1"}}); err != nil {
		t.Fatal(err)
	}
	if _, err := b.admin().RemoveNode(t.Context(), &wherryv1.RemoveNodeRequest{Name: "n1"}); err != nil {
		t.Error(err)
	}
	if _, there := must(b.store.Snapshot(t.Context(), store.At{})).Get(api.Key{Resource: "nodes", Name: "n1"}); there {
		t.Error("the Node object was not deleted")
	}
	// Nothing watches the identities in this test, so the session stays open until a
	// recheck is requested.
	b.users.Recheck()
	if _, err := lost.session.Recv(); !errors.Is(err, apierr.ErrUnauthorized) {
		t.Errorf("the session of a removed node ends with %v", err)
	}
}

func subjectNames(subjects []*wherryv1.Subject) (names []string) {
	for _, s := range subjects {
		names = append(names, s.GetNamespace()+"/"+s.GetName())
	}
	return names
}
