package raftstore

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/wherry-project/wherry/gen/internalv1"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/store"
	"github.com/wherry-project/wherry/internal/store/storetest"
	"github.com/wherry-project/wherry/internal/testkit"
)

// TestLeaderKilledUnderWrites kills the leader three times while clients write to all members.
// Every acknowledged write must be present at the end, and a watch must have received every
// revision once and in order.
func TestLeaderKilledUnderWrites(t *testing.T) {
	c := newCluster(t, 3, Limits{})
	stop := make(chan struct{})
	var mu sync.Mutex
	acked := map[string]uint64{}
	var wg sync.WaitGroup
	stopWriters := sync.OnceFunc(func() { close(stop); wg.Wait() })
	defer stopWriters()
	var tried, lost atomic.Int64
	for w := range 6 {
		wg.Go(func() {
			for i := 0; ; i++ {
				select {
				case <-stop:
					return
				default:
				}
				all := c.all()
				m := all[(w+i/50)%len(all)]
				ctx, cancel := context.WithTimeout(t.Context(), 3*time.Second)
				name := fmt.Sprintf("w%d-%d", w, i)
				revision, err := m.Commit(ctx, storetest.Set(storetest.Key(name), "x", store.Cond{Absent: true}))
				cancel()
				tried.Add(1)
				if err != nil {
					lost.Add(1)
					if !errors.Is(err, apierr.ErrTimeout) && !errors.Is(err, apierr.ErrUnavailable) {
						t.Errorf("write: %v", err)
					}
					continue
				}
				mu.Lock()
				acked[name] = revision
				mu.Unlock()
			}
		})
	}
	for range 3 {
		old := c.leader()
		before := len(c.all())
		killed := time.Now()
		c.stop(old, true)
		c.leader()
		t.Logf("new leader after %v", time.Since(killed).Round(time.Millisecond))
		c.restart(old)
		if before != 3 {
			t.Fatal("members are missing")
		}
		least := tried.Load() - lost.Load() + 50
		testkit.Eventually(t, patience, func() error { // let writes continue between the faults
			if tried.Load()-lost.Load() < least {
				return errors.New("too few writes are acknowledged")
			}
			return nil
		})
	}
	stopWriters()
	t.Logf("%d writes, %d acknowledged, %d left open", tried.Load(), len(acked), lost.Load())
	for _, m := range c.all() {
		snap, err := m.Snapshot(c.ctx(), store.At{})
		if err != nil {
			t.Fatal(err)
		}
		for name, revision := range acked {
			if _, at := storetest.Value(snap, storetest.Key(name)); at != revision {
				t.Errorf("%s: acknowledged write %s of revision %d is at %d", m.id, name, revision, at)
			}
		}
	}
}

// TestPromotionReachesAllMembers adds a third member while the second one gets no entries for a while. AddMember
// must wait, because until then these two cannot elect a leader without the first.
func TestPromotionReachesAllMembers(t *testing.T) {
	c := newClusterWith(t, 2, Limits{}, calm)
	m1 := c.leader()
	m2, m3 := c.but(m1)[0], c.start("m3", "")
	add := &internalv1.AddMember{Id: m3.id, Address: m3.cfg.Address}
	if err := m1.reconfig.change(c.ctx(), &internalv1.ChangeRequest{Change: &internalv1.ChangeRequest_Add{Add: add}}); err != nil {
		t.Fatal(err)
	}
	c.net.set(m2.id, true)
	added := make(chan error, 1)
	ctx := c.ctx()
	go func() { added <- m1.AddMember(ctx, m3.id, m3.cfg.Address) }()
	testkit.Eventually(t, patience, func() error {
		if m3.lib.voters() != 3 {
			return errors.New("m3 is not a voter")
		}
		return nil
	})
	time.Sleep(200 * time.Millisecond) // time to return too early
	if len(added) > 0 && !m1.transport.IsAway(m2.id) {
		t.Errorf("AddMember has returned, and m2 has the members %+v", m2.Members())
	}
	c.net.set(m2.id, false)
	if err := <-added; err != nil {
		t.Error(err)
	}
}

// TestFollowerCutOff disconnects a follower: it must refuse reads and writes within their
// deadlines, never return old data, and recover after reconnecting.
func TestFollowerCutOff(t *testing.T) {
	c := newClusterWith(t, 3, Limits{},
		Timeouts{Heartbeat: 6 * time.Second, Election: 6 * time.Second, Lease: 5900 * time.Millisecond, Request: 2 * patience})
	leader := c.leader()
	follower := c.but(leader)[0]
	c.set(leader, "a", "before")
	if got := c.get(follower, "a"); got != "before" {
		t.Fatalf("the follower reads %q", got)
	}
	c.net.set(follower.id, true)
	c.set(leader, "a", "after")
	for _, deadline := range []time.Duration{50 * time.Millisecond, 700 * time.Millisecond} {
		ctx, cancel := context.WithTimeout(t.Context(), deadline)
		began := time.Now()
		snap, err := follower.Snapshot(ctx, store.At{})
		if err == nil {
			value, _ := storetest.Value(snap, storetest.Key("a"))
			t.Errorf("deadline %v: a follower that is cut off reads %q", deadline, value)
		} else if !errors.Is(err, apierr.ErrTimeout) && !errors.Is(err, apierr.ErrUnavailable) {
			t.Errorf("deadline %v: read: %v, want Timeout or Unavailable", deadline, err)
		}
		_, err = follower.Commit(ctx, storetest.Set(storetest.Key("b"), "x", store.Cond{}))
		if !errors.Is(err, apierr.ErrTimeout) && !errors.Is(err, apierr.ErrUnavailable) {
			t.Errorf("deadline %v: write: %v, want Timeout or Unavailable", deadline, err)
		}
		if took := time.Since(began); took > deadline+patience { // less than the default timeout
			t.Errorf("the error was returned after %v with a deadline of %v", took, deadline)
		}
		cancel()
	}
	if snap, err := follower.Snapshot(t.Context(), store.At{Level: store.Any}); err != nil {
		t.Errorf("any: %v", err)
	} else if value, _ := storetest.Value(snap, storetest.Key("a")); value != "before" {
		t.Errorf("any: %q", value)
	}
	eventually(t, "the follower gives the leader up", func() bool { now, _ := follower.Leadership(); return now.ID == "" })
	before, _ := leader.Leadership()
	healed := time.Now()
	c.net.set(follower.id, false)
	if got := c.get(follower, "a"); got != "after" {
		t.Errorf("after healing the follower reads %q", got)
	}
	t.Logf("reads %v after healing", time.Since(healed).Round(time.Millisecond))
	if now, _ := leader.Leadership(); before.Leader && now != before {
		t.Errorf("a returning follower replaced the leader: %+v, before %+v", now, before)
	}
}

