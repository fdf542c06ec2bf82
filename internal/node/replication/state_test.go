package replication

import (
	"math/bits"
	"slices"

	"github.com/wherry-project/wherry/internal/volumes/drbd"
	"github.com/wherry-project/wherry/internal/volumes/drbd/drbdtest"
	"github.com/wherry-project/wherry/internal/volumestate/replicas"
)

var names = [3]string{"A", "B", "C"}

// systemState is one state of the search: the control plane, three nodes and their kernels.
type systemState struct {
	record replicas.Record
	// A restore can return to the first record or to the previous record. Both are zero unless a later fault needs them.
	backup, previous replicas.Record
	// late is a call that its node has given up, and that may still arrive.
	late   replicas.Change
	kernel drbdtest.Cluster
	nodes  [3]node
	// drained is the node that the volume is to leave.
	drained string
}

type node struct {
	Worker
	// action has begun, on an observation that may be stale by the time it is carried out.
	action   Action
	away     bool // the node and the control plane do not reach each other
	stopping bool
	life     life
	// Only the checks read these: the node has acknowledged writes without its disk, and has rebooted since.
	wroteDiskless, rebooted bool
}

type life uint8

const (
	alive      life = iota
	kernelOnly      // noded has ended for good
	dead
)

func index(name string) int { return slices.Index(names[:], name) }

func (w *systemState) state(i int) drbd.State { return w.kernel.Machines[i].State() }

func (w *systemState) reachable(i int) bool {
	return i >= 0 && w.nodes[i].life == alive && !w.nodes[i].away
}

// usable reports whether a node can have a replica once the passing faults have ended.
func (w *systemState) usable(i int) bool {
	return i >= 0 && w.nodes[i].life == alive && !w.kernel.Machines[i].DiskBroken
}

func (w *systemState) observation() replicas.Observation {
	p, s := index(w.record.Primary), index(w.record.Secondary)
	f := replicas.Observation{
		PrimaryLost:    !w.reachable(p),
		PrimaryDemoted: !w.state(p).Promoted,
		Move:           w.drained == w.record.Primary,
		SecondaryReady: w.reachable(s) && !w.nodes[s].stopping,
		SecondaryGone:  !w.reachable(s) || !w.usable(s),
	}
	for i, name := range slices.Backward(names[:]) {
		if i != p && i != s && w.reachable(i) && w.usable(i) {
			f.Spare = name
		}
	}
	return f
}

// exception is a case in which the protocol does not keep its promises.
type exception int

const (
	// The primary's disk fails, and its machine stops before the control plane knows of the failure. The machine returns with
	// a disk that works, while no secondary can take over.
	unreportedFailure exception = iota + 1
	// The disk of the only usable replica fails, and DRBD continues with the stale replica (trap 9).
	onlyReplicaFails
	// After two faults, the volume may wait for a person: see needsPerson.
	waitsForPerson
	// The person accepts the loss of writes.
	acceptedLoss
)

// declareComplete is how the checks accept a loss that the protocol does not prevent: the history continues from replica i.
func (w *systemState) declareComplete(i int) {
	for j := range w.kernel.Machines {
		w.kernel.Machines[j].Complete = i == j
		w.kernel.Machines[j].Durable = i == j
	}
}

// normalize renames the epochs and secrets, so that the states are finite. Only the order of epochs and the equality of secrets
// have a meaning.
func (w *systemState) normalize() {
	epochs := append(make([]*uint64, 0, 24), &w.late.Epoch)
	secrets := append(make([]*string, 0, 24), &w.late.Secret)
	for _, r := range [...]*replicas.Record{
		&w.record, &w.backup, &w.previous, &w.late.Stored, &w.nodes[0].Record, &w.nodes[1].Record, &w.nodes[2].Record,
	} {
		epochs = append(epochs, &r.Epoch, &r.Unverified)
		secrets = append(secrets, &r.Secret)
	}
	for i := range w.nodes {
		n := &w.nodes[i]
		epochs = append(epochs, &n.Memory.Verify)
		secrets = append(secrets, &n.Session.Joined, &n.Session.Dialed, &w.kernel.Machines[i].Secret)
	}
	used := uint64(1) // a set of epochs
	for _, e := range epochs {
		used |= 1 << *e
	}
	for _, e := range epochs {
		*e = uint64(bits.OnesCount64(used & (1<<*e - 1)))
	}
	var renamed [256]uint8
	next := uint8(0)
	for _, s := range secrets {
		if *s == "" {
			continue
		}
		old := (*s)[0]
		if renamed[old] == 0 {
			next++
			renamed[old] = next
		}
		*s = " abcdefghijklmnopqrstuvwxy"[renamed[old]:][:1]
	}
}

