package raftnet

// Fitness is what a member says about itself as a leader, with every answer to an append request.
type Fitness struct {
	// LeadsLast means that the member wants to lead only if no other member can.
	LeadsLast bool
	DiskFull  bool
}

// Follower is what a leader knows about another member.
type Follower struct {
	Fitness
	// Acked is the last entry that the member has confirmed to this leader, or 0.
	Acked uint64
	// Away means that the member's last heartbeat went unanswered.
	Away bool
}

// Follower describes a member. The result is meaningful only on the leader.
func (t *Transport) Follower(id string) Follower {
	acked := t.acks.last(id) // first: a member's fitness is recorded before its acknowledgement
	h := t.health.of(id)
	return Follower{Fitness: h.fitness, Acked: acked, Away: h.away != nil}
}
