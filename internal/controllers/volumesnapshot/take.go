package volumesnapshot

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/placement"
	"github.com/wherry-project/wherry/internal/apiserver/admission"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/base/wake"
	"github.com/wherry-project/wherry/internal/nodeapi/volumedata"
	"github.com/wherry-project/wherry/internal/reconcile"
	"github.com/wherry-project/wherry/internal/settings"
	"github.com/wherry-project/wherry/internal/store"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
	"github.com/wherry-project/wherry/internal/volumestate/rollback"
	"github.com/wherry-project/wherry/internal/volumestate/snapshots"
)

// attempt tries to take the snapshot of a content, and records a failure. snap may be nil.
//
// A refusal is final. The node may have paused the claim's pods for the attempt, and must not do so over and over.
func (c *controller) attempt(ctx context.Context, s *store.Snapshot, content *snapshots.Content, snap *snapshots.Snapshot) error {
	if !metav1.HasAnnotation(content.ObjectMeta, snapshots.BeingCreated) { // without it, any error would be final
		return c.editContent(ctx, s, content, func(obj *api.Dynamic) {
			metav1.SetMetaDataAnnotation(&obj.ObjectMeta, snapshots.BeingCreated, "yes")
		})
	}
	failure := c.take(ctx, s, content, snap)
	switch {
	case failure == nil, ctx.Err() != nil, errors.Is(failure, errWaiting), errors.Is(failure, apierr.ErrConflict):
		return failure
	case errors.As(failure, &refusalError{}):
		if err := c.markUnready(ctx, content, snapshotFailed, failure.Error()); err != nil {
			return err
		}
		return c.endAttempts(ctx, content)
	default:
		return errors.Join(failure, c.markUnready(ctx, content, snapshotFailed, failure.Error()))
	}
}

// endAttempts records that no attempt to take a snapshot will follow.
func (c *controller) endAttempts(ctx context.Context, content *snapshots.Content) error {
	if !metav1.HasAnnotation(content.ObjectMeta, snapshots.BeingCreated) {
		return nil
	}
	s, err := c.source.Snapshot(ctx, store.At{Level: store.Any}) // the status may just have been written
	if err != nil {
		return err
	}
	return c.editContent(ctx, s, content, func(obj *api.Dynamic) { delete(obj.Annotations, snapshots.BeingCreated) })
}

// take performs the next step towards a snapshot: the charge, the place, or the data.
func (c *controller) take(ctx context.Context, s *store.Snapshot, content *snapshots.Content, snap *snapshots.Snapshot) error {
	if snap == nil || snap.DeletionTimestamp != nil {
		return refusal("the snapshot was deleted before it was taken")
	}
	claim, v, err := sourceOf(s, snap)
	if err != nil {
		return err
	}
	replication, _ := claims.ReplicationOf(v)
	at := snapshots.Place{Node: claims.Home(v), ID: "snapshot-" + string(snap.UID)}
	switch {
	case v.Name != *content.Spec.Source.VolumeHandle:
		return refusal("claim %s has got another volume meanwhile: take another snapshot", snapshots.ClaimOf(snap))
	case !reconcile.NodeExists(s, at.Node) && !replication.InSync: // otherwise the secondary takes over
		return refusal("node %s, which has the claim's data, has left the cluster", at.Node)
	case claims.Fenced(v) && claim.DeletionTimestamp != nil: // the restore waits for the claim, which waits for this snapshot
		return refusal("claim %s was deleted during its restore: take another snapshot afterwards", claim.Name)
	case claims.Arriving(v) != "":
		return fmt.Errorf("claim %s is %s: the snapshot is taken afterwards", snapshots.ClaimOf(snap), claims.Arriving(v))
	}
	charge := admission.SnapshotCharge(s, v)
	if err := c.charge(ctx, s, snap, charge); err != nil {
		return err
	}
	if former, placed := snapshots.PlaceOf(content); former != at {
		// The volume has moved since the last attempt. After a failover, the former node may stay away: the audit finds its data.
		mayStayAway := claims.Replicated(v) && !nodeReady(s, former.Node)
		if placed && !mayStayAway {
			if err := c.deleteData(ctx, s, content, former); err != nil {
				return err
			}
		}
		return c.editContent(ctx, s, content, func(obj *api.Dynamic) { obj.Annotations[snapshots.Requested] = at.Handle() })
	}
	data, err := c.request(ctx, s, snap, v, at)
	if err != nil {
		return err
	}
	if err := checkRoomForRevert(s, snap, at.Node, data.Used); err != nil {
		return err
	}
	data.Size = min(data.Size, claims.Bytes(&charge.Size)) // the node rounds up, and does so again for a restore
	if err := c.markReady(ctx, content, at, data); err != nil {
		return err
	}
	c.notify(content, corev1.EventTypeNormal, snapshotTaken,
		fmt.Sprintf("taken on node %s (%s); writes were paused for %v", at.Node, data.Consistency, data.Paused.Round(time.Millisecond)))
	return nil
}

