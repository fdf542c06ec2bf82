package volumesnapshot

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
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/base/messages"
	"github.com/wherry-project/wherry/internal/reconcile"
	"github.com/wherry-project/wherry/internal/store"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
	"github.com/wherry-project/wherry/internal/volumestate/snapshots"
)

func contentInputs() []reconcile.Input {
	ofSnapshot := func(e store.Event, _ *store.Snapshot) []reconcile.Key {
		snap, err := snapshots.Decode[snapshots.Snapshot](cmp.Or(e.New, e.Old))
		if err != nil || e.New != nil { // only the end of a snapshot matters
			return nil
		}
		return []reconcile.Key{{Name: snapshots.ContentName(snap)}}
	}
	return []reconcile.Input{{Resource: snapshots.ContentResource}, {Resource: snapshots.Resource, Keys: ofSnapshot}}
}

// snapshotOf returns the snapshot to which a content is bound, or nil.
func snapshotOf(s *store.Snapshot, content *snapshots.Content) (*snapshots.Snapshot, error) {
	ref := content.Spec.VolumeSnapshotRef
	snap, err := snapshots.Get(s, ref.Namespace, ref.Name)
	if err != nil || !snapshots.Bound(content, snap) {
		return nil, apierr.IgnoreNotFound(err)
	}
	return snap, nil
}

// errWaiting means that a step cannot be completed yet, although nothing is wrong.
var errWaiting = errors.New("waiting")

func (c *controller) reconcileContent(ctx context.Context, s *store.Snapshot, key reconcile.Key) (time.Duration, error) {
	content, err := snapshots.GetContent(s, key.Name)
	if err != nil || !snapshots.Local(content) {
		return 0, apierr.IgnoreNotFound(err)
	}
	switch err := c.stepContent(ctx, s, content); {
	case errors.Is(err, errWaiting):
		return pollInterval, nil
	case err != nil:
		return retryInterval, err
	default:
		return 0, nil
	}
}

func (c *controller) stepContent(ctx context.Context, s *store.Snapshot, content *snapshots.Content) error {
	snap, err := snapshotOf(s, content)
	if err != nil {
		return err
	}
	_, placed := snapshots.PlaceOf(content)
	byHand := content.Spec.Source.VolumeHandle == nil
	switch {
	case content.DeletionTimestamp != nil:
		return c.finalize(ctx, s, content, snap)
	case !slices.Contains(content.Finalizers, contentFinalizer):
		return c.editContent(ctx, s, content, func(obj *api.Dynamic) { addFinalizers(obj, contentFinalizer) })
	case byHand && !placed:
		return c.markUnready(ctx, content, snapshotFailed,
			"spec.source.snapshotHandle: must be NODE/ID, as in the status of the former content")
	case byHand, content.Spec.VolumeSnapshotRef.UID == "": // the audit of the node looks for the data
		return nil
	case snap == nil && deletesData(content): // somebody has removed the snapshot's finalizers, and its charge with it
		return c.deleteContent(ctx, content)
	case snapshots.Taken(content):
		return c.endAttempts(ctx, content)
	case snapshots.Failed(content):
		return nil
	default:
		return c.attempt(ctx, s, content, snap)
	}
}

// finalize removes the data of a deleted content, and then its finalizer. snap may be nil.
func (c *controller) finalize(ctx context.Context, s *store.Snapshot, content *snapshots.Content, snap *snapshots.Snapshot) error {
	if !slices.Contains(content.Finalizers, contentFinalizer) {
		return nil
	}
	if snap != nil && !metav1.HasAnnotation(content.ObjectMeta, beingDeleted) { // a bound content stays as long as its snapshot
		return nil
	}
	volumes, err := store.List[*corev1.PersistentVolume](s, volumesResource, "")
	if err != nil {
		return err
	}
	for _, v := range volumes {
		if t := claims.TransferOf(v); t.Active() && t.Content == content.Name {
			return errWaiting
		}
	}
	if at, placed := snapshots.PlaceOf(content); placed && deletesData(content) {
		others, err := contentsOn(s, at.Node)
		if err != nil {
			return err
		}
		needs := func(other *snapshots.Content) bool { return other.DeletionTimestamp == nil || !deletesData(other) }
		if !slices.ContainsFunc(others[at.ID], needs) {
			if err := c.deleteData(ctx, s, content, at); err != nil {
				if !errors.Is(err, errWaiting) {
					c.notify(content, corev1.EventTypeWarning, "SnapshotDeleteFailed", messages.Shorten(err.Error(), maxProblem))
				}
				return err
			}
		}
	}
	return c.editContent(ctx, s, content, func(obj *api.Dynamic) { removeFinalizers(obj, contentFinalizer) })
}

// deleteData removes a snapshot from its node. If the node has left the cluster and joins again, the audit finds the data.
func (c *controller) deleteData(ctx context.Context, s *store.Snapshot, content *snapshots.Content, at snapshots.Place) error {
	if !reconcile.NodeExists(s, at.Node) {
		return nil
	}
	release, err := c.calls.acquire(content.Spec.VolumeSnapshotRef.Namespace, at.Node)
	if err != nil {
		return err
	}
	defer release()
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	if err := c.disk(at.Node).DeleteSnapshot(ctx, at.ID); err != nil {
		return fmt.Errorf("delete the snapshot's data: %w", err)
	}
	return nil
}

// contentsOn returns the contents that have or may have data on a node, by the ID of the data.
func contentsOn(s *store.Snapshot, node string) (map[string][]*snapshots.Content, error) {
	all, err := snapshots.Contents(s)
	byID := map[string][]*snapshots.Content{}
	for _, content := range all {
		if at, placed := snapshots.PlaceOf(content); placed && at.Node == node {
			byID[at.ID] = append(byID[at.ID], content)
		}
	}
	return byID, err
}
