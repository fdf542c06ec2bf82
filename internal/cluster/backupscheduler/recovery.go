package backupscheduler

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/placement"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/cluster/backupcatalog"
	"github.com/wherry-project/wherry/internal/cluster/record"
	"github.com/wherry-project/wherry/internal/cluster/restoreplan"
	"github.com/wherry-project/wherry/internal/cluster/restorerecord"
	"github.com/wherry-project/wherry/internal/store"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
	"github.com/wherry-project/wherry/internal/volumestate/transfers"
)

// recovery is one step of the work after the cluster was restored from its repository. A volume is restored
// when its node is back without its data, or on another node when its node has left the cluster.
type recovery struct {
	view
	// usable are the ready nodes. awaited are the nodes of the backup that have not connected since.
	usable, awaited []*corev1.Node
	// successors has the nodes that get the data of lost nodes. A Compose project needs all its data on one node.
	successors map[origin]string
}

// origin stands for the data of a namespace on a node.
type origin struct{ namespace, node string }

func originOf(s backupcatalog.Series) origin { return origin{namespace: s.Namespace(), node: s.Node} }

// recover takes the next steps of the recovery. It returns nil only when the recovery is complete.
func (v view) recover(ctx context.Context) error {
	r, err := newRecovery(v)
	if err != nil {
		return err
	}
	var errs []error
	if r.allReplaced() {
		errs = append(errs, r.deleteAwaited(ctx))
	}
	next := backupcatalog.Recovery{Nodes: v.Recovery.Nodes, BackedUp: v.Recovery.BackedUp, At: v.Recovery.At}
	for _, n := range r.awaited {
		next.Awaited = append(next.Awaited, n.Name)
	}
	for _, e := range v.Claims() {
		if !v.Recovering(e) && !r.stranded(e) {
			continue
		}
		err := r.recoverVolume(ctx, e)
		if err == nil {
			continue
		}
		next.Volumes = append(next.Volumes, e.Volume.Name)
		if !errors.Is(err, errWaiting) {
			v.Event(e.Claim, corev1.EventTypeWarning, "RestoreFailed", err.Error())
			errs = append(errs, err)
		}
	}
	for _, lost := range v.Recovery.Directories {
		err := r.recoverDirectory(ctx, lost)
		if err != nil {
			next.Directories = append(next.Directories, lost)
		}
		if err != nil && !errors.Is(err, errWaiting) {
			v.Event(eventObject(v.Find(lost.Series)), corev1.EventTypeWarning, "RestoreFailed", err.Error())
			errs = append(errs, err)
		}
	}
	if next.Remaining() == 0 {
		return record.Delete(ctx, v.Store, backupcatalog.RecoveryKey)
	}
	if next.Remaining() < v.Recovery.Remaining() {
		replace := func(stored *backupcatalog.Recovery) { *stored = next }
		errs = append(errs, record.Update(ctx, v.Store, backupcatalog.RecoveryKey, next, replace))
	}
	return cmp.Or(errors.Join(errs...), errWaiting)
}

func newRecovery(v view) (*recovery, error) {
	nodes, err := store.List[*corev1.Node](v.snap, "nodes", "")
	if err != nil {
		return nil, err
	}
	r := &recovery{view: v, successors: map[origin]string{}}
	for _, n := range nodes {
		_, connected := v.LastHeartbeat(n.Name)
		switch {
		case !connected && slices.Contains(v.Recovery.Awaited, n.Name):
			r.awaited = append(r.awaited, n)
		case placement.NodeReady(n):
			r.usable = append(r.usable, n)
		}
	}
	for _, e := range v.Claims() {
		stored, _, err := record.Read[backupcatalog.Series](v.snap, v.Key(e.Name))
		// An earlier step has placed such a claim, or its secondary has taken over, which a tainted node can do by itself.
		if err == nil && stored.Node != e.Node && !r.isShunned(e.Node) {
			r.successors[originOf(stored)] = e.Node
		}
	}
	return r, nil
}

// isShunned reports whether a node exists and is placement.Shunned.
func (r *recovery) isShunned(name string) bool {
	n, exists := r.snap.Lookup(api.Key{Resource: "nodes", Name: name}).(*corev1.Node)
	return exists && placement.Shunned(n)
}

// allReplaced reports whether every awaited node is down, and has a successor under another name.
func (r *recovery) allReplaced() bool {
	newcomers := 0
	for _, n := range r.usable {
		if !slices.Contains(r.Recovery.Nodes, n.Name) {
			newcomers++
		}
	}
	return newcomers >= len(r.awaited) && !slices.ContainsFunc(r.awaited, placement.NodeReady)
}

func (r *recovery) deleteAwaited(ctx context.Context) error {
	var errs []error
	for _, n := range r.awaited {
		r.Event(n, corev1.EventTypeWarning, "NodeReplaced",
			"the node has not returned to the restored cluster, and a new node has joined")
		err := r.Writer.Delete(ctx, api.Key{Resource: "nodes", Name: n.Name}, metav1.DeleteOptions{})
		errs = append(errs, apierr.IgnoreNotFound(err))
	}
	return errors.Join(errs...)
}

// stranded reports whether an unused volume is on a node of the backup that has left the cluster. Those nodes
// count as ready at first, so the claims that an apply creates meanwhile get their volumes there.
func (r *recovery) stranded(e *backupcatalog.Entry) bool {
	if e.Volume == nil || !r.unused(e.Volume) {
		return false
	}
	return slices.Contains(r.Recovery.Nodes, e.Node) && !r.hasNode(e.Node)
}

// unused reports whether a volume certainly has no data, and none are on their way. That is never certain for a
// volume of the backup, which pods may have used since.
func (r *recovery) unused(v *corev1.PersistentVolume) bool {
	isNew := !slices.Contains(r.Recovery.BackedUp, v.Name)
	return isNew && !metav1.HasAnnotation(v.ObjectMeta, claims.HasData) && !claims.TransferOf(v).Active()
}

