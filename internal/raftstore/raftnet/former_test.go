package raftnet

import (
	"context"
	"errors"
	"io"
	"maps"
	"slices"
	"testing"
	"time"

	"github.com/hashicorp/raft"
	"google.golang.org/grpc"

	"github.com/wherry-project/wherry/internal/testkit"
)

// follower is a replica that only follows.
type follower struct {
	Replica
	raft *raft.Raft
}

func (f *follower) Raft() *raft.Raft { return f.raft }

// startFollower returns the transport of member m1, which lists the given members besides itself.
func startFollower(t *testing.T, others ...raft.Server) *Transport {
	t.Helper()
	testkit.Leaks(t)
	ctx, abort := context.WithCancel(context.WithoutCancel(t.Context()))
	r := &follower{}
	own := New(ctx, Config{
		ID: "m1", Address: "m1:1", CallTimeout: time.Minute,
		Dial: func(context.Context, string) (grpc.ClientConnInterface, error) { return nil, errors.New("unreachable") },
	}, r)
	cfg := raft.DefaultConfig()
	cfg.LocalID, cfg.LogOutput = "m1", io.Discard
	cfg.HeartbeatTimeout, cfg.ElectionTimeout = time.Hour, time.Hour
	disk, snapshots := raft.NewInmemStore(), raft.NewInmemSnapshotStore()
	servers := append([]raft.Server{{ID: "m1", Address: "m1:1"}}, others...)
	if err := raft.BootstrapCluster(cfg, disk, disk, snapshots, own, raft.Configuration{Servers: servers}); err != nil {
		t.Fatal(err)
	}
	var err error
	if r.raft, err = raft.NewRaft(cfg, &raft.MockFSM{}, disk, disk, snapshots, own); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		abort()
		if err := r.raft.Shutdown().Error(); err != nil {
			t.Error(err)
		}
		own.Close()
	})
	return own
}

// TestFormerMembersAreForgotten checks that the transport forgets former addresses, and former
// members without requests in progress.
func TestFormerMembersAreForgotten(t *testing.T) {
	own := startFollower(t, raft.Server{ID: "m2", Address: "m2:1"}, raft.Server{ID: "m3", Address: "m3:2"})
	for _, id := range []string{"m2", "m3", "gone", "busy"} {
		own.health.recordHeartbeat(id, errors.New("no response"))
		own.acks.record(id, &raft.AppendEntriesRequest{PrevLogEntry: 7})
		own.peers.foundAt(id, id+":1", id+":3")
		own.replications.mu.Lock()
		own.replications.countersLocked(id)
		own.replications.mu.Unlock()
	}
	own.health.waitBegins("busy")
	own.replications.countersLocked("busy").running++
	own.ForgetFormerMembers()
	for what, state := range map[string]struct{ has, want []string }{
		"health":       {keys(own.health.members), []string{"busy", "m2", "m3"}},
		"acks":         {keys(own.acks.acked), []string{"m2", "m3"}},
		"moves":        {keys(own.peers.moves), []string{"m2"}},
		"replications": {keys(own.replications.members), []string{"busy", "m2", "m3"}},
	} {
		if !slices.Equal(state.has, state.want) {
			t.Errorf("%s of %q, want %q", what, state.has, state.want)
		}
	}
}

func keys[T any](m map[string]T) []string { return slices.Sorted(maps.Keys(m)) }
