package cluster_test

import (
	"errors"
	"maps"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc/credentials"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/gen/internalv1"
	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/base/level"
	"github.com/wherry-project/wherry/internal/pki"
	"github.com/wherry-project/wherry/internal/store"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
)

func (b *bed) replacing(role wherryv1.Role, name string) pki.Token {
	b.t.Helper()
	r, err := b.admin().CreateToken(b.t.Context(), &wherryv1.CreateTokenRequest{Role: role, Replace: name})
	if err != nil {
		b.t.Fatal(err)
	}
	return must(pki.ParseToken(r.GetToken()))
}

func (b *bed) node(name string) *corev1.Node {
	return must(store.Get[*corev1.Node](must(b.store.Snapshot(b.t.Context(), store.At{})), api.Key{Resource: "nodes", Name: name}))
}

// report sets a Node's condition Ready and its address.
func (b *bed) report(name string, ready corev1.ConditionStatus, address string) {
	b.t.Helper()
	n := b.node(name).DeepCopy()
	n.Status.Conditions = []corev1.NodeCondition{{Type: corev1.NodeReady, Status: ready}}
	n.Status.Addresses = []corev1.NodeAddress{{Type: corev1.NodeInternalIP, Address: address}}
	if _, err := b.api.As(api.User{Name: "root", Groups: []string{pki.MastersGroup}}).UpdateStatus(b.t.Context(), n); err != nil {
		b.t.Fatal(err)
	}
}

func TestReplaceNode(t *testing.T) {
	b := newBed(t)
	plain := b.token(node, 0)
	old := b.joinNode(plain, "n1")
	b.joinNode(plain, "n2")
	b.report("n2", corev1.ConditionUnknown, "192.0.2.12")
	uid := b.node("n1").UID
	token, spare := b.replacing(node, "n1"), b.replacing(node, "n1")
	refused := func(what string, token pki.Token, j joiner, want string) {
		t.Helper()
		if _, err := b.join(token, j); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v, want %q", what, err, want)
		}
	}
	if _, err := b.admin().CreateToken(t.Context(), &wherryv1.CreateTokenRequest{Role: node, Replace: "n9"}); !errors.Is(err,
		apierr.ErrNotFound) {
		t.Errorf("a token for an unknown name: %v", err)
	}
	successor := newJoiner(token, node, "n1")
	for _, ready := range []corev1.ConditionStatus{corev1.ConditionTrue, corev1.ConditionFalse} {
		b.report("n1", ready, "192.0.2.11")
		refused("the node reports to another member", token, successor, "still has a session")
	}
	b.report("n1", corev1.ConditionUnknown, "192.0.2.11")
	b.heartbeats.Store("n1", b.clock.Now())
	refused("the node has just returned", token, successor, "still has a session")
	b.clock.Add(time.Minute)
	refused("an ordinary token", plain, newJoiner(plain, node, "n1"), "in use by another machine")
	refused("another lost node", token, newJoiner(token, node, "n2"), `replaces the machine "n1"`)
	refused("a new name", token, newJoiner(token, node, "n3"), `replaces the machine "n1"`)
	refused("as a member", token, newJoiner(token, asMember, "n1"), "for joining as node")
	if err := b.pins.Check(old.self); err != nil {
		t.Fatalf("a refused replacement has revoked the key: %v", err)
	}

	for range 2 { // the first answer may be lost
		if _, err := b.join(token, successor); err != nil {
			t.Fatal(err)
		}
	}
	if err := b.pins.Check(old.self); !errors.Is(err, pki.ErrRemoved) {
		t.Errorf("the old key: %v", err)
	}
	if b.node("n1").UID != uid {
		t.Error("the Node was replaced")
	}
	refused("the token is used a second time", token, newJoiner(token, node, "n1"), "is used up")
	refused("a token from before the replacement", spare, newJoiner(spare, node, "n1"), "is used up")
	next := b.replacing(node, "n1")
	old.req.Token = next.Presented()
	refused("the old machine returns", next, old.joiner, "permanently removed")
	must(b.admin().RemoveNode(t.Context(), &wherryv1.RemoveNodeRequest{Name: "n1"}))
	refused("the node was removed", next, newJoiner(next, node, "n1"), "is used up")
}

