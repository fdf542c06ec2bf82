package replication

import (
	"github.com/wherry-project/wherry/internal/volumes/drbd"
	"github.com/wherry-project/wherry/internal/volumestate/replicas"
)

// Observation is what the worker sees after it has read its record.
type Observation struct {
	drbd.State
	// Mounted means that the device's file system is mounted anywhere.
	Mounted bool
	// Stopping means that the machine shuts down.
	Stopping bool
}

// Action is the worker's next step. The zero value means to wait for a new record or a change of the device.
type Action struct {
	Op Op
	// Change is set for Call.
	Change replicas.Kind
}

// Op is an operation.
type Op string

// The operations that are methods of [drbd.Device].
const (
	// Attach first creates the metadata of a new secondary.
	Attach Op = "Attach"
	Detach Op = "Detach"
	// Format detaches the device, gives it the metadata of an empty replica, and attaches it.
	Format Op = "Format"
	// Connect uses the record's secret. The secondary sets Discard.
	Connect    Op = "Connect"
	Disconnect Op = "Disconnect"
	Promote    Op = "Promote"
	Demote     Op = "Demote"
	Resume     Op = "Resume"
	Flush      Op = "Flush"
)

// The other operations.
const (
	// Call sends [Worker.Request] to the control plane.
	Call Op = "Call"
	// Admit wakes the pods that wait for the volume.
	Admit Op = "Admit"
	// Evict sends SIGKILL to every process that uses the volume. It does not wait for their end, which needs Resume.
	Evict Op = "Evict"
	// Unmount thaws and unmounts the file system. The device may be suspended again meanwhile, so the worker must not wait
	// for the result.
	Unmount Op = "Unmount"
)

func call(kind replicas.Kind) Action { return Action{Op: Call, Change: kind} }

// Next returns the worker's next action.
func (w Worker) Next(o Observation) Action {
	r := w.Record
	mustDisconnect := o.Stopping || o.Disk == drbd.Diskless
	switch {
	case o.Promoted && w.mustStepDown(o):
		return w.stepDown(o)
	case mustDisconnect && o.Link != drbd.StandAlone:
		return Action{Op: Disconnect} // suspends a primary that has no disk
	case o.Stopping:
		return Action{}
	case w.Memory.Verify != 0:
		return call(replicas.Verify)
	case w.Node == r.Primary && o.Promoted && o.Disk != drbd.Diskless:
		return w.serve(o)
	case w.Node == r.Primary:
		return w.start(o)
	case w.Node == r.Secondary:
		return w.follow(o)
	case o.Attached():
		return Action{Op: Detach}
	}
	return Action{}
}

// mustStepDown reports whether a promoted device must stop taking writes.
func (w Worker) mustStepDown(o Observation) bool {
	deposed := w.Node != w.Record.Primary || w.Record.Failed // further writes would be lost to the other node's history
	begun := w.Session.Access == Barred                      // a step-down is finished even if its reason has gone
	return deposed || o.Stopping || begun
}

// stepDown demotes the device. The waiting writes succeed with Resume, so no process may be left to learn of them.
func (w Worker) stepDown(o Observation) Action {
	switch {
	case o.Link != drbd.StandAlone:
		return Action{Op: Disconnect}
	case w.Memory.Permit != Evicted:
		return Action{Op: Evict}
	case o.Suspended:
		return Action{Op: Resume}
	case o.Mounted:
		return Action{Op: Unmount}
	}
	return Action{Op: Demote}
}

// start is for a primary that is not promoted, or whose disk has failed.
func (w Worker) start(o Observation) Action {
	mayHaveWritten := o.Promoted || w.Session.Access != Closed
	switch {
	case !o.Attached():
		return Action{Op: Attach}
	case o.Link != drbd.StandAlone:
		return Action{Op: Disconnect} // a person has made a connected secondary the primary
	case o.Disk == drbd.Diskless && mayHaveWritten && !w.Record.Failed:
		// The secondary may have writes that the disk lacks. Without writes, the cause may be an interrupted Attach.
		return call(replicas.Fail)
	case o.Disk == drbd.Diskless:
		return Action{Op: Detach}
	case w.Record.Failed, o.Disk == drbd.Inconsistent:
		return Action{}
	case w.Memory.Permit == MayPromote:
		return Action{Op: Promote}
	}
	return call(replicas.Start)
}

// serve is for a promoted primary.
func (w Worker) serve(o Observation) Action {
	r := w.Record
	dialed := r.Secret != "" && w.Session.Dialed == r.Secret
	switch {
	case o.Link != drbd.StandAlone && !dialed:
		return Action{Op: Disconnect}
	case o.Suspended && w.Memory.Permit == MayResume:
		return Action{Op: Resume}
	case o.Link == drbd.StandAlone && dialed:
		// The kernel has dropped the peer. If the reason was a newer secret, the record has changed and the call fails.
		return call(replicas.Reject)
	case o.Suspended, o.PeerDisk == drbd.Diskless:
		return call(replicas.Alone)
	case w.Session.Access != Open:
		return Action{Op: Admit}
	case o.Link == drbd.StandAlone && r.Secret != "":
		return Action{Op: Connect}
	case o.Link == drbd.Connected && o.PeerDisk == drbd.UpToDate && !r.InSync:
		return call(replicas.Synced)
	}
	return Action{}
}

// follow is for the secondary.
func (w Worker) follow(o Observation) Action {
	r := w.Record
	joined := r.Secret != "" && w.Session.Joined == r.Secret && o.Disk > drbd.Diskless
	mayStayConnected := joined && !r.Wanted // a takeover begins by disconnecting
	hasAllWrites := joined && o.Disk == drbd.UpToDate
	switch {
	case o.Link != drbd.StandAlone && !mayStayConnected:
		return Action{Op: Disconnect}
	case r.InSync && !hasAllWrites: // the record must stop vouching for this replica
		return call(replicas.Leave)
	case o.Disk == drbd.Diskless:
		return Action{Op: Detach}
	case !joined && r.Rejected && w.Memory.Permit != Formatted:
		return Action{Op: Format}
	case !o.Attached():
		return Action{Op: Attach}
	case !joined:
		return call(replicas.Join)
	case r.Wanted && w.Memory.Permit != Flushed:
		return Action{Op: Flush}
	case r.Wanted:
		return call(replicas.Promote)
	case o.Link == drbd.StandAlone:
		return Action{Op: Connect}
	}
	return Action{}
}
