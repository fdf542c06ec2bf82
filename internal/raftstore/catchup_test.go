package raftstore

import (
	"errors"
	"fmt"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/store"
	"github.com/wherry-project/wherry/internal/store/storetest"
	"github.com/wherry-project/wherry/internal/testkit"
)

// TestRestart stops and starts all members, with snapshots and log on disk.
func TestRestart(t *testing.T) {
	c := newCluster(t, 3, Limits{SnapshotEntries: 40, TrailingEntries: 10})
	for i := range 150 {
		c.set(c.all()[i%3], fmt.Sprint("k", i%30), strconv.Itoa(i))
	}
	all := c.all()
	for _, m := range all {
		c.stop(m, true)
	}
	var last *member
	for _, m := range all {
		last = c.restart(m)
	}
	compacted(t, last)
	for i := 120; i < 150; i++ {
		if got := c.get(last, fmt.Sprint("k", i%30)); got != strconv.Itoa(i) {
			t.Errorf("after the restart k%d is %q, want %d", i%30, got, i)
		}
	}
	same(t, c)
	c.set(last, "z", "1")
}

// compacted waits until a member has made a snapshot and truncated its log.
func compacted(t *testing.T, m *member) {
	t.Helper()
	testkit.Eventually(t, patience, func() error {
		if metas, err := m.disk.Snapshots.List(); err != nil || len(metas) == 0 {
			return fmt.Errorf("no snapshot was made: %w", err)
		}
		if first, err := m.disk.Log.FirstIndex(); err != nil || first < 2 {
			return fmt.Errorf("the log was not cut: it begins at %d (%w)", first, err)
		}
		return nil
	})
}

// same waits until the replicas' states are the same, byte by byte. They are read one after the
// other, and a write whose caller has given up may be applied in between.
func same(t *testing.T, c *cluster) {
	t.Helper()
	testkit.Eventually(t, patience, func() error {
		var first []byte
		for _, m := range c.all() {
			if _, err := m.Snapshot(c.ctx(), store.At{}); err != nil {
				return err
			}
			var b writeBuffer
			if err := m.mem.Image().Persist(&b); err != nil {
				return err
			}
			if first == nil {
				first = b
			}
			if !slices.Equal(first, b) {
				return fmt.Errorf("the state of %s differs", m.id)
			}
		}
		return nil
	})
}

type writeBuffer []byte

func (b *writeBuffer) Write(p []byte) (int, error) {
	*b = append(*b, p...)
	return len(p), nil
}

// TestSnapshotBringsBack stops a member until it can catch up only with a snapshot, which is larger
// than one message, while writes continue.
func TestSnapshotBringsBack(t *testing.T) {
	c := newCluster(t, 3, Limits{SnapshotEntries: 50, TrailingEntries: 10})
	away := c.followers()[0]
	c.stop(away, true)
	leader := c.leader()
	big := string(make([]byte, 20<<10))
	for i := range 200 {
		c.set(leader, fmt.Sprint("k", i), big)
	}
	snap, err := leader.Snapshot(c.ctx(), store.At{})
	if err != nil {
		t.Fatal(err)
	}
	w, err := c.restart(away).Watch(c.ctx(), store.Filter{}, snap.Revision())
	if err != nil {
		t.Fatal(err)
	}
	defer w.Stop()
	for i := range 50 {
		c.set(leader, fmt.Sprint("k", i), "new")
	}
	same(t, c)
}

// TestLogBringsBack lets a member catch up on more entries than fit into one message.
func TestLogBringsBack(t *testing.T) {
	c := newCluster(t, 3, Limits{})
	away := c.followers()[0]
	c.stop(away, true)
	leader := c.leader()
	big := string(make([]byte, 100<<10))
	for i := range 60 {
		c.set(leader, fmt.Sprint("k", i), big)
	}
	c.restart(away)
	same(t, c)
}

// TestUnknownFormatStops adds a log entry of a newer version: the replicas must stop instead of
// diverging, and write no snapshot.
func TestUnknownFormatStops(t *testing.T) {
	c := newCluster(t, 1, Limits{})
	m := c.leader()
	c.set(m, "a", "1")
	if err := m.lib.raft().Apply([]byte{entryFormat + 1, 1, 2, 3}, patience).Error(); err != nil {
		t.Fatal(err)
	}
	select {
	case <-m.Failed():
	case <-time.After(patience):
		t.Fatal("the replica did not stop")
	}
	if _, err := m.Commit(c.ctx(), storetest.Set(storetest.Key("a"), "2", store.Cond{})); !errors.Is(err, apierr.ErrUnavailable) {
		t.Errorf("write: %v", err)
	}
	if _, err := m.Snapshot(c.ctx(), store.At{}); !errors.Is(err, apierr.ErrUnavailable) {
		t.Errorf("read: %v", err)
	}
	if err := m.lib.raft().Snapshot().Error(); err == nil || errors.Is(err, raft.ErrNothingNewToSnapshot) {
		t.Errorf("snapshot: %v, want a refusal", err)
	}
	t.Log(m.Err())
}

// TestFollowersApplyAtOnce checks that the follower of an idle cluster learns of every commit at once, not
// with the next request, which comes much later here. With two members, each commit needs this follower, so
// the commit cannot overtake the entry.
func TestFollowersApplyAtOnce(t *testing.T) {
	timeouts := calm
	timeouts.Commit = time.Hour
	c := newClusterWith(t, 2, Limits{}, timeouts)
	leader := c.leader()
	follower := c.but(leader)[0]
	c.set(leader, "a", "first") // only a pipeline announces commits, and it opens after a successful request
	for i := range 20 {
		revision := c.set(leader, "a", strconv.Itoa(i))
		if _, err := follower.Snapshot(c.ctx(), store.At{Level: store.AtLeast, Revision: revision}); err != nil {
			t.Fatalf("the commit of write %d was not announced: %v", i, err)
		}
	}
}