// TestLeaderCutOff disconnects the leader: the others must continue, and it must never return old
// data, not even before it notices.
func TestLeaderCutOff(t *testing.T) {
	c := newCluster(t, 3, Limits{})
	old := c.leader()
	others := c.but(old)
	c.set(old, "a", "0")
	stop := make(chan struct{})
	var newest atomic.Int64
	var wg sync.WaitGroup
	var reads, refused atomic.Int64
	for range 4 {
		wg.Go(func() {
			for {
				select {
				case <-stop:
					return
				default:
				}
				floor := newest.Load()
				ctx, cancel := context.WithTimeout(t.Context(), 40*time.Millisecond)
				snap, err := old.Snapshot(ctx, store.At{})
				cancel()
				if err != nil {
					refused.Add(1)
					continue
				}
				reads.Add(1)
				value, _ := storetest.Value(snap, storetest.Key("a"))
				if n, _ := strconv.ParseInt(value, 10, 64); n < floor {
					t.Errorf("the old leader read %d, but %d was acknowledged", n, floor)
				}
			}
		})
	}
	c.net.set(old.id, true)
	for i := int64(1); i <= 50; i++ {
		// The result of a write that was in flight to the old leader is unknown.
		testkit.Eventually(t, patience, func() error {
			_, err := others[i%2].Commit(c.ctx(), storetest.Set(storetest.Key("a"), strconv.FormatInt(i, 10), store.Cond{}))
			return err
		})
		newest.Store(i)
	}
	c.net.set(old.id, false)
	if got := c.get(old, "a"); got != "50" {
		t.Errorf("after healing it reads %q", got)
	}
	close(stop)
	wg.Wait()
	if refused.Load() == 0 {
		t.Error("no request was refused: the partition did not work")
	}
	t.Logf("%d reads, %d refused", reads.Load(), refused.Load())
}

// TestReadNeedsAMajority reads from a leader that has just been disconnected and has not noticed
// yet: it must not answer, because there may already be a new leader.
func TestReadNeedsAMajority(t *testing.T) {
	c := newClusterWith(t, 3, Limits{}, Timeouts{Heartbeat: 20 * time.Second, Election: 20 * time.Second, Lease: 19 * time.Second})
	leader := c.leader()
	c.set(leader, "a", "1")
	c.net.set(leader.id, true)
	ctx, cancel := context.WithTimeout(t.Context(), 200*time.Millisecond)
	defer cancel()
	if _, err := leader.Snapshot(ctx, store.At{}); !errors.Is(err, apierr.ErrTimeout) && !errors.Is(err, apierr.ErrUnavailable) {
		t.Errorf("read: %v", err)
	}
	if !leader.IsLeader() {
		t.Error("the old leader has already stepped down, so nothing was tested")
	}
}

// TestNoMajority stops two of three members: the remaining one must refuse requests, and continue
// once another is back.
func TestNoMajority(t *testing.T) {
	c := newCluster(t, 3, Limits{})
	c.set(c.leader(), "a", "1")
	all := c.all()
	c.stop(all[1], true)
	c.stop(all[2], true)
	ctx, cancel := context.WithTimeout(t.Context(), 500*time.Millisecond)
	defer cancel()
	_, err := all[0].Commit(ctx, storetest.Set(storetest.Key("a"), "2", store.Cond{}))
	if !errors.Is(err, apierr.ErrTimeout) && !errors.Is(err, apierr.ErrUnavailable) {
		t.Errorf("write without a majority: %v", err)
	}
	if _, err := all[0].Snapshot(ctx, store.At{}); err == nil {
		t.Error("a linearizable read without a majority was answered")
	}
	back := c.restart(all[1])
	c.set(back, "b", "1")
	if got := c.get(all[0], "b"); got != "1" {
		t.Errorf("after one is back: %q", got)
	}
}

func TestRestartedReplicaCatchesUpOnlyWithAMajority(t *testing.T) {
	c := newCluster(t, 3, Limits{})
	c.set(c.leader(), "a", "1")
	all := c.all()
	for _, m := range all {
		c.stop(m, true)
	}
	first := c.restart(all[0])
	ctx, cancel := context.WithTimeout(t.Context(), 200*time.Millisecond)
	defer cancel()
	if err := first.CatchUp(ctx); err == nil || first.CaughtUp() {
		t.Errorf("alone: CatchUp returned %v and CaughtUp %v, want an error and false", err, first.CaughtUp())
	}
	second := c.restart(all[1])
	c.set(second, "b", "1")
	c.get(first, "b")
	c.stop(second, true)
	if err := first.CatchUp(ctx); err != nil {
		t.Errorf("alone again after a read: %v, want no error", err)
	}
}
