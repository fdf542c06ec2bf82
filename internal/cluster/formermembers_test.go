package cluster_test

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"testing"
	"time"

	"github.com/wherry-project/wherry/internal/cluster"
	"github.com/wherry-project/wherry/internal/raftstore"
	"github.com/wherry-project/wherry/internal/store"
	"github.com/wherry-project/wherry/internal/testkit"
)

// meanwhile calls do once, after a snapshot has been taken.
type meanwhile struct {
	store.Store
	do func()
}

// Snapshot implements store.Reader.
func (m *meanwhile) Snapshot(ctx context.Context, at store.At) (*store.Snapshot, error) {
	snap, err := m.Store.Snapshot(ctx, at)
	if do := m.do; do != nil {
		m.do = nil
		do()
	}
	return snap, err
}

// TestRemoveFormerMembersDuringJoin checks that a member is kept if it enters while members are
// being compared with identities.
func TestRemoveFormerMembersDuringJoin(t *testing.T) {
	b := newBed(t)
	token := b.token(asMember, 0)
	var id string
	entering := &meanwhile{Store: b.store, do: func() {
		r, err := b.join(token, newJoiner(token, asMember, "c2"))
		if err != nil {
			t.Error(err)
			return
		}
		id = r.GetMemberId()
		if err := b.raft.AddMember(t.Context(), id, id); err != nil {
			t.Error(err)
		}
	}}
	if err := b.raft.AddMember(t.Context(), "stray", "stray"); err != nil {
		t.Fatal(err)
	}
	s := cluster.New(cluster.Config{Store: entering, Members: b.raft, Self: "c1-0", Log: slog.New(slog.DiscardHandler)})
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan error)
	go func() { done <- s.RemoveFormerMembers(ctx) }()
	testkit.Eventually(t, time.Minute, func() error {
		if slices.ContainsFunc(b.raft.Members(), func(m raftstore.Member) bool { return m.ID == "stray" }) {
			return errors.New("the members were not compared yet")
		}
		return nil
	})
	cancel()
	if err := <-done; err != nil {
		t.Error(err)
	}
	if got := b.raft.Members(); !slices.ContainsFunc(got, func(m raftstore.Member) bool { return m.ID == id }) {
		t.Errorf("%s was removed while it was being added: %v", id, got)
	}
}
