package cluster_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/gen/internalv1"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/cluster"
	"github.com/wherry-project/wherry/internal/pki"
	"github.com/wherry-project/wherry/internal/raftstore"
	"github.com/wherry-project/wherry/internal/testkit"
)

func TestMemberJoinsEntersAndIsRemoved(t *testing.T) {
	b := newBed(t)
	b.keepsPins()
	b.joinNode(b.token(node, 0), "n1")
	if _, err := b.admin().RemoveNode(t.Context(), &wherryv1.RemoveNodeRequest{Name: "n1"}); err != nil {
		t.Fatal(err)
	}
	token := b.token(asMember, 0)
	j := newJoiner(token, asMember, "c2", netip.MustParseAddr("192.0.2.9"))
	r, err := b.join(token, j)
	if err != nil {
		t.Fatal(err)
	}
	id := r.GetMemberId()
	if !strings.HasPrefix(id, "c2-") {
		t.Errorf("member id %q", id)
	}
	if repeated, err := b.join(token, j); err != nil || repeated.GetMemberId() != id {
		t.Errorf("again: %v, %v", repeated, err)
	}
	c := b.with(j.key, r.GetCertificate())
	if _, err := c.Enter(t.Context(), &internalv1.EnterRequest{Level: 1, Address: "192.0.2.9:7443"}); err != nil {
		t.Fatal(err)
	}
	if _, err := b.admin().Enter(t.Context(), &internalv1.EnterRequest{Level: 1, Address: "192.0.2.9:7443"}); !errors.Is(err,
		apierr.ErrForbidden) {
		t.Errorf("a user became a member: %v", err)
	}
	m, err := b.admin().ListMembers(t.Context(), &wherryv1.ListMembersRequest{})
	if err != nil || len(m.GetMembers()) != 2 || m.GetRevision() != 7 {
		t.Fatalf("members: %v, %v", m, err)
	}
	if c1, c2 := m.GetMembers()[0], m.GetMembers()[1]; c1.GetName() != "c1" || !c1.GetReachable() || c2.GetName() != "c2" ||
		c2.GetReachable() || c2.GetId() != id {
		t.Errorf("members: %v", m)
	}
	for range 2 { // removal is idempotent
		if _, err := b.admin().RemoveMember(t.Context(), &wherryv1.RemoveMemberRequest{Id: id}); err != nil &&
			!errors.Is(err, apierr.ErrNotFound) {
			t.Fatal(err)
		}
	}
	own := must(pki.SaveKeyPair(t.TempDir(), j.key, r.GetCertificate(), r.GetCa())).Self()
	if err := b.pins.Check(own); !errors.Is(err, pki.ErrPinned) || !strings.Contains(err.Error(), "removed") {
		t.Errorf("a removed member was accepted: %v", err)
	}
	if len(b.raft.Members()) != 1 {
		t.Errorf("members: %v", b.raft.Members())
	}
	if _, err := c.Enter(t.Context(), &internalv1.EnterRequest{Level: 1, Address: "192.0.2.9:7443"}); err == nil ||
		!strings.Contains(err.Error(), "removed") {
		t.Errorf("a removed member was added again: %v", err)
	}
	if _, err := b.admin().RemoveMember(t.Context(), &wherryv1.RemoveMemberRequest{Id: "c1-0"}); !errors.Is(err, apierr.ErrBadRequest) {
		t.Errorf("the last member was removed: %v", err)
	}
	j = newJoiner(token, asMember, "c2")
	if r, err = b.join(token, j); err != nil {
		t.Fatalf("joining again with a new key: %v", err)
	}
	if _, err := b.with(j.key, r.GetCertificate()).Enter(t.Context(),
		&internalv1.EnterRequest{Level: 1, Address: "192.0.2.9:7443"}); err != nil {
		t.Errorf("entering again: %v", err)
	}
	for _, check := range []func(pki.Peer) error{b.pins.Check, b.pins.CheckRaft} {
		if err := check(own); !errors.Is(err, pki.ErrRemoved) {
			t.Errorf("the removed key was accepted after the machine joined again: %v", err)
		}
	}
	// Nodes are notified of removed members, not about removed nodes.
	testkit.Eventually(t, time.Minute, func() error {
		if got := b.server.Removed(); !slices.Equal(got, []string{own.Key}) {
			return fmt.Errorf("removed members are %q, want %q", got, own.Key)
		}
		return nil
	})
}

// TestNodeCannotPassForAMember checks that a node named like a member, or like the name
// shared by all members, gets no certificate that is valid for that name.
func TestNodeCannotPassForAMember(t *testing.T) {
	b := newBed(t)
	token := b.token(node, 0)
	for _, name := range []string{"c1", "cluster.example", "kubernetes"} {
		j := newJoiner(token, node, name)
		r, err := b.join(token, j)
		if err != nil {
			t.Fatal(err)
		}
		leaf := must(pki.SaveKeyPair(t.TempDir(), j.key, r.GetCertificate(), r.GetCa())).Leaf()
		if leaf.VerifyHostname(name) == nil {
			t.Errorf("a node serves as %s", name)
		}
		if leaf.VerifyHostname(name+".node.internal.wherry") != nil {
			t.Errorf("the certificate of node %s lacks the node's own name", name)
		}
	}
}

