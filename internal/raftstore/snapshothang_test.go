package raftstore

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"testing"

	"github.com/hashicorp/raft"

	"github.com/wherry-project/wherry/gen/internalv1"
	"github.com/wherry-project/wherry/internal/testkit"
)

// TestSnapshotHangs makes a leader go silent in the middle of a snapshot transfer: the receiving
// follower must vote as soon as any other.
func TestSnapshotHangs(t *testing.T) {
	c := newCluster(t, 3, Limits{})
	leader := c.leader()
	c.set(leader, "a", "1")
	victim := c.but(leader)[0]
	conn, err := c.config("test", "").Dial(t.Context(), victim.cfg.Address)
	if err != nil {
		t.Fatal(err)
	}
	defer closeConn(conn)
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	s, err := internalv1.NewRaftClient(conn).InstallSnapshot(ctx)
	if err != nil {
		t.Fatal(err)
	}
	term := leader.lib.raft().CurrentTerm()
	members := leader.lib.raft().GetConfiguration()
	if err := members.Error(); err != nil {
		t.Fatal(err)
	}
	err = s.Send(&internalv1.InstallSnapshotRequest{Part: &internalv1.InstallSnapshotRequest_Header{Header: &internalv1.SnapshotHeader{
		Header:  &internalv1.RaftHeader{Protocol: 3, Id: leader.id, Address: leader.cfg.Address, To: victim.id},
		Version: 1, Term: term, LastIndex: leader.lib.raft().LastIndex(), LastTerm: term, Size: 1 << 20,
		Configuration: raft.EncodeConfiguration(members.Configuration()), ConfigurationIndex: 1,
	}}})
	if err != nil {
		t.Fatal(err)
	}
	testkit.Eventually(t, patience, func() error {
		names, err := os.ReadDir(filepath.Join(victim.cfg.Dir, "snap"))
		if err == nil && len(names) == 0 {
			err = errors.New("the snapshot has not begun")
		}
		return err
	})
	c.net.set(leader.id, true)
	// The stream stays open during all this.
	testkit.Eventually(t, patience/2, func() error {
		for _, m := range c.but(leader) {
			if now, _ := m.Leadership(); now.Ready {
				return nil
			}
		}
		return errors.New("there is no leader")
	})
	if err := s.Context().Err(); err != nil {
		t.Logf("the stream: %v", err)
	}
	c.net.set(leader.id, false)
}
