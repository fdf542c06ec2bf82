package replication

import (
	"slices"

	"github.com/wherry-project/wherry/internal/volumes/drbd"
	"github.com/wherry-project/wherry/internal/volumestate/replicas"
)

// faults is a set of events of which any one counts as a fault.
type faults []*event

func anyOf(sets ...faults) faults { return slices.Concat(sets...) }

// onNode is a fault of a node that is alive.
func onNode(what string, happen func(t *transition, i int) bool) faults {
	return faults{{happen: func(t *transition, i int) bool {
		return t.nodes[i].life == alive && t.say("FAULT: ", names[i], what) && happen(t, i)
	}}}
}

func global(what string, happen func(t *transition) bool) faults {
	return faults{{global: true, happen: func(t *transition, _ int) bool { return t.say("FAULT: ", what) && happen(t) }}}
}

// Faults that pass. A cut link and a control plane that is down need no state: every event may be put off.
var (
	powerLoss = onNode(" loses power, and reboots", func(t *transition, i int) bool {
		t.cutPower(i)
		t.nodes[i].away = true
		return true
	})
	diskError = onNode("'s disk fails for a moment", func(t *transition, i int) bool {
		broken := t.kernel.Machines[i].DiskBroken
		t.kernel.FailDisk(i)
		t.kernel.Machines[i].DiskBroken = broken
		return true
	})
	lostLink = global("the link breaks", func(t *transition) bool {
		t.kernel.BreakLinks()
		return true
	})
	isolation = onNode(" loses the control plane", func(t *transition, i int) bool {
		t.nodes[i].away = true
		return true
	})
	killed = anyOf(
		onNode("'s noded is killed", func(t *transition, i int) bool {
			t.kill(i)
			return true
		}),
		onNode("'s noded is killed at the end of its action", func(t *transition, i int) bool {
			op := t.nodes[i].action.Op
			if op == "" || op == Call {
				return false
			}
			t.runCommand(i, op)
			t.kill(i)
			return true
		}),
		onNode("'s noded is killed in the middle of Attach", func(t *transition, i int) bool {
			attaching := t.nodes[i].action.Op == Attach
			t.kernel.InterruptAttach(i)
			t.kill(i)
			return attaching
		}))
	lateCall = onNode(" gives up waiting for its call", func(t *transition, i int) bool {
		calling := t.nodes[i].action.Op == Call
		t.abandon(i)
		return calling
	})
	lateRecord = onNode(" is sent an old record", func(t *transition, i int) bool {
		return t.previous.Epoch != 0 && t.deliverRecord(i, t.previous, " receives the old record")
	})
	shutdown = onNode(" begins to shut down", func(t *transition, i int) bool {
		t.nodes[i].stopping = true
		return true
	})
	drain = global("the primary's node is drained", func(t *transition) bool {
		t.drained = t.record.Primary
		return true
	})
	foreignHistory = onNode("'s copy gets a history that DRBD refuses", func(t *transition, i int) bool {
		t.kernel.Machines[i].Foreign = true
		return names[i] == t.record.Secondary && t.record.Unverified == 0 && !t.record.InSync && t.state(i).Link == drbd.StandAlone &&
			t.nodes[i].Session.Joined == ""
	})
	restore = anyOf(
		global("the control plane is restored from its first state", func(t *transition) bool { return t.restore(t.backup) }),
		global("the control plane is restored without its last change", func(t *transition) bool { return t.restore(t.previous) }))
)

// Faults that last.
var (
	death     = onNode(" dies", (*transition).die)
	diskDeath = anyOf(
		onNode("'s disk dies", func(t *transition, i int) bool {
			t.kernel.FailDisk(i)
			return true
		}),
		onNode("'s disk dies, and noded with it", func(t *transition, i int) bool {
			t.kernel.FailDisk(i)
			t.abandon(i)
			t.nodes[i] = node{Worker: Worker{Node: names[i], Record: t.nodes[i].Record}, life: kernelOnly}
			return true
		}))
	cutLink = global("the link is cut for good", func(t *transition) bool {
		t.kernel.BreakLinks()
		t.kernel.Cut = true
		return true
	})
)