// TestReplace has a machine rejoin under its name after its disk was wiped, and later
// after losing only its data. Each time its former ID is removed from Raft, and its
// former key is rejected.
func TestReplace(t *testing.T) {
	b := newBed(t)
	token := b.token(asMember, 0)
	const address = "192.0.2.9:7443"
	enter := func(j joiner, r *internalv1.JoinResponse, id string) {
		t.Helper()
		if _, err := b.with(j.key, r.GetCertificate()).Enter(t.Context(),
			&internalv1.EnterRequest{Level: 1, Address: address, MemberId: id}); err != nil {
			t.Fatal(err)
		}
	}
	ids := func() (out []string) {
		for _, m := range b.raft.Members() {
			out = append(out, m.ID)
		}
		return out
	}
	first := newJoiner(token, asMember, "c2")
	joined, err := b.join(token, first)
	if err != nil {
		t.Fatal(err)
	}
	enter(first, joined, "")
	b.raft.answers(address)
	wiped := newJoiner(token, asMember, "c2")
	if _, err := b.join(token, wiped); !errors.Is(err, apierr.ErrConflict) || !strings.Contains(err.Error(), "is running at "+address) {
		t.Errorf("another machine joined with the name of a running member: %v", err)
	}
	b.raft.there = nil
	rejoined, err := b.join(token, wiped)
	if err != nil {
		t.Fatal(err)
	}
	if repeated, err := b.join(token, wiped); err != nil || repeated.GetMemberId() != rejoined.GetMemberId() {
		t.Errorf("joining again: %v, %v", repeated, err)
	}
	own := must(pki.SaveKeyPair(t.TempDir(), first.key, joined.GetCertificate(), joined.GetCa())).Self()
	if err := b.pins.Check(own); !errors.Is(err, pki.ErrPinned) {
		t.Errorf("the old key was accepted: %v", err)
	}
	enter(wiped, rejoined, "")
	if got := ids(); len(got) != 2 || got[1] != rejoined.GetMemberId() || got[1] == joined.GetMemberId() {
		t.Errorf("members %v, want the new one of %s", got, rejoined.GetMemberId())
	}
	const anew = "c2-anew"
	for range 2 {
		enter(wiped, rejoined, anew)
		b.raft.members = slices.Compact(b.raft.members) // the fake adds duplicates
	}
	if got := ids(); len(got) != 2 || got[1] != anew {
		t.Errorf("members %v, want %s", got, anew)
	}
	if _, err := b.with(wiped.key, rejoined.GetCertificate()).Enter(t.Context(),
		&internalv1.EnterRequest{Level: 1, Address: address, MemberId: "c1-0"}); !errors.Is(err, apierr.ErrBadRequest) {
		t.Errorf("a member entered with another member's ID: %v", err)
	}
}

// TestRemoveFormerMembers checks that members without an identity are removed, and no others.
func TestRemoveFormerMembers(t *testing.T) {
	b := newBed(t)
	token := b.token(asMember, 0)
	j := newJoiner(token, asMember, "c2")
	r, err := b.join(token, j)
	if err != nil {
		t.Fatal(err)
	}
	wiped := newJoiner(token, asMember, "c2") // its former ID stays until the new one enters
	rejoined, err := b.join(token, wiped)
	if err != nil {
		t.Fatal(err)
	}
	for _, id := range []string{"c2-stray", r.GetMemberId(), rejoined.GetMemberId()} {
		if err := b.raft.AddMember(t.Context(), id, id); err != nil {
			t.Fatal(err)
		}
	}
	s := cluster.New(cluster.Config{Store: b.store, Members: b.raft, Self: "c1-0", Log: slog.New(slog.DiscardHandler)})
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan error)
	go func() { done <- s.RemoveFormerMembers(ctx) }()
	gone := func(id string) {
		t.Helper()
		testkit.Eventually(t, time.Minute, func() error {
			for _, m := range b.raft.Members() {
				if m.ID == id {
					return fmt.Errorf("%s is still a member", id)
				}
			}
			return nil
		})
	}
	gone("c2-stray")
	if got := b.raft.Members(); len(got) != 3 {
		t.Errorf("members %v", got)
	}
	b.raft.answers(rejoined.GetMemberId())
	b.raft.answers(r.GetMemberId())
	if _, err := b.admin().RemoveMember(t.Context(), &wherryv1.RemoveMemberRequest{Id: rejoined.GetMemberId()}); err != nil {
		t.Fatal(err)
	}
	gone(rejoined.GetMemberId())
	gone(r.GetMemberId())
	cancel()
	if err := <-done; err != nil {
		t.Error(err)
	}
}

