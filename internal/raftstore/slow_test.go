package raftstore

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/raftstore/raftlog"
	"github.com/wherry-project/wherry/internal/raftstore/raftlog/diskfault"
	"github.com/wherry-project/wherry/internal/store"
	"github.com/wherry-project/wherry/internal/store/storetest"
	"github.com/wherry-project/wherry/internal/testkit"
)

// faultyCluster creates a cluster whose disks can be given faults.
func faultyCluster(t *testing.T, size int, timeouts Timeouts) (*cluster, map[string]*diskfault.Faulty) {
	var mu sync.Mutex
	disks := map[string]*diskfault.Faulty{}
	c := newClusterOn(t, size, Limits{}, timeouts, "", func(id string) raftlog.FS {
		mu.Lock()
		defer mu.Unlock()
		if disks[id] == nil {
			disks[id] = diskfault.NewFaulty(raftlog.Disk{})
		}
		return disks[id]
	})
	t.Cleanup(func() { // runs before the members are closed
		for _, d := range disks {
			d.SetDelay(0)
			d.SetFull(false)
		}
	})
	return c, disks
}

// TestSlowDisk slows down the syncs of some members: leadership must not change, and reads and
// writes must continue.
func TestSlowDisk(t *testing.T) {
	testkit.Leaks(t)
	var cases sync.WaitGroup // they mostly wait, so all run at once, whatever -parallel says
	defer cases.Wait()
	for _, tt := range []struct {
		name string
		slow func(c *cluster) []*member
	}{
		{"leader", func(c *cluster) []*member { return []*member{c.leader()} }},
		{"follower", func(c *cluster) []*member { return c.but(c.leader())[:1] }},
		{"all", (*cluster).all},
	} {
		cases.Go(func() {
			t.Run(tt.name, func(t *testing.T) { slowDisks(t, tt.slow) })
		})
	}
}

func slowDisks(t *testing.T, slow func(*cluster) []*member) {
	// A sync takes longer than the heartbeat timeout, which is longer than a busy machine delays a heartbeat.
	const delay = 8 * time.Second
	c, disks := faultyCluster(t, 3, Timeouts{Heartbeat: delay * 3 / 4, Request: patience})
	leader := c.leader()
	c.set(leader, "a", "1")
	before, _ := leader.Leadership()
	for _, m := range slow(c) {
		disks[m.id].SetDelay(delay)
	}
	// Write for longer than a sync takes, and read at the same time.
	until := time.Now().Add(delay * 3 / 2)
	var writers sync.WaitGroup
	for _, m := range c.all() {
		writers.Go(func() {
			for time.Now().Before(until) {
				_, err := m.Commit(t.Context(), storetest.Set(storetest.Key("a"), "2", store.Cond{}))
				if err != nil {
					t.Errorf("write on %s: %v", m.id, err)
					return
				}
				time.Sleep(20 * time.Millisecond) // a moderate load
			}
		})
	}
	rounds := 0
	for time.Now().Before(until) && !t.Failed() {
		for _, m := range c.all() {
			if _, err := m.Snapshot(t.Context(), store.At{}); err != nil {
				t.Errorf("read on %s: %v", m.id, err)
			}
		}
		rounds++
		time.Sleep(20 * time.Millisecond)
	}
	writers.Wait()
	if rounds < 2 {
		t.Errorf("%d rounds of reads, as if each read waited for a sync; want at least 2", rounds)
	}
	if now, _ := c.leader().Leadership(); now.Term != before.Term {
		t.Errorf("term %d became %d: leadership was lost", before.Term, now.Term)
	}
}

// TestNotBeforeDurable blocks disks: no write that needs them may be acknowledged or become
// visible.
func TestNotBeforeDurable(t *testing.T) {
	c, disks := faultyCluster(t, 3, calm)
	leader := c.leader()
	value := "0"
	c.set(leader, "a", value)
	for i, held := range [][]*member{c.all(), {leader}, c.but(leader)} {
		for _, m := range held {
			disks[m.id].SetDelay(time.Hour)
		}
		next := strconv.Itoa(i + 1)
		writers := c.all()
		done := make(chan error, len(writers))
		for _, m := range writers {
			go func() {
				_, err := m.Commit(c.ctx(), storetest.Set(storetest.Key("a"), next, store.Cond{}))
				done <- err
			}()
		}
		time.Sleep(600 * time.Millisecond) // a premature answer would come with the next heartbeat
		for _, m := range c.all() {
			if got := c.get(m, "a"); got != value {
				t.Errorf("%d disks are blocked: %s has %q, which is not durable; want %q",
					len(held), m.id, got, value)
			}
		}
		if len(done) > 0 {
			t.Errorf("%d disks are blocked: a write was acknowledged before it was durable", len(held))
		}
		for _, m := range held {
			disks[m.id].SetDelay(0)
		}
		for range writers {
			if err := <-done; err != nil {
				t.Fatal(err)
			}
		}
		value = next
	}
}