// recoverVolume requests the restore of a volume if its data are lost.
func (r *recovery) recoverVolume(ctx context.Context, e *backupcatalog.Entry) error {
	if claims.HoldOf(e.Volume).Unsettled() {
		return errWaiting // another node may have newer data than the backup
	}
	replication, _ := claims.ReplicationOf(e.Volume)
	if slices.ContainsFunc(replication.Nodes(), func(node string) bool { return replication.Awaits(node) && r.hasNode(node) }) {
		return errWaiting // that node may know of a later primary
	}
	if !r.hasNode(e.Node) {
		if has, err := r.secondaryHasData(ctx, e, replication); has || err != nil {
			return err
		}
		return r.requestRestore(ctx, e)
	}
	if !r.isUsable(e.Node) {
		return errWaiting
	}
	if claims.TransferOf(e.Volume).State == claims.Restoring {
		return nil
	}
	if has, err := r.hasData(ctx, e, e.Node); has || err != nil {
		return err
	}
	if has, err := r.secondaryHasData(ctx, e, replication); has || err != nil {
		return err
	}
	return r.requestRestore(ctx, e)
}

func (r *recovery) isUsable(node string) bool {
	return slices.ContainsFunc(r.usable, func(n *corev1.Node) bool { return n.Name == node })
}

// secondaryHasData reports whether the secondary has the data that the primary has lost, and records an Event if so. That replica is
// probably newer than any backup, so the secondary takes over, or a person decides.
func (r *recovery) secondaryHasData(ctx context.Context, e *backupcatalog.Entry, replication claims.Replication) (bool, error) {
	node := replication.Secondary
	if node == "" || !r.hasNode(node) {
		return false, nil
	}
	if !r.isUsable(node) {
		return false, errWaiting
	}
	has, err := r.hasData(ctx, e, node)
	if has && err == nil {
		r.Event(e.Claim, corev1.EventTypeWarning, "RestoreSkipped", fmt.Sprintf("node %s has a copy of the volume: if that node does "+
			"not take over, use `wherry volume promote` or `wherry restore`", node))
	}
	return has, err
}

func (r *recovery) hasData(ctx context.Context, e *backupcatalog.Entry, node string) (bool, error) {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	return r.Transport.HasData(ctx, node, claims.Handle(e.Volume))
}

// requestRestore marks a volume to be restored from its newest backup. An unused volume without backups only leaves its lost node.
func (r *recovery) requestRestore(ctx context.Context, e *backupcatalog.Entry) error {
	c, err := r.chooseFor(ctx, e)
	switch {
	case err == nil:
	case !errors.Is(err, apierr.ErrNotFound):
		return err
	case r.hasNode(e.Node) || !r.unused(e.Volume):
		r.Event(e.Claim, corev1.EventTypeWarning, "RestoreFailed",
			"the volume has no backup: delete the claim and its pods to begin with an empty volume, "+
				"or use `wherry restore` or `wherry volume import`")
		return nil
	}

	plan, err := r.plan(ctx, e, c, r.successors[originOf(e.Series)])
	if _, refused := errors.AsType[*transfers.Refusal](err); refused {
		return fmt.Errorf("node %s has lost the data: %w; join another node", e.Node, err)
	} else if err != nil {
		return err
	}
	step := plan.Steps[0]
	var volume *corev1.PersistentVolume
	switch {
	case c.source != nil:
		volume, err = claims.Begin(e.Volume, step.Target.Node, step.Request)
	case claims.Replicated(e.Volume): // there are no data to hand over
		volume, err = claims.Forced(e.Volume, step.Target.Node)
	default:
		volume, err = claims.Begin(e.Volume, step.Target.Node, claims.Transfer{Kind: claims.Move})
	}
	if err != nil {
		return err
	}
	if !r.isShunned(step.Target.Node) { // only this claim's pods may tolerate the taint
		r.successors[originOf(e.Series)] = cmp.Or(r.successors[originOf(e.Series)], step.Target.Node)
	}
	_, err = r.Writer.Update(ctx, volume)
	return err
}

// plan plans the return of a series' data, and records an Event for each warning. See restoreplan.Loss for node.
func (r *recovery) plan(ctx context.Context, e *backupcatalog.Entry, c choice, node string) (restorerecord.Plan, error) {
	latest, err := r.Store.Snapshot(ctx, store.At{Level: store.Linearizable}) // has the volumes that this step has placed
	if err != nil {
		return restorerecord.Plan{}, err
	}
	lost := restoreplan.Loss{Copy: e.Copy(c.generation), Node: node}
	lost.Copy.Handle = cmp.Or(c.source, e).Name
	if e.Directory != nil {
		lost.Mount = e.Directory.Mount
	}
	for _, n := range r.awaited {
		lost.Absent = append(lost.Absent, n.Name)
	}
	plan, err := restoreplan.Recover(ctx, latest, lost)
	for _, warning := range plan.Warnings {
		r.Event(eventObject(e), corev1.EventTypeWarning, "RestoreWarning", warning)
	}
	return plan, err
}

// chooseFor returns the backup to recover, and records an Event for each suspicion.
func (r *recovery) chooseFor(ctx context.Context, e *backupcatalog.Entry) (choice, error) {
	sameVolume := func(other *backupcatalog.Entry) bool { return other.VolumeUID == e.VolumeUID }
	c, err := r.choose(ctx, r.Recovery.At, "", sameVolume)
	for _, warning := range c.suspicions() {
		r.Event(eventObject(e), corev1.EventTypeWarning, "BackupSuspect", warning)
	}
	return c, err
}
