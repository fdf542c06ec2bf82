package raftstore

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/raftstore/raftnet"
	"github.com/wherry-project/wherry/internal/testkit"
)

func TestSuccessor(t *testing.T) {
	last := raftnet.Fitness{LeadsLast: true}
	full := raftnet.Fitness{DiskFull: true}
	for _, tt := range []struct {
		name      string
		followers []raftnet.Follower
		want      string // an index, or nothing
	}{
		{"the longest log", []raftnet.Follower{{Acked: 5}, {Acked: 7}, {Acked: 6}}, "1"},
		{"a shorter log before lead: last", []raftnet.Follower{{Acked: 7, Fitness: last}, {Acked: 5}}, "1"},
		{"lead: last before a full disk", []raftnet.Follower{{Acked: 7, Fitness: full}, {Acked: 5, Fitness: last}}, "1"},
		{"lead: last before a member that is away", []raftnet.Follower{{Acked: 5, Fitness: last}, {Acked: 7, Away: true}}, "0"},
		{"no member that has never answered", []raftnet.Follower{{}, {Acked: 7, Away: true}}, ""},
	} {
		var all []candidate
		for i, f := range tt.followers {
			all = append(all, candidate{Member{ID: fmt.Sprint(i)}, f})
		}
		if got, ok := successor(all); got.ID != tt.want || ok != (tt.want != "") {
			t.Errorf("%s: got %q, %v; want %q", tt.name, got.ID, ok, tt.want)
		}
	}
}

// newClusterLeadingLast creates a cluster in which the named members have LeadLast.
func newClusterLeadingLast(t *testing.T, size int, timeouts Timeouts, last ...string) *cluster {
	t.Helper()
	c := newClusterWith(t, 1, Limits{}, timeouts)
	m1 := c.leader()
	c.stop(m1, true)
	c.last = last
	m1 = c.restart(m1)
	for i := 2; i <= size; i++ {
		m := c.start(fmt.Sprint("m", i), "")
		c.whileLed("add "+m.id, func() error { return m1.AddMember(c.ctx(), m.id, m.cfg.Address) })
	}
	return c
}

// awaitLeader waits until a member leads, and is no interim leader. It returns the term.
func (c *cluster) awaitLeader(m *member) (term uint64) {
	c.t.Helper()
	testkit.Eventually(c.t, 5*patience, func() error {
		now, _ := m.Leadership()
		if !now.Ready || now.Interim {
			return fmt.Errorf("%s sees %+v", m.id, now)
		}
		term = now.Term
		return nil
	})
	return term
}

// awaitFollowers waits until all other voters have answered the leader.
func (c *cluster) awaitFollowers(leader *member) {
	c.t.Helper()
	testkit.Eventually(c.t, 5*patience, func() error {
		for _, other := range leader.succession.candidates() {
			if !other.answers() {
				return fmt.Errorf("%s has not answered", other.ID)
			}
		}
		return nil
	})
}

// keepsTerm checks that a leader with LeadLast gives nothing away in several rounds of its search.
func (c *cluster) keepsTerm(m *member, term uint64) {
	c.t.Helper()
	time.Sleep(5 * successorPoll)
	if now, _ := m.Leadership(); !now.Ready || now.Term != term {
		c.t.Errorf("%s led in term %d, and now sees %+v", m.id, term, now)
	}
}

// patient is calm for tests that transfer leadership, which must succeed within the election timeout.
var patient = Timeouts{Heartbeat: 5 * patience, Election: 5 * patience, Lease: 4 * patience, Request: 10 * patience}

func TestTransfersAvoidLeadLast(t *testing.T) {
	c := newClusterLeadingLast(t, 3, patient, "m2") // the library would choose the first of equal logs
	m1, m2, m3 := c.all()[0], c.all()[1], c.all()[2]
	c.awaitFollowers(m1)
	if err := m1.TransferLeadership(c.ctx(), "m2"); !errors.Is(err, apierr.ErrFailedPrecondition) ||
		!strings.Contains(err.Error(), "lead: last") {
		t.Errorf("transfer to m2: %v", err)
	}
	before := c.awaitLeader(m1)
	if err := m2.TransferLeadership(c.ctx(), ""); err != nil {
		t.Fatal(err)
	}
	c.awaitLeader(m3)
	c.awaitFollowers(m3)
	c.stop(m3, false)
	if after := c.awaitLeader(m1); after != before+2 {
		t.Errorf("two transfers led from term %d to term %d: m2 has led in between", before, after)
	}
}

// TestLeadLastWinsAndHandsOver lets only the member with LeadLast have the newest entry.
func TestLeadLastWinsAndHandsOver(t *testing.T) {
	c := newClusterLeadingLast(t, 3, quick, "m3")
	m1, m2 := c.all()[0], c.all()[1]
	c.set(m2, "a", "everywhere") // so m2 knows that m3 votes
	c.stop(m2, true)
	c.set(m1, "a", "not on m2")
	c.stop(m1, true)
	m2 = c.restart(m2)
	c.awaitLeader(m2)
	if got := c.get(m2, "a"); got != "not on m2" {
		t.Errorf("the value is %q", got)
	}
}

func TestLeadLastKeepsLeadingUntilAnotherCan(t *testing.T) {
	c := newClusterLeadingLast(t, 2, patient, "m1", "m2")
	m1 := c.all()[0]
	m3 := c.start("m3", "")
	if err := m1.AddNonvoter(c.ctx(), "m3", m3.cfg.Address); err != nil {
		t.Fatal(err)
	}
	c.set(m3, "a", "1")
	c.keepsTerm(m1, c.awaitLeader(m1))
	if err := m1.AddMember(c.ctx(), "m3", m3.cfg.Address); err != nil {
		t.Fatal(err)
	}
	c.awaitLeader(m3)
}

// TestLeadLastDoesNotHandBack removes the leader, whose only successor has LeadLast.
func TestLeadLastDoesNotHandBack(t *testing.T) {
	c := newClusterLeadingLast(t, 2, patient, "m2")
	m1, m2 := c.all()[0], c.all()[1]
	if err := m1.TransferLeadership(c.ctx(), ""); err != nil {
		t.Fatal(err)
	}
	c.keepsTerm(m2, c.awaitLeader(m2))
}

func TestNonvoter(t *testing.T) {
	c := newClusterWith(t, 2, Limits{}, patient)
	m1, m2 := c.all()[0], c.all()[1]
	if err := m2.DemoteMember(c.ctx(), "m2"); err != nil {
		t.Fatal(err)
	}
	if err := m2.AddNonvoter(c.ctx(), "m2", m2.cfg.Address); err != nil {
		t.Fatal(err)
	}
	if err := m2.DemoteMember(c.ctx(), "m1"); !errors.Is(err, apierr.ErrBadRequest) {
		t.Errorf("demote the only voter: %v", err)
	}
	if err := m1.DemoteMember(c.ctx(), "m9"); !errors.Is(err, apierr.ErrNotFound) {
		t.Errorf("demote an unknown member: %v", err)
	}
	c.stop(m2, true)
	c.set(m1, "a", "without m2")
	if got := c.get(m1, "a"); got != "without m2" {
		t.Errorf("the value is %q", got)
	}
}