// meddling is not among the faults that the protocol survives in every combination: root can do anything to a volume.
var meddling = onNode(" runs drbdsetup disconnect without --force", func(t *transition, i int) bool {
	t.kernel.DisconnectGracefully(i)
	return names[i] == t.record.Secondary
})

// person accepts the loss of writes where the volume waits for a person, and vouches that no other machine runs the volume.
var person = onNode(" is promoted by a person", func(t *transition, i int) bool { return t.needsPerson() && t.force(i) })

// impatience is a person who does not wait for the nodes after a restore, although they will return.
var impatience = onNode(" is promoted by an impatient person", func(t *transition, i int) bool {
	return t.record.Unverified != 0 && t.force(i)
})

// takeover follows the death of the secondary, beside which the only voter has run.
var takeover = onNode(" dies, and a person takes over beside the primary", func(t *transition, i int) bool {
	if names[i] != t.record.Secondary || !t.record.PrimaryHasAllWrites() {
		return false
	}
	t.record = t.record.TakenOver(restoreEpoch)
	return t.die(i)
})

func (t *transition) die(i int) bool {
	t.cutPower(i)
	t.nodes[i] = node{Worker: Worker{Node: names[i]}, life: dead}
	return true
}

func (t *transition) force(i int) bool {
	for j, n := range t.nodes {
		if j != i && (t.state(j).Promoted || n.Memory.Permit == MayPromote || n.action.Op == Promote) {
			return false
		}
	}
	if !t.commit(replicas.Change{Kind: replicas.Force, Epoch: t.record.Epoch, Target: names[i]}, "the person's ") {
		return false
	}
	if t.denied != acceptedLoss {
		t.declareComplete(i)
	}
	return true
}

var (
	// plainFaults need no older record.
	plainFaults = anyOf(powerLoss, diskError, lostLink, isolation, killed, lateCall, shutdown, drain, foreignHistory,
		death, diskDeath, cutLink, person)
	rewindingFaults = anyOf(restore, lateRecord)
	allFaults       = anyOf(plainFaults, rewindingFaults)
)

// replacement is the part of an isolation that the tests of a restore need.
var replacement = global("the secondary is replaced", func(t *transition) bool {
	return t.commit(replicas.Change{Kind: replicas.Replace, Epoch: t.record.Epoch, Target: t.observation().Spare}, "the controller's ")
})

// drop is the first step of the conversion to a local volume. The controller then adds a secondary again, as after a conversion
// that was given up.
var drop = global("the secondary is dropped", func(t *transition) bool {
	return t.commit(replicas.Change{Kind: replicas.Drop, Epoch: t.record.Epoch}, "the controller's ")
})

// atRest allows faults only after the volume has recovered from the earlier faults, which shortens a search.
func atRest(f faults) faults {
	var limited faults
	for _, e := range f {
		happen := func(t *transition, i int) bool { return t.unfinished() == "" && e.happen(t, i) }
		limited = append(limited, &event{global: e.global, happen: happen, limits: e})
	}
	return limited
}

// abandon ends the node's action. A call stays on its way.
func (t *transition) abandon(i int) {
	n := &t.nodes[i]
	if n.action.Op == Call {
		t.late = n.Request(n.action.Change)
	}
	n.action = Action{}
}

func (t *transition) kill(i int) {
	t.abandon(i)
	t.nodes[i].Worker = t.restart(t.nodes[i].Worker)
}

func (t *transition) cutPower(i int) {
	t.abandon(i)
	t.kernel.Reboot(i)
	n := &t.nodes[i]
	n.Worker = t.reboot(n.Worker)
	n.stopping = false
	n.rebooted = n.wroteDiskless
}

func (t *transition) restore(r replicas.Record) bool {
	if r.Epoch == 0 {
		return false
	}
	t.record = t.restored(r, restoreEpoch)
	t.previous = replicas.Record{}
	return true
}
