package raftstore

import (
	"time"

	"github.com/hashicorp/raft"

	"github.com/wherry-project/wherry/internal/raftstore/raftdisk"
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
func (s *Store) waitForVotes(now time.Time) {
	d := electionTimeout(s.cfg.Timeouts.Election, max(s.watch.sync(now), s.watch.voteSync(now)))
	if s.raft.ReloadableConfig().ElectionTimeout == d {
		return
	}
	s.log.Debug("election timeout adapted to the members' disks", "time", d)
	if err := s.detector.reload(func(r *raft.ReloadableConfig) { r.ElectionTimeout = d }); err != nil {
		s.log.Warn("change election timeout failed", "err", err)
	}
}

// VotedAgainst implements raftnet.Replica. Another candidate that has this replica's vote may be about
// to win, so this replica must not support a second candidate. The library would still grant the
// pre-vote, and the two candidates could split the votes. This applies only for one election timeout,
// because the first candidate may have failed.
func (r replica) VotedAgainst(term uint64, candidate string) bool {
	if time.Since(r.disk.Stable.VotedAt()) > r.raft.ReloadableConfig().ElectionTimeout {
		return false
	}
	voted, err := r.disk.Stable.GetUint64([]byte(raftdisk.KeyVoteTerm))
	if err != nil || voted != term {
		return false
	}
	whom, err := r.disk.Stable.Get([]byte(raftdisk.KeyVoteFor))
	return err == nil && string(whom) != candidate
}
