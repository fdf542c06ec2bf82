package rollback

import (
	"errors"
	"fmt"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/placement"
	"github.com/wherry-project/wherry/internal/api/podstate"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
	"github.com/wherry-project/wherry/internal/volumestate/snapshots"
)

// State is the cluster's state at one revision. store.Snapshot provides it.
type State interface {
	snapshots.Records
	Lookup(api.Key) api.Object
}

// ErrNothingToUndo means that a record has no update, or another update than a request names.
var ErrNothingToUndo = errors.New("the snapshots of that update are gone, or another update has begun")

// CheckUndo returns why a person cannot undo the update r.Undoable with its data now. It is the only place that decides this:
// status calls it before it advises an undo, the API before it accepts the request, and the controller before it stops a pod.
// The error names no command, since nothing has checked that such a command would work.
func (w Workload) CheckUndo(r Record, state State) error {
	u := r.Undoable()
	switch {
	case u == nil:
		return ErrNothingToUndo
	case u.Undoing():
		return nil
	}
	if err := w.CheckRevert(u, Requested, state); err != nil {
		return err
	}
	for _, v := range u.taken() {
		if _, err := w.BeginRevert(v, state); err != nil { // the pods would stop, and wait for a node
			return err
		}
	}
	if err := w.CheckUnused(u, state); err != nil {
		return err
	}
	if u == r.Last {
		return w.checkReopen(r, state.Lookup)
	}
	return nil
}

// taken returns the volumes whose snapshots are complete. The new revision has not got the claims of the other snapshots.
func (u *Update) taken() []Volume {
	return slices.DeleteFunc(u.Snapshots(), func(v Volume) bool { return v.Content == "" })
}

// checkReopen returns an error if the pods have got claims since the end of the last update.
func (w Workload) checkReopen(r Record, lookup Lookup) error {
	if err := w.CheckReplicas(); err != nil {
		return err
	}
	running := w.templateOf(r.Current, lookup)
	if running == nil {
		return errors.New("the running revision was deleted")
	}
	first, _, end := w.Ordinals()
	for ordinal := first; ordinal < end; ordinal++ {
		err := w.CheckCovered(r.Last, running, []int{ordinal})
		switch {
		case err == nil:
		case len(r.Last.Started) > 0 && ordinal > slices.Max(r.Last.Started):
			return fmt.Errorf("%w: scale down with --replicas %d first. The claims of the other pods keep the new "+
				"revision's data, so restore or replace these claims before you scale up again", err, ordinal-first)
		default:
			return err
		}
	}
	return nil
}

// CheckCovered returns an error if the pods with a template and some ordinals can write to a claim that an update lacks.
func (w Workload) CheckCovered(u *Update, t *corev1.PodTemplateSpec, ordinals []int) error {
	for _, ordinal := range ordinals {
		names, err := w.Writes(t, ordinal)
		if err != nil {
			return err
		}
		for _, name := range names {
			if !slices.ContainsFunc(u.Volumes, func(v Volume) bool { return v.Claim == name }) {
				return fmt.Errorf("claim %s has no snapshot from before the update to revision %s", name, u.To)
			}
		}
	}
	return nil
}

// CheckRevert returns why the claims of an update could not all return to their snapshots. Only a person may discard data that
// a transfer has brought since.
func (w Workload) CheckRevert(u *Update, cause Cause, state State) error {
	if w.templateOf(u.From, state.Lookup) == nil {
		return fmt.Errorf("revision %s was deleted", u.From)
	}
	for _, v := range u.taken() {
		if v.OtherVersion {
			return fmt.Errorf("a later version than revision %s had written claim %s before its snapshot", u.From, v.Claim)
		}
		pv, _, err := w.revert(v, state)
		if err != nil {
			return err
		}
		if cause != Requested && claims.TransferOf(pv).ID != v.Transfer {
			return fmt.Errorf("claim %s was moved, or has got other data, since the snapshot", v.Claim)
		}
	}
	return nil
}

// CheckUnused returns an error if a pod that the rollback would not stop uses the claims of an update.
func (w Workload) CheckUnused(u *Update, state State) error {
	for stored := range state.Scan("pods", w.GetNamespace(), api.Key{}) {
		pod, ok := state.Lookup(stored.Key).(*corev1.Pod)
		if !ok {
			return fmt.Errorf("pod %s cannot be read", stored.Key.Name)
		}
		if pod.Spec.NodeName == "" || podstate.Done(pod) {
			continue
		}
		if _, own := w.PlaceOf(pod, state.Lookup); !own && u.ClaimOf(pod) != "" {
			return fmt.Errorf("pod %s uses claim %s: stop that pod first", pod.Name, u.ClaimOf(pod))
		}
	}
	return nil
}

// BeginRevert returns a copy of a claim's volume with the transfer that reverts it. It fails while the revert of a replicated
// volume has to wait for the node of its snapshot. The revert has not begun then, so a person can still let the new revision proceed.
func (w Workload) BeginRevert(v Volume, state State) (*corev1.PersistentVolume, error) {
	_, next, err := w.revert(v, state)
	if err != nil {
		return nil, err
	}
	if node := claims.TransferOf(next).To; node != "" && !NodeReady(node, state.Lookup) {
		return nil, fmt.Errorf("the snapshot of claim %s is on node %s, which is not ready: the rollback waits for that node",
			v.Claim, node)
	}
	return next, nil
}

// revert returns a volume as it is, and with the transfer that reverts it.
func (w Workload) revert(v Volume, state State) (now, next *corev1.PersistentVolume, err error) {
	now = w.VolumeOf(v.Claim, state.Lookup)
	if now == nil || now.Name != v.Name {
		return nil, nil, fmt.Errorf("claim %s has lost the volume of which the snapshot was taken", v.Claim)
	}
	data, err := snapshots.Find(state, w.GetNamespace(), v.Snapshot)
	if err != nil {
		return nil, nil, fmt.Errorf("claim %s: %w", v.Claim, err)
	}
	if data.Content != v.Content {
		return nil, nil, fmt.Errorf("snapshot %s was replaced by another", v.Snapshot)
	}
	if !claims.Replicated(now) && claims.Home(now) != data.Node {
		return nil, nil, fmt.Errorf("claim %s has moved away from its snapshot, which is on node %s", v.Claim, data.Node)
	}
	if node := nodeOf(data.Node, state.Lookup); node != nil && node.Annotations[claims.NoTrash] != "" {
		return nil, nil, fmt.Errorf("the node of claim %s would not keep the replaced data: %s", v.Claim, node.Annotations[claims.NoTrash])
	}
	next, err = snapshots.BeginRevert(now, data)
	return now, next, err
}

func nodeOf(name string, lookup Lookup) *corev1.Node {
	node, _ := lookup(api.Key{Resource: "nodes", Name: name}).(*corev1.Node)
	return node
}

// NodeReady reports whether a node exists and is ready.
func NodeReady(name string, lookup Lookup) bool {
	node := nodeOf(name, lookup)
	return node != nil && placement.NodeReady(node)
}
