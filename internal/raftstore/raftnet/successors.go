package raftnet

import wherryv1 "github.com/wherry-project/wherry/gen/wherry/v1"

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
	var f Follower
	t.ackMu.Lock()
	f.Acked = t.acked[id] // first: a member's fitness is recorded before its acknowledgement
	t.ackMu.Unlock()
	t.healthMu.Lock()
	defer t.healthMu.Unlock()
	if p := t.health[id]; p != nil {
		f.Fitness = p.fitness
		f.Away = p.away != nil
	}
	return f
}

// recordFitness records the Fitness in a member's answer.
func (t *Transport) recordFitness(id string, m *wherryv1.AppendResponse) {
	t.healthMu.Lock()
	defer t.healthMu.Unlock()
	t.healthLocked(id).fitness = Fitness{LeadsLast: m.GetLeadsLast(), DiskFull: m.GetDiskFull()}
}
