package cluster_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/gen/internalv1"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/cluster"
	"github.com/wherry-project/wherry/internal/pki"
	"github.com/wherry-project/wherry/internal/raftstore"
	"github.com/wherry-project/wherry/internal/store"
	"github.com/wherry-project/wherry/internal/testkit"
	"github.com/wherry-project/wherry/internal/testkit/testcluster"
)

const secondAddress = "192.0.2.9:7443"

// enter joins a member and lets it enter. It returns the member's ID and client.
func (b *bed) enter(name string, standby bool) (string, client) {
	b.t.Helper()
	token := b.token(asMember, 0)
	j := newJoiner(token, asMember, name)
	j.req.Standby = standby
	r := must(b.join(token, j))
	if r.GetStandby() != standby {
		b.t.Errorf("the answer to standby=%v is %v", standby, r.GetStandby())
	}
	c := b.with(j.key, r.GetCertificate())
	must(c.Enter(b.t.Context(), &internalv1.EnterRequest{Level: 1, Address: secondAddress}))
	return r.GetMemberId(), c
}

// hasRole checks the role of the last member.
func (b *bed) hasRole(when string, standby bool) {
	b.t.Helper()
	all := must(b.admin().ListMembers(b.t.Context(), &wherryv1.ListMembersRequest{})).GetMembers()
	if m := all[len(all)-1]; m.GetStandby() != standby || m.GetVoter() == standby {
		b.t.Errorf("%s: the member is %v, want standby=%v", when, m, standby)
	}
}

func (b *bed) setStandby(id string, standby bool) error {
	_, err := b.admin().SetStandby(b.t.Context(), &wherryv1.SetStandbyRequest{Id: id, Standby: standby})
	return err
}

func TestStandbyGetsNoVoteByItself(t *testing.T) {
	b := newBed(t)
	_, c := b.enter("c2", true)
	b.hasRole("after the join", true)
	must(c.Enter(t.Context(), &internalv1.EnterRequest{Level: 1, Address: secondAddress}))
	b.hasRole("after entering again", true)
	must(c.Enter(t.Context(), &internalv1.EnterRequest{Level: 1, Address: secondAddress, MemberId: "c2-new"}))
	b.hasRole("after a rebuild", true)

	if err := b.setStandby("c2-new", false); !errors.Is(err, apierr.ErrFailedPrecondition) {
		t.Errorf("promote a standby that is off: %v", err)
	}
	if _, err := c.SetStandby(t.Context(), &wherryv1.SetStandbyRequest{Id: "c2-new"}); !errors.Is(err, apierr.ErrForbidden) {
		t.Errorf("a standby promotes itself: %v", err)
	}
	if err := b.setStandby("c1-0", true); !errors.Is(err, apierr.ErrBadRequest) {
		t.Errorf("demote the only voter: %v", err)
	}
	if err := b.setStandby("c2-old", false); !errors.Is(err, apierr.ErrNotFound) {
		t.Errorf("promote an unknown member: %v", err)
	}
	b.hasRole("after the refusals", true)

	b.raft.answers(secondAddress)
	for _, standby := range []bool{false, false, true, true} {
		if err := b.setStandby("c2-new", standby); err != nil {
			t.Fatal(err)
		}
		must(c.Enter(t.Context(), &internalv1.EnterRequest{Level: 1, Address: secondAddress}))
		b.hasRole("after SetStandby", standby)
	}
}

func TestStandbyIsTheSecondOfTwo(t *testing.T) {
	b := newBed(t)
	b.enter("c2", false)
	token := b.token(asMember, 0)
	j := newJoiner(token, asMember, "c3")
	j.req.Standby = true
	_, joinErr := b.join(token, j)
	_, checkErr := b.admin().CheckJoin(t.Context(),
		&internalv1.CheckJoinRequest{Token: token.Presented(), Role: asMember, Name: "c3", Level: 1, Standby: true})
	id, _ := b.enter("c3", false)
	for _, err := range []error{joinErr, checkErr, b.setStandby(id, true)} {
		if !errors.Is(err, apierr.ErrFailedPrecondition) || !strings.Contains(err.Error(), "exactly two members") {
			t.Errorf("a third member as a standby: %v", err)
		}
	}
	token = b.token(node, 0)
	j = newJoiner(token, node, "n1")
	j.req.Standby = true
	if _, err := b.join(token, j); !errors.Is(err, apierr.ErrBadRequest) {
		t.Errorf("a node as a standby: %v", err)
	}
}

func TestMembersShowLeadLast(t *testing.T) {
	b := newBed(t)
	b.enter("c2", false)
	b.raft.versions = map[string]*internalv1.VersionResponse{secondAddress: {LeadsLast: true}}
	all := must(b.admin().ListMembers(t.Context(), &wherryv1.ListMembersRequest{})).GetMembers()
	if all[0].GetLeadsLast() || !all[1].GetLeadsLast() {
		t.Errorf("members: %v", all)
	}
}

func (b *bed) snapshot() *store.Snapshot { return must(b.store.Snapshot(b.t.Context(), store.At{})) }

// addNode joins a node, and gives its Node an address and labels.
func (b *bed) addNode(name, address string, labels map[string]string) joinedNode {
	m := b.joinNode(b.token(node, 0), name)
	admin := b.api.As(testcluster.Admin)
	n := b.node(name).DeepCopy()
	n.Labels = labels
	n = must(admin.Update(b.t.Context(), n)).(*corev1.Node).DeepCopy()
	n.Status.Addresses = []corev1.NodeAddress{{Type: corev1.NodeInternalIP, Address: address}}
	must(admin.UpdateStatus(b.t.Context(), n))
	return m
}

