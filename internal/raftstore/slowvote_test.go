package raftstore

import (
	"errors"
	"flag"
	"testing"
	"time"

	"github.com/wherry-project/wherry/internal/raftstore/raftdisk"
	"github.com/wherry-project/wherry/internal/testkit"
	"github.com/wherry-project/wherry/internal/testkit/faketime"
)

// long enables the tests with the slowest supported disks.
var long = flag.Bool("long", false, "tests with very slow disks too; they take minutes")

// TestSlowElection stops the leader while the disks of the others are slow, so that a vote takes
// longer than the configured election timeout: they must still elect a leader and accept writes.
func TestSlowElection(t *testing.T) {
	delays := []time.Duration{300 * time.Millisecond}
	if *long {
		delays = append(delays, 2*time.Second)
	}
	for _, delay := range delays {
		t.Run(delay.String(), func(t *testing.T) {
			c, disks := faultyCluster(t, 3, Timeouts{Request: 2 * time.Minute})
			leader := c.leader()
			c.set(leader, "a", "1")
			before, _ := leader.Leadership()
			rest := c.but(leader)
			for _, m := range rest {
				disks[m.id].SetDelay(delay)
			}
			c.net.set(leader.id, true)
			cut := time.Now()
			testkit.Eventually(t, patience+60*delay, func() error {
				for _, m := range rest {
					if now, _ := m.Leadership(); now.Ready {
						t.Logf("%s leads after %v in term %d, before it was %d", m.id, time.Since(cut).Round(10*time.Millisecond), now.Term,
							before.Term)
						return nil
					}
				}
				return errors.New("there is no leader")
			})
			for _, d := range disks {
				d.SetDelay(0)
			}
			c.set(rest[0], "a", "2")
			c.net.set(leader.id, false)
			same(t, c)
		})
	}
}

// TestElectionTimeout checks how the election timeout follows the speed of the disks.
func TestElectionTimeout(t *testing.T) {
	const configured = 450 * time.Millisecond
	for sync, want := range map[time.Duration]time.Duration{
		0: configured, 70 * time.Millisecond: configured, 80 * time.Millisecond: 2 * configured,
		300 * time.Millisecond: 4 * configured, 2 * time.Second: 32 * configured, time.Hour: 512 * configured,
	} {
		if got := electionTimeout(configured, sync); got != want {
			t.Errorf("where a sync takes %s: %s, want %s", sync, got, want)
		}
	}
	faketime.Test(t, func(t *testing.T) {
		var w diskWatch
		do := func(d time.Duration) {
			done := w.begin(true)
			time.Sleep(d)
			done()
		}
		expect := func(what string, want time.Duration) {
			t.Helper()
			if got := w.sync(time.Now()); got != want {
				t.Errorf("%s: a sync takes %s, want %s", what, got, want)
			}
		}
		for range 3 {
			do(time.Millisecond)
		}
		do(2 * time.Second)
		expect("a single slow one", time.Millisecond)
		do(3 * time.Second)
		expect("two slow ones", 2*time.Second)
		done := w.begin(true)
		time.Sleep(10 * time.Second)
		expect("one that is on its way", 10*time.Second)
		done()
		do(time.Millisecond)
		expect("one quick one", 3*time.Second)
		do(time.Millisecond)
		expect("two quick ones", time.Millisecond)
		do(2 * time.Second)
		do(2 * time.Second)
		time.Sleep(healthyAfter)
		expect("an election later", 2*time.Second)
		time.Sleep(healthyAfter)
		expect("long ago", 0)
	})
}

// TestVoteIsGiven checks that a member that has just voted denies pre-votes to other candidates of
// the same term, but only for a while.
func TestVoteIsGiven(t *testing.T) {
	c := newClusterWith(t, 1, Limits{}, Timeouts{Heartbeat: patience, Election: patience, Lease: patience - time.Second})
	m := c.leader()
	if err := errors.Join(m.disk.Stable.SetUint64([]byte(raftdisk.KeyVoteTerm), 100),
		m.disk.Stable.Set([]byte(raftdisk.KeyVoteFor), []byte("a"))); err != nil {
		t.Fatal(err)
	}
	voted := replica{m.Store}.VotedAgainst
	if !voted(100, "b") || voted(100, "a") || voted(101, "b") {
		t.Errorf("of term 100: another %v, the same one %v; of the next term: %v", voted(100, "b"), voted(100, "a"), voted(101, "b"))
	}
	m.disk.Stable = votedLongAgo{m.disk.Stable}
	if voted(100, "b") {
		t.Error("the vote for another candidate never expires")
	}
}

// votedLongAgo is a stable store whose last vote is long ago.
type votedLongAgo struct{ raftdisk.Stable }

func (votedLongAgo) VotedAt() time.Time { return time.Now().Add(-patience) }