func TestCheckJoin(t *testing.T) {
	type request = internalv1.CheckJoinRequest
	b := newBed(t)
	nodes, members := b.token(node, 0), b.token(asMember, 0)
	b.joinNode(nodes, "up")
	b.joinNode(nodes, "down")
	b.report("up", corev1.ConditionTrue, "192.0.2.11")
	b.report("down", corev1.ConditionUnknown, "192.0.2.12")
	c2 := must(b.join(members, newJoiner(members, asMember, "c2")))
	if err := b.raft.AddMember(t.Context(), c2.GetMemberId(), "192.0.2.9:7443"); err != nil {
		t.Fatal(err)
	}
	for name, host := range map[string]string{"here": "down", "there": "up"} {
		must(b.api.As(api.User{Name: "root", Groups: []string{pki.MastersGroup}}).Create(t.Context(), &corev1.PersistentVolume{
			ObjectMeta: metav1.ObjectMeta{Name: name, Annotations: map[string]string{claims.HasData: "true"}},
			Spec: corev1.PersistentVolumeSpec{
				Capacity:    corev1.ResourceList{corev1.ResourceStorage: resource.MustParse("1Gi")},
				AccessModes: []corev1.PersistentVolumeAccessMode{corev1.ReadWriteOnce},
				ClaimRef:    &corev1.ObjectReference{Namespace: "demo", Name: name},
				PersistentVolumeSource: corev1.PersistentVolumeSource{
					CSI: &corev1.CSIPersistentVolumeSource{Driver: "local.wherry.dev", VolumeHandle: "handle-" + name},
				},
				NodeAffinity: &corev1.VolumeNodeAffinity{Required: &corev1.NodeSelector{NodeSelectorTerms: []corev1.NodeSelectorTerm{{
					MatchExpressions: []corev1.NodeSelectorRequirement{{Key: corev1.LabelHostname, Operator: "In", Values: []string{host}}},
				}}}},
			},
		}))
	}
	wrong, down := nodes, b.replacing(node, "down")
	wrong.Secret = strings.Repeat("a", len(wrong.Secret))
	check := func(token pki.Token, r *request) (*internalv1.CheckJoinResponse, error) {
		r.Token, r.Level, r.Node = token.Presented(), uint32(level.Base), true
		if r.Role == 0 {
			r.Role = node
		}
		return b.client(credentials.NewTLS(pki.JoinConfig(token))).CheckJoin(t.Context(), r)
	}
	for _, tt := range []struct {
		what  string
		token pki.Token
		r     *request
		want  string
	}{
		{"a new node", nodes, &request{Name: "n", Labels: []string{"disk=ssd"}, Taints: []string{"a:NoSchedule"}}, ""},
		{"a node on a member's machine", nodes, &request{Name: "c2", Addresses: []string{"192.0.2.9"}}, ""},
		{"the address of a lost node", nodes, &request{Name: "n", Addresses: []string{"192.0.2.12"}}, ""},
		{"a lost member", b.replacing(asMember, "c2"), &request{Name: "c2", Role: asMember, Replace: true}, ""},
		{"a wrong secret", wrong, &request{Name: "up"}, "wrong secret"},
		{"a node token for a member", nodes, &request{Name: "c3", Role: asMember}, "--role control"},
		{"a node's name", nodes, &request{Name: "down"}, "--role node --replace down"},
		{"a node's name for a member", members, &request{Name: "down", Role: asMember}, "--role control --replace down"},
		{"a lost member's name", members, &request{Name: "c2", Role: asMember}, "--role control --replace c2"},
		{"a node's address", nodes, &request{Name: "n", Addresses: []string{"192.0.2.11"}}, "belongs to node up"},
		{"a member's address", members, &request{Name: "c3", Role: asMember, Addresses: []string{"192.0.2.9"}}, "belongs to member c2"},
		{"an ordinary token replaces", nodes, &request{Name: "down", Replace: true}, "needs a token that was created for this name"},
		{"a replacement by accident", down, &request{Name: "down"}, "pass --replace"},
		{"a running node", b.replacing(node, "up"), &request{Name: "up", Replace: true}, "still has a session"},
		{"a running member", b.replacing(asMember, "c1"), &request{Name: "c1", Role: asMember, Replace: true}, "which is running"},
		{"a taint that would be lost", down, &request{Name: "down", Replace: true, Taints: []string{"a:NoSchedule"}},
			"wherry taint node down a:NoSchedule"},
		{"a restricted label", nodes, &request{Name: "n", Labels: []string{"node-restriction.kubernetes.io/a=b"}}, "may not give itself"},
	} {
		before := must(b.store.Snapshot(t.Context(), store.At{})).Revision()
		if _, err := check(tt.token, tt.r); (err == nil) != (tt.want == "") || err != nil && !strings.Contains(err.Error(), tt.want) {
			t.Errorf("%s: %v, want %q", tt.what, err, tt.want)
		}
		if must(b.store.Snapshot(t.Context(), store.At{})).Revision() != before {
			t.Errorf("%s: the check has written", tt.what)
		}
	}
	got, err := check(down, &request{Name: "down", Replace: true})
	if err != nil || got.GetPodCidr() != "10.244.0.0/16" || got.GetOtherMembers() != 2 ||
		got.GetUnixMillis() != b.clock.Now().UnixMilli() ||
		!maps.Equal(got.GetVolumes(), map[string]string{"handle-here": "demo/here"}) {
		t.Errorf("a replacement: %v, %v", got, err)
	}
}