// TestDiskReports checks the reports about a slow disk.
func TestDiskReports(t *testing.T) {
	s := diskState{path: "/data"}
	at := time.Unix(1000, 0)
	step := func(after, took time.Duration, full bool) (DiskReport, bool) {
		at = at.Add(after)
		return s.look(at, took, full)
	}
	if _, ok := step(0, 10*time.Millisecond, false); ok {
		t.Error("a report without a change")
	}
	report, ok := step(time.Second, 2*time.Second, false)
	if !ok || !report.Slow || report.Delay != 2*time.Second || !strings.Contains(report.Message, "/data") ||
		!strings.Contains(report.Message, "2s") {
		t.Errorf("a slow disk: %+v, %v", report, ok)
	}
	for range 10 {
		if _, ok := step(2*time.Second, 3*time.Second, false); ok {
			t.Error("the same report again")
		}
	}
	for _, took := range []time.Duration{4 * time.Second, 30 * time.Second} {
		if report, ok := step(time.Second, took, false); !ok || !report.Slow || report.Delay != took ||
			!strings.Contains(report.Message, took.String()) {
			t.Errorf("it takes twice as long, %s: %+v, %v", took, report, ok)
		}
		if _, ok := step(time.Second, took*3/2, false); ok {
			t.Errorf("a sync of %v after one of %v was reported, although it is not twice as long",
				took*3/2, took)
		}
	}
	for _, full := range []bool{true, false} {
		if report, ok := step(time.Second, time.Millisecond, full); !ok || !report.Slow || report.Full != full ||
			report.Delay != 30*time.Second {
			t.Errorf("a slow disk that is full, %v: %+v, %v", full, report, ok)
		}
		if _, ok := step(time.Second, 5*time.Millisecond, full); ok {
			t.Errorf("full %v: a fast sync was reported", full)
		}
	}
	at = at.Add(-4 * time.Second)
	if _, ok := step(healthyAfter-time.Second, 0, false); ok {
		t.Error("the recovery was reported too early")
	}
	if report, ok := step(2*time.Second, 0, false); !ok || report.Slow || report.Full {
		t.Errorf("after the recovery: %+v, %v", report, ok)
	}
	if report, ok := step(0, 0, true); !ok || !report.Full || !strings.Contains(report.Message, "/data is full") {
		t.Errorf("a full disk: %+v, %v", report, ok)
	}
	var w diskWatch
	done := w.begin(false)
	if took := w.take(time.Now().Add(time.Minute)); took < time.Minute {
		t.Errorf("a sync in progress counts as %s", took)
	}
	done()
}