func TestOnlyMastersSeeMembers(t *testing.T) {
	b := newBed(t)
	joe := b.as(pki.Request{User: "joe"})
	_, members := joe.ListMembers(t.Context(), &wherryv1.ListMembersRequest{})
	_, remove := joe.RemoveMember(t.Context(), &wherryv1.RemoveMemberRequest{Id: "c1-0"})
	_, transfer := joe.TransferLeadership(t.Context(), &wherryv1.TransferLeadershipRequest{})
	for _, err := range []error{members, remove, transfer} {
		if !errors.Is(err, apierr.ErrForbidden) || !strings.Contains(err.Error(), `user "joe" may not`) {
			t.Errorf("got %v", err)
		}
	}
}

func TestLeaderThatIsRemovedHandsOver(t *testing.T) {
	b := newBed(t)
	b.raft.members = append(b.raft.members, raftstore.Member{ID: "c2-0", Address: "192.0.2.2:7443", Voter: true})
	_, err := b.admin().RemoveMember(t.Context(), &wherryv1.RemoveMemberRequest{Id: "c1-0"})
	want := []apierr.Violation{{Type: "MEMBER_UNREACHABLE", Subject: "members/c2-0", Description: "member c2-0 does not respond"}}
	if !slices.Equal(apierr.Violations(err), want) || !strings.Contains(err.Error(), "not a majority") {
		t.Errorf("a removal that leaves no majority: %v", err)
	}
	b.raft.answers("192.0.2.2:7443")
	if _, err := b.admin().RemoveMember(t.Context(), &wherryv1.RemoveMemberRequest{Id: "c1-0"}); err != nil {
		t.Fatal(err)
	}
	if b.raft.moved != 1 {
		t.Error("leadership was not transferred")
	}
}

func TestValidateOnlyKeepsTheLeader(t *testing.T) {
	const address = "192.0.2.2:7443"
	b := newBed(t)
	b.raft.members = append(b.raft.members, raftstore.Member{ID: "c2-0", Address: address, Voter: true})
	b.raft.answers(address)
	for _, tt := range []struct {
		name   string
		answer *internalv1.VersionResponse
		want   error
	}{
		{"does not respond", nil, apierr.ErrFailedPrecondition},
		{"leads last", &internalv1.VersionResponse{LeadsLast: true}, apierr.ErrFailedPrecondition},
		{"can lead", &internalv1.VersionResponse{}, nil},
	} {
		b.raft.versions = map[string]*internalv1.VersionResponse{address: tt.answer}
		_, err := b.admin().TransferLeadership(t.Context(), &wherryv1.TransferLeadershipRequest{Id: "c2-0", ValidateOnly: true})
		if !errors.Is(err, tt.want) {
			t.Errorf("transfer to a member that %s: got %v, want %v", tt.name, err, tt.want)
		}
	}
	_, remove := b.admin().RemoveMember(t.Context(), &wherryv1.RemoveMemberRequest{Id: "c1-0", ValidateOnly: true})
	_, demote := b.admin().SetStandby(t.Context(), &wherryv1.SetStandbyRequest{Id: "c1-0", Standby: true, ValidateOnly: true})
	if err := errors.Join(remove, demote); err != nil || b.raft.moved != 0 {
		t.Errorf("got %v and %d transfers of leadership, want success and none", err, b.raft.moved)
	}
}

func TestPins(t *testing.T) {
	b := newBed(t)
	token := b.token(node, 0)
	j := newJoiner(token, node, "n1")
	r, err := b.join(token, j)
	if err != nil {
		t.Fatal(err)
	}
	keys := must(pki.SaveKeyPair(t.TempDir(), j.key, r.GetCertificate(), r.GetCa()))
	own := keys.Self()
	other := own
	other.Key = "another"
	unknownPeer := pki.Peer{Role: pki.Node, Name: "n9", Key: "x"}
	behind := pki.Peer{Role: pki.Member, Name: "c9", Key: "x"}
	wrong := pki.Peer{Role: pki.Member, Name: "c1", Key: "x"}
	for name, tt := range map[string]struct {
		peer pki.Peer
		ok   bool
	}{"own key": {own, true}, "another key": {other, false}, "unknown node": {unknownPeer, false}, "unknown member": {behind, false},
		"member with another key": {wrong, false}} {
		err := b.pins.Check(tt.peer)
		if (err == nil) != tt.ok || err != nil && !errors.Is(err, pki.ErrPinned) {
			t.Errorf("%s: %v, want success: %v (or else ErrPinned)", name, err, tt.ok)
		}
	}
	if err := b.pins.CheckRaft(behind); err != nil {
		t.Errorf("a member that this replica does not know yet was rejected by the Raft service: %v", err)
	}
	if err := b.pins.CheckRaft(wrong); err != nil {
		t.Errorf("a member whose new key this replica does not know yet was rejected by the Raft service: %v", err)
	}
	if err := b.pins.CheckRaft(unknownPeer); !errors.Is(err, pki.ErrPinned) {
		t.Errorf("a node calls the Raft service: %v", err)
	}
	var empty cluster.Pins
	if err := empty.Check(wrong); !errors.Is(err, apierr.ErrUnavailable) {
		t.Errorf("before there is a state: %v", err)
	}
	if err := empty.CheckRaft(wrong); err != nil {
		t.Errorf("a member brings the first state: %v", err)
	}
}
