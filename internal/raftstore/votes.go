package raftstore

import (
	"time"

	"github.com/hashicorp/raft"
)

const (
	// electionSyncs is how many syncs a candidate waits for votes. An election takes four, one
	// after another: the candidate and then each voter store the term and the vote.
	electionSyncs = 6
	// maxElection limits the election timeout.
	maxElection = 2 * time.Minute
)

// electionTimeout returns how long a candidate should wait for votes if a sync takes the given
// time.
func electionTimeout(configured, sync time.Duration) time.Duration {
	d := configured
	for d < electionSyncs*sync && d < maxElection {
		d *= 2
	}
	return d
}

// waitForVotes adapts the election timeout to the slowest disk: this replica's disk, or the disk of
// a member that was asked for a vote. With a shorter timeout, no election would ever succeed.
func (m *diskMonitor) waitForVotes(now time.Time) {
	d := electionTimeout(m.timeouts.Election, max(m.watch.sync(now), m.watch.voteSync(now)))
	if m.lib.raft().ReloadableConfig().ElectionTimeout == d {
		return
	}
	m.log.Debug("election timeout adapted to the members' disks", "time", d)
	if err := m.lib.reload(func(r *raft.ReloadableConfig) { r.ElectionTimeout = d }); err != nil {
		m.log.Warn("change election timeout failed", "err", err)
	}
}