// TestDiskFull fills the disks: writes must fail with an explanation, the members must keep running
// and serve reads, and writes must work again once there is room.
func TestDiskFull(t *testing.T) {
	c, disks := faultyCluster(t, 3, calm)
	c.set(c.leader(), "a", "1")
	for _, d := range disks {
		d.SetFull(true)
	}
	big := strings.Repeat("x", 200_000)
	fill := func(m *member) error {
		for i := range 200 {
			ctx, cancel := context.WithTimeout(c.ctx(), 5*time.Second)
			_, err := m.Commit(ctx, storetest.Set(storetest.Key("b"), big, store.Cond{}))
			cancel()
			if err != nil {
				t.Logf("write %d on %s: %v", i, m.id, err)
				return err
			}
		}
		return nil
	}
	var refused error
	deadline := time.Now().Add(2 * patience)
	for time.Now().Before(deadline) {
		m := c.leader()
		if err := fill(m); errors.Is(err, apierr.ErrUnavailable) && strings.Contains(err.Error(), "is full") {
			refused = err
			break
		}
	}
	if refused == nil || !strings.Contains(refused.Error(), "nothing was written") {
		t.Fatalf("no write was refused: %v", refused)
	}
	for _, m := range c.all() {
		if m.Err() != nil {
			t.Errorf("%s has stopped: %v", m.id, m.Err())
		}
		if snap, err := m.Snapshot(c.ctx(), store.At{Level: store.Any}); err != nil {
			t.Errorf("read on %s: %v", m.id, err)
		} else if v, _ := storetest.Value(snap, storetest.Key("a")); v != "1" {
			t.Errorf("%s has %q", m.id, v)
		}
	}
	for _, d := range disks {
		d.SetFull(false)
	}
	for deadline = time.Now().Add(2 * patience); ; {
		_, err := c.leader().Commit(c.ctx(), storetest.Set(storetest.Key("a"), "2", store.Cond{}))
		if err == nil {
			break
		}
		if time.Now().After(deadline) {
			t.Fatalf("write after space was freed: %v", err)
		}
	}
	if got := c.get(c.followers()[0], "a"); got != "2" {
		t.Errorf("a follower has %q", got)
	}
}

// TestReserveIsRationed writes through a follower to a leader whose disk is full. Each priority must stop at its own limit.
func TestReserveIsRationed(t *testing.T) {
	c, disks := faultyCluster(t, 2, calm) // neither member can lag, so their segments end at the same entry
	c.set(c.leader(), "a", "1")
	for _, d := range disks {
		d.SetFull(true)
	}
	commit := func(command store.Command) error {
		_, err := c.followers()[0].Commit(c.ctx(), command)
		return err
	}
	fill := func(p store.Priority) (accepted int) {
		command := storetest.Set(storetest.Key("b"), strings.Repeat("x", 1<<19), store.Cond{})
		command.Priority = p
		for deadline := time.Now().Add(2 * patience); time.Now().Before(deadline); {
			err := commit(command)
			if err == nil || errors.Is(err, apierr.ErrTimeout) { // a change of the leader may take the answer
				accepted++
			} else if strings.Contains(err.Error(), "is full") {
				return accepted
			}
		}
		t.Fatalf("no write of priority %d was refused", p)
		return 0
	}
	for _, p := range []store.Priority{store.PriorityCreate, store.PriorityUpdate, store.PriorityStatus, store.PriorityDelete} {
		if n := fill(p); n < 2 {
			t.Errorf("only %d writes of priority %d were accepted", n, p)
		}
	}
	testkit.Eventually(t, 2*patience, func() error {
		err := commit(store.Command{Changes: []store.Change{{Op: store.Delete, Key: storetest.Key("a")}}})
		if _, gone := errors.AsType[*store.CompareError](err); gone {
			return nil
		}
		return apierr.IgnoreNotFound(err)
	})
	if err := c.leader().Writable(); err == nil || !strings.Contains(err.Error(), "is full") {
		t.Errorf("Writable: %v", err)
	}
}

func TestFullLeaderYieldsRarely(t *testing.T) {
	const year = 365 * 24 * time.Hour
	var y yielding
	var began time.Time
	for at := time.Duration(0); at < year; at += time.Minute {
		if y.due(began.Add(at)) {
			y.attempted(began.Add(at))
		}
		if at == time.Hour && y.attempts != 3 {
			t.Errorf("%d attempts in the first hour, want 3", y.attempts)
		}
	}
	if y.attempts > 1500 {
		t.Errorf("%d attempts in a year, want at most 1500", y.attempts)
	}
}

// TestBrieflyFull checks that a refused write is reported although the disk has room whenever the replica checks it.
func TestBrieflyFull(t *testing.T) {
	c, _ := faultyCluster(t, 1, calm)
	m := c.leader()
	c.stop(m, true)
	var full, recovered atomic.Bool
	c.report = func(r DiskReport) {
		if r.Full {
			full.Store(true)
		} else {
			recovered.Store(full.Load())
		}
	}
	c.restart(m).writer.refuse([]*proposal{{ended: make(chan result, 1)}})
	testkit.Eventually(t, patience, func() error {
		if !recovered.Load() {
			return fmt.Errorf("no report of the recovery; report of the full disk: %v", full.Load())
		}
		return nil
	})
}
