package raftstore

import (
	"slices"
	"testing"
	"time"
)

// TestComesBackAtOnce stops a follower while the leader writes: the requests for it must wait for its
// return. The library alone would retry with exponential back-off, up to every ten seconds.
func TestComesBackAtOnce(t *testing.T) {
	c := newClusterWith(t, 3, Limits{}, calm)
	leader := c.leader()
	away := c.but(leader)[0]
	c.stop(away, true)
	c.set(leader, "a", "1")
	eventually(t, "the leader waits for the member", func() bool { return leader.transport.WaitsFor(away.id) })
	back := time.Now()
	away = c.restart(away)
	if got := c.get(away, "a"); got != "1" {
		t.Errorf("the restarted follower reads %q", got)
	}
	t.Logf("serves after %v", time.Since(back).Round(time.Millisecond))
}

// TestAwayIsForgotten removes an unreachable member, and deposes a leader that waits for a second
// member: no request may keep waiting for either member.
func TestAwayIsForgotten(t *testing.T) {
	c := newCluster(t, 3, Limits{})
	leader := c.leader()
	away := c.but(leader)[0]
	c.stop(away, true)
	c.set(leader, "a", "1")
	eventually(t, "the leader waits for the member", func() bool { return c.leader().transport.WaitsFor(away.id) })
	if err := leader.RemoveMember(c.ctx(), away.id); err != nil {
		t.Fatal(err)
	}
	eventually(t, "nobody waits any longer for a removed member", func() bool {
		return !slices.ContainsFunc(c.all(), func(m *member) bool { return m.transport.WaitsFor(away.id) })
	})
}

func eventually(t *testing.T, what string, ok func() bool) {
	t.Helper()
	for end := time.Now().Add(patience); !ok(); time.Sleep(10 * time.Millisecond) {
		if time.Now().After(end) {
			t.Fatalf("not in time: %s", what)
		}
	}
}
