package raftstore

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync"
	"testing"
	"time"

	"github.com/wherry-project/wherry/internal/raftstore/raftlog"
	"github.com/wherry-project/wherry/internal/raftstore/raftlog/diskfault"
	"github.com/wherry-project/wherry/internal/store"
	"github.com/wherry-project/wherry/internal/store/storetest"
)

// crash3 is three members on in-memory disks, with the writes that they must have.
type crash3 struct {
	*cluster
	disks map[string]*diskfault.Mem
	// random determines the faults, writers the writes that run concurrently.
	random, writers *rand.Rand

	mu           sync.Mutex
	acked, tried map[string]int // the newest values, by key
	writes       int
}

// TestCrashCluster cuts the power of all three members during writes: at the same moment, one after
// another, or one some time before the others. They must restart without help, agree, and have
// every acknowledged write.
func TestCrashCluster(t *testing.T) {
	number := *seed
	if number == 0 {
		number = uint64(time.Now().UnixNano())
	}
	t.Logf("seed %d", number)
	c := &crash3{
		disks: map[string]*diskfault.Mem{}, acked: map[string]int{}, tried: map[string]int{},
		random: rand.New(rand.NewPCG(number, 4)), writers: rand.New(rand.NewPCG(number, 5)),
	}
	// On a busy machine, these members would keep no leader with the quick timeouts.
	timeouts := Timeouts{Heartbeat: 2 * time.Second, Election: 2 * time.Second, Lease: 1500 * time.Millisecond, Request: patience}
	c.cluster = newClusterOn(t, 3, Limits{SnapshotEntries: 60, TrailingEntries: 20}, timeouts, "", func(id string) raftlog.FS {
		c.mu.Lock()
		defer c.mu.Unlock()
		if c.disks[id] == nil {
			c.disks[id] = diskfault.NewMem(rand.New(rand.NewPCG(number, uint64(id[1]))))
		}
		slow := diskfault.NewFaulty(c.disks[id])
		slow.SetDelay(5 * time.Millisecond) // so that there are always writes that are not synced yet
		return slow
	})
	// On a busy machine, an election may fail the first write of every writer. Such a round does not count.
	rounds, empty := max(3, *cuts/5), 0
	for round := 0; round < rounds+empty; round++ {
		c.leader()
		c.compare(round)
		ctx, stop := context.WithCancel(c.ctx())
		var wg sync.WaitGroup
		members, before := c.all(), c.count()
		var first sync.WaitGroup
		for w := range 2 * len(members) {
			first.Add(1)
			wg.Go(func() { c.write(ctx, members[w%len(members)], fmt.Sprint("key", w), sync.OnceFunc(first.Done)) })
		}
		first.Wait()
		c.cut(members)
		c.killed(members)
		stop()
		wg.Wait()
		if c.count() == before {
			empty++
			if empty > 3*rounds {
				t.Fatalf("no write succeeded in %d rounds", empty)
			}
		}
		for _, m := range members {
			c.disks[m.id].Restart()
		}
		for _, m := range members {
			if _, err := c.tryStart(m.id, m.cfg.Address); err != nil {
				t.Fatalf("round %d: %s does not start: %v", round, m.id, err)
			}
		}
	}
	c.leader()
	c.compare(rounds)
	same(t, c.cluster)
	t.Logf("%d rounds, %d writes", rounds, c.writes)
}

// compare checks every key, each on a random member.
func (c *crash3) compare(round int) {
	c.t.Helper()
	members := c.all()
	c.mu.Lock()
	defer c.mu.Unlock()
	for key, tried := range c.tried {
		m := members[c.random.IntN(len(members))]
		text, value := c.get(m, key), 0
		if text != "" {
			if _, err := fmt.Sscanf(text, "%d ", &value); err != nil {
				c.t.Fatalf("round %d: %s is %q", round, key, text)
			}
		}
		if value < c.acked[key] || value > tried {
			c.t.Fatalf("round %d: on %s %s is %d; %d was acknowledged, %d was tried", round, m.id, key, value, c.acked[key], tried)
		}
		c.acked[key], c.tried[key] = value, value
	}
}

// write writes consecutive values until a write fails. It calls answered after each write.
func (c *crash3) write(ctx context.Context, m *member, key string, answered func()) {
	for {
		c.mu.Lock()
		c.tried[key]++
		value, padding := c.tried[key], c.writers.IntN(1000)
		c.mu.Unlock()
		_, err := m.Commit(ctx, storetest.Set(storetest.Key(key), fmt.Sprintf("%d %*d", value, padding, 0), store.Cond{}))
		answered()
		if err != nil {
			return
		}
		c.mu.Lock()
		c.acked[key] = value
		c.writes++
		c.mu.Unlock()
	}
}

// cut lets the members run for a while and then cuts their power, in one of three ways.
func (c *crash3) cut(members []*member) {
	way, changes := c.random.IntN(3), c.random.IntN(200)
	enough := c.count() + c.random.IntN(200)
	for until := time.Now().Add(2 * time.Second); c.count() < enough && time.Now().Before(until); {
		time.Sleep(time.Millisecond)
	}
	for i, m := range members {
		switch {
		case way == 0:
			c.disks[m.id].CutAfter(0)
		case way == 1:
			c.disks[m.id].CutAfter(c.random.IntN(changes + 1))
		case i == 0:
			c.disks[m.id].CutAfter(changes)
		}
	}
	time.Sleep(time.Duration(100+c.random.IntN(300)) * time.Millisecond)
	for _, m := range members {
		c.disks[m.id].CutAfter(0)
	}
}

// count returns the number of acknowledged writes.
func (c *crash3) count() int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.writes
}

// killed closes the members, whose disks have failed and which cannot reach each other.
func (c *crash3) killed(members []*member) {
	for _, m := range members {
		c.net.set(m.id, true)
	}
	for _, m := range members {
		ctx, cancel := context.WithCancel(context.Background())
		cancel()
		_ = m.Close(ctx) // fails without a disk
		m.server.Stop()
		<-m.served
	}
	c.cluster.mu.Lock()
	for _, m := range members {
		delete(c.members, m.id)
	}
	c.cluster.mu.Unlock()
	for _, m := range members {
		c.net.set(m.id, false)
	}
}