func TestNodesBeside(t *testing.T) {
	b := newBed(t)
	label := map[string]string{"node-role.kubernetes.io/control-plane": ""}
	b.addNode("labeled", "192.0.2.1", label)
	b.addNode("namesake", "192.0.2.2", nil)
	for _, tt := range []struct {
		member raftstore.Member
		want   []string
	}{
		{raftstore.Member{ID: "labeled-0", Address: "192.0.2.9:7443"}, []string{"labeled"}},
		{raftstore.Member{ID: "namesake-0", Address: "192.0.2.9:7443"}, nil},
		{raftstore.Member{ID: "c1-0", Address: "192.0.2.2:7443"}, []string{"namesake"}},
	} {
		var got []string
		for _, n := range must(cluster.NodesBeside(b.snapshot(), tt.member)) {
			got = append(got, n.Name)
		}
		if diff := cmp.Diff(tt.want, got); diff != "" {
			t.Errorf("beside %+v (-want +got):\n%s", tt.member, diff)
		}
	}
}

// TestTakeoverRevokesTheVotersNode applies the command of a takeover, and lets the node return.
func TestTakeoverRevokesTheVotersNode(t *testing.T) {
	b := newBed(t)
	id, _ := b.enter("c2", false)
	former := b.addNode("c2", "192.0.2.9", nil)
	other := b.addNode("n1", "192.0.2.7", nil)
	before := b.snapshot()
	self, _, err := cluster.Known(before, b.keys.Self().Key)
	if err != nil {
		t.Fatal(err)
	}
	c, _, err := cluster.Alone(before, b.keyring, self, 1<<40)
	if err != nil {
		t.Fatal(err)
	}
	beside := must(cluster.NodesBeside(before, raftstore.Member{ID: id, Address: secondAddress}))
	c.Changes = append(c.Changes, must(cluster.Revoke(beside))...)
	revision := must(b.store.Commit(t.Context(), c))
	if was, is := cluster.Rewound(before), cluster.Rewound(b.snapshot()); was != 0 || is != revision {
		t.Errorf("Rewound went from %d to %d, want from 0 to %d", was, is, revision)
	}
	if err := b.pins.Check(former.self); !errors.Is(err, pki.ErrRemoved) {
		t.Errorf("the voter's node: %v", err)
	}
	if err := b.pins.Check(other.self); err != nil {
		t.Errorf("another node: %v", err)
	}
	b.keepsPins()
	testkit.Eventually(t, 5*time.Minute, func() error {
		if keys := b.server.Removed(); len(keys) != 1 {
			return fmt.Errorf("nodes are told to refuse %v, want the key of one member", keys)
		}
		return nil
	})

	ctx, cancel := context.WithCancel(t.Context())
	var running sync.WaitGroup
	defer running.Wait()
	defer cancel()
	running.Go(func() { _ = b.server.RemoveFormerMembers(ctx) })
	tainted := func(name string) bool {
		return slices.ContainsFunc(b.node(name).Spec.Taints, func(t corev1.Taint) bool { return t.Key == corev1.TaintNodeOutOfService })
	}
	await := func(want bool) {
		t.Helper()
		testkit.Eventually(t, 5*time.Minute, func() error {
			if tainted("c2") != want || tainted("n1") {
				return fmt.Errorf("c2 is tainted: %v, n1: %v", tainted("c2"), tainted("n1"))
			}
			return nil
		})
	}
	await(true)
	token := b.token(node, 0)
	if _, err := b.join(token, newJoiner(token, node, "c2")); !errors.Is(err, apierr.ErrConflict) {
		t.Errorf("an ordinary token takes the name of the revoked node: %v", err)
	}
	replacing := func(role wherryv1.Role) pki.Token {
		return must(pki.ParseToken(must(b.admin().CreateToken(ctx, &wherryv1.CreateTokenRequest{Role: role, Replace: "c2"})).GetToken()))
	}
	testkit.Eventually(t, 5*time.Minute, func() error {
		if all := b.raft.Members(); len(all) != 1 {
			return fmt.Errorf("members: %v", all)
		}
		return nil
	})
	check := &internalv1.CheckJoinRequest{
		Token: replacing(asMember).Presented(), Role: asMember, Name: "c2", Node: true, Replace: true, Standby: true, Level: 1,
	}
	if r, err := b.admin().CheckJoin(ctx, check); err != nil || !r.GetStandby() {
		t.Errorf("the former voter as the new standby: %v, %v", r, err)
	}
	token = replacing(node)
	must(b.join(token, newJoiner(token, node, "c2")))
	await(false)
}

// A node may join under several names with one key, and claim the voter's address for each name.
func TestNodesWithOneKeyDoNotPreventTakeover(t *testing.T) {
	b := newBed(t)
	first := b.addNode("n1", "192.0.2.9", nil)
	token := b.token(node, 0)
	twin := newJoiner(token, node, "n2")
	twin.req.Csr = first.req.GetCsr()
	must(b.join(token, twin))
	admin := b.api.As(testcluster.Admin)
	n := &corev1.Node{}
	n.Name = "n2"
	n = must(admin.Create(t.Context(), n)).(*corev1.Node).DeepCopy()
	n.Status.Addresses = b.node("n1").Status.Addresses
	must(admin.UpdateStatus(t.Context(), n))

	beside := must(cluster.NodesBeside(b.snapshot(), raftstore.Member{ID: "c2-0", Address: secondAddress}))
	if len(beside) != 2 {
		t.Fatalf("the nodes beside the voter are %v", beside)
	}
	if _, err := b.store.Commit(t.Context(), store.Command{Changes: must(cluster.Revoke(beside))}); err != nil {
		t.Fatal(err)
	}
	if err := b.pins.Check(first.self); !errors.Is(err, pki.ErrRemoved) {
		t.Errorf("the key is not revoked: %v", err)
	}
}