func nodeReady(s *store.Snapshot, name string) bool {
	node, exists := s.Lookup(api.Key{Resource: nodesResource, Name: name}).(*corev1.Node)
	return exists && placement.NodeReady(node)
}

// checkRoomForRevert refuses the snapshot for an update if its node could not revert to it: the pods would stay stopped. A revert
// keeps the replaced data, which are about as large as the snapshot. s is from before the snapshot has taken its space.
func checkRoomForRevert(s *store.Snapshot, snap *snapshots.Snapshot, nodeName string, used int64) error {
	node, exists := s.Lookup(api.Key{Resource: nodesResource, Name: nodeName}).(*corev1.Node)
	if !exists || !metav1.HasAnnotation(snap.ObjectMeta, rollback.SnapshotOf) {
		return nil
	}
	volumes, err := store.List[*corev1.PersistentVolume](s, volumesResource, "")
	if err != nil {
		return err
	}
	if room, known := claims.LocalRoom(node, claims.LocalUsage(slices.Values(volumes))[nodeName]); known && room/2 < used {
		return refusal("node %s has %d MiB of free space for volumes, but a rollback needs %d MiB for the snapshot and as much for the "+
			"replaced data: free space on that node", nodeName, max(room, 0)>>20, used>>20)
	}
	return nil
}

// charge makes a snapshot count against the quotas with the present size of its volume.
func (c *controller) charge(ctx context.Context, s *store.Snapshot, snap *snapshots.Snapshot, want snapshots.Charge) error {
	if has, _ := snapshots.ChargeOf(snap); has.Covers(want) {
		return nil
	}
	written, err := c.edit(ctx, s, snapshots.Key(snap.Namespace, snap.Name), func(obj *api.Dynamic) {
		metav1.SetMetaDataAnnotation(&obj.ObjectMeta, snapshots.ChargeAnnotation, want.String())
	})
	if err != nil {
		return err
	}
	if has, _ := snapshots.ChargeOf(written); !has.Covers(want) {
		return refusal("claim %s has got another class since the snapshot was created: take another snapshot", snapshots.ClaimOf(snap))
	}
	return nil
}

// request has a node take a snapshot. It returns errWaiting if the namespace, the node or the volume is busy, or if the
// snapshot is deleted meanwhile.
func (c *controller) request(
	ctx context.Context, s *store.Snapshot, snap *snapshots.Snapshot, v *corev1.PersistentVolume, at snapshots.Place,
) (volumedata.Snapshot, error) {
	release, err := c.calls.acquire(snap.Namespace, at.Node)
	if err != nil {
		return volumedata.Snapshot{}, err
	}
	defer release()
	volumes, err := store.List[*corev1.PersistentVolume](s, volumesResource, "")
	if err != nil {
		return volumedata.Snapshot{}, err
	}
	var following sync.WaitGroup
	defer following.Wait()
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	following.Go(func() { c.follow(ctx, snap, cancel) })

	data, err := c.disk(at.Node).TakeSnapshot(ctx, volumedata.SnapshotRequest{
		Handle:  at.ID,
		Volume:  v,
		Pause:   settings.Read(s).Backup.MaxPause,
		Claimed: claims.LocalUsage(slices.Values(volumes))[at.Node],
	})
	switch {
	case err == nil:
		return data, nil
	case ctx.Err() != nil:
		return data, context.Cause(ctx)
	case errors.Is(err, apierr.ErrConflict):
		return data, errWaiting
	case errors.Is(err, apierr.ErrInvalid), errors.Is(err, apierr.ErrForbidden):
		return data, refusalError{error: err}
	case errors.Is(err, apierr.ErrMethodNotAllowed): // an update keeps its pods stopped until the attempts end
		return data, refusal("node %s is too old for snapshots: upgrade its noded, and take another snapshot", at.Node)
	default:
		return data, err
	}
}

// follow cancels the request for a snapshot when the snapshot is deleted.
func (c *controller) follow(ctx context.Context, snap *snapshots.Snapshot, cancel context.CancelCauseFunc) {
	for wake.Sleep(ctx, pollInterval) {
		s, err := c.source.Snapshot(ctx, store.At{Level: store.Any})
		if err != nil {
			continue
		}
		if r, ok := s.Get(snapshots.Key(snap.Namespace, snap.Name)); !ok || r.UID != string(snap.UID) || r.Index.Deleting {
			cancel(errWaiting)
		}
	}
}
