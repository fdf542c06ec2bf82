package replicaworker

import (
	"cmp"
	"context"
	"errors"

	"github.com/wherry-project/wherry/internal/node/replication"
	"github.com/wherry-project/wherry/internal/volumes/drbd"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
	"github.com/wherry-project/wherry/internal/volumestate/replicas"
)

// goal is what a worker is working towards. For the protocol, hold is a noded that does not run, and each later goal begins like
// a shutdown and continues like a reboot.
type goal int

const (
	// serve follows the protocol.
	serve goal = iota
	// hold leaves the device as it is, because the worker lacks a record on which it may act.
	hold
	// idle keeps the device detached.
	idle
	// adopt replaces the stored record by the record of a new replication.
	adopt
	// makePlain converts the replica to a local volume.
	makePlain
	// leave ends the worker.
	leave
)

// goal chooses the worker's goal. unstored is why the record of the assignment could not be stored, or nil.
func (w *worker) goal(in input, o replication.Observation, unstored error) goal {
	node := w.set.cfg.Node
	r := in.replication
	atHome := in.volume != nil && claims.Home(in.volume) == node
	deposed := r.Primary != node || r.Failed
	switch {
	case in.stopping, in.paused:
		return idle
	case !in.replicated && !in.synced:
		return hold
	case !in.replicated && atHome && o.Attached():
		return hold // the control plane has forgotten the record, see Recall
	case !in.replicated:
		return leave
	case claims.Abandoned(in.volume) && in.synced:
		return idle
	case claims.Abandoned(in.volume):
		return hold
	case unstored != nil && w.protocol.current(in) && deposed && o.Promoted:
		// The disk that has failed also has the record. The node must stop writing, although it cannot store why.
		return idle
	case unstored != nil:
		return hold
	case w.mustMakePlain(in):
		return makePlain
	case r.ID == w.protocol.stored.ID || r.Unverified != 0:
		return serve
	case !in.synced:
		return hold
	case r.Has(node):
		return adopt
	}
	return idle
}

// serve takes the protocol's next step.
func (w *worker) serve(ctx context.Context, in input, o replication.Observation) error {
	a, err := w.next(o)
	if err != nil {
		return err
	}
	// A pause detaches the device, so it replaces the steps that only bring the device into service. Any other step, such as
	// a step-down, comes first.
	mayPause := a.Op == "" || a.Op == replication.Attach || a.Change == replicas.Start
	needsFiles := a.Op == replication.Attach || a.Op == replication.Format
	switch {
	case in.pause != nil && mayPause && w.protocol.stored.Record.Primary == w.set.cfg.Node:
		return w.commitPause(ctx, in, o)
	case needsFiles && !o.Attached():
		if ready, err := w.replica.prepare(ctx, in, w.lock); !ready {
			return err
		}
	case a.Op == "":
		return cmp.Or(w.maintain(ctx, in), w.explainRest(in, o.State))
	}
	return w.act(ctx, in, a)
}

// next returns the protocol's next action. Only a step-down depends on Mounted, which is costly to find out.
func (w *worker) next(o replication.Observation) (a replication.Action, err error) {
	a = w.protocol.value().Next(o)
	if a.Op != replication.Demote {
		return a, nil
	}
	if o.Mounted, err = w.users.mounted(); err != nil {
		return replication.Action{}, err
	}
	return w.protocol.value().Next(o), nil
}

// explainRest returns errRest, or what a person has to do if the protocol has no next step.
func (w *worker) explainRest(in input, device drbd.State) error {
	r := w.protocol.stored.Record
	const remedy = "`wherry status` shows which copy can continue, and `wherry volume promote` chooses it"
	switch {
	case r.Primary != w.set.cfg.Node || device.Promoted || in.replication.Unverified != 0:
		return errRest
	case r.Failed && r.InSync:
		return errRest // the secondary takes over
	case r.Failed:
		return errors.New("the disk has failed, and the copy may lack writes: " + remedy)
	}
	return errors.New("the copy is incomplete: " + remedy)
}

// mustMakePlain reports whether the control plane asks this node to convert its replica to a local volume.
func (w *worker) mustMakePlain(in input) bool {
	r := in.replication
	asked := in.synced && r.Primary == w.set.cfg.Node && claims.MakePlain(in.volume) != ""
	// An assignment that is older than the stored record may ask for a conversion that has been given up since.
	stale := r.ID == w.protocol.stored.ID && !w.protocol.current(in)
	return asked && !stale
}

// hold takes only the steps that need no record: it finishes a step-down, and suspends a primary that has lost its disk.
func (w *worker) hold(ctx context.Context, in input, o replication.Observation, unstored error) error {
	switch {
	case o.Promoted && w.protocol.session.Access == replication.Barred:
		return w.stop(ctx, in, o)
	case o.Disk == drbd.Diskless && o.Link != drbd.StandAlone:
		return w.act(ctx, in, replication.Action{Op: replication.Disconnect})
	}
	return cmp.Or(unstored, errRest)
}

// stop takes the next step towards a detached device.
func (w *worker) stop(ctx context.Context, in input, o replication.Observation) error {
	o.Stopping = true
	a, err := w.next(o)
	if err != nil {
		return err
	}
	a.Op = cmp.Or(a.Op, replication.Detach)
	return w.act(ctx, in, a)
}

// afterStop does what a goal needs a detached device for.
func (w *worker) afterStop(in input, g goal, unstored error) error {
	// As after a reboot, no session and no permit is left.
	rebooted := replication.Worker{Record: w.protocol.stored.Record, Memory: replication.Memory{Verify: w.protocol.memory.Verify}}
	if err := w.protocol.become(rebooted); err != nil {
		return err
	}
	switch g {
	case adopt:
		return w.replica.adopt(in)
	case makePlain:
		return cmp.Or(w.delays.attempt("make plain", func() error { return w.replica.makePlain(in) }), errRest)
	case leave:
		gone, err := w.set.remove(w)
		if !gone {
			return err
		}
		w.set.cfg.Storage.ReplicaChanged(w.name)
		return errGone
	}
	if in.paused {
		w.publish(func(*status) { in.pause.granted = true })
	}
	return cmp.Or(unstored, errRest)
}