// Values that no normalized state has.
const (
	newSecret    = "z"
	restoreEpoch = 50
)

// needsPerson reports whether the state is in one of the cases in which the volume waits for a person.
func (w *systemState) needsPerson() bool {
	r := w.record
	p, s := index(r.Primary), index(r.Secondary)
	for i, name := range names {
		if r.Awaits(name) && w.nodes[i].life != alive {
			return true
		}
	}
	// Only Force makes an Inconsistent replica the primary: see checkReplicas.
	primaryGone := !w.usable(p) || r.Failed || w.state(p).Disk == drbd.Inconsistent
	return r.Unverified == 0 && primaryGone && !(r.InSync && w.usable(s))
}

// unfinished returns what a state that has come to rest has left undone, or "".
func (w *systemState) unfinished() string {
	r := w.record
	p, s := index(r.Primary), index(r.Secondary)
	mirrored := w.usable(s) && !w.kernel.Cut
	for i := range names {
		if w.nodes[i].life == alive && i != p && (w.state(i).Promoted || i != s && w.state(i).Attached()) {
			return "a node has not given up its former role"
		}
	}
	switch state := w.state(p); {
	case r.Unverified != 0:
		return "the record stays unverified"
	case !w.kernel.Machines[p].Writer || state.Suspended || state.Disk != drbd.UpToDate:
		return "the volume does not recover"
	case !w.usable(s) && w.observation().Spare != "":
		return "the secondary is not replaced"
	case mirrored && (!r.InSync || state.Link != drbd.Connected || !w.kernel.Machines[s].Complete):
		return "the second copy does not recover"
	case !mirrored && r.InSync:
		return "the record claims a second copy"
	case mirrored && w.drained != "":
		return "the volume does not move"
	}
	return ""
}

// checkWrites lets every pod write, and returns the invariant that the writes since the last call have broken, or "".
//
// A write can only make a replica incomplete. So the search loses nothing if pods write in every state.
func (w *systemState) checkWrites(denied exception) string {
	writers := 0
	for i := range w.nodes {
		w.kernel.Write(i)
		if w.kernel.Machines[i].Acknowledged.Any {
			writers++
		}
	}
	if writers > 1 {
		return "two nodes acknowledge writes"
	}
	for i := range w.nodes {
		n, m := &w.nodes[i], &w.kernel.Machines[i]
		ack := m.Acknowledged
		m.Acknowledged = drbdtest.Acknowledgement{}
		if ack.Diskless && n.action.Change == replicas.Fail {
			return "the primary writes without its disk although noded has reacted"
		}
		excepted := denied != onlyReplicaFails && ack.Diskless && !n.Record.InSync
		if ack.Stale && !excepted {
			return "an acknowledged write is lost: " + names[i] + " continues without it"
		}
		n.wroteDiskless = ack.Diskless || n.wroteDiskless && !m.Complete
		n.rebooted = n.rebooted && n.wroteDiskless
	}
	return ""
}

// checkReplicas returns the promise of the record that the replicas break, or "".
func (w *systemState) checkReplicas() string {
	r := w.record
	p, s := index(r.Primary), index(r.Secondary)
	switch {
	case r.Unverified != 0:
		return ""
	case w.state(p).Link == drbd.Resyncing && w.state(p).Disk != drbd.UpToDate:
		return "a resync overwrites the primary"
	case w.state(p).Link == drbd.Resyncing && r.InSync:
		return "a resync overwrites a secondary that is in sync"
	case r.InSync && s >= 0 && w.nodes[s].Session.Joined == r.Secret && w.state(s).Disk == drbd.UpToDate && !w.kernel.Machines[s].Complete:
		return "the secondary could be promoted without an acknowledged write"
	}
	return ""
}
