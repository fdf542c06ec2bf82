package raftstore

import "testing"

// TestPing checks that Ping returns on a leader and a follower, also without a majority:
// the watchdog must not restart a member that waits for the others.
func TestPing(t *testing.T) {
	c := newCluster(t, 2, Limits{})
	ping := func(m *member) {
		t.Helper()
		ctx := c.ctx()
		m.Ping(ctx)
		if ctx.Err() != nil {
			t.Errorf("%s: Ping is blocked", m.id)
		}
	}
	leader := c.leader()
	follower := c.but(leader)[0]
	ping(leader)
	ping(follower)
	c.net.set(leader.id, true)
	ping(leader)
	ping(follower)
}
