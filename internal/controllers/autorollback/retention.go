package autorollback

import (
	"context"
	"fmt"
	"slices"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/podstate"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/reconcile"
	"github.com/wherry-project/wherry/internal/store"
	"github.com/wherry-project/wherry/internal/volumestate/rollback"
	"github.com/wherry-project/wherry/internal/volumestate/snapshots"
)

// stableSeconds is how long a workload's pods must have been Ready before the snapshots of its last update expire.
const stableSeconds = 3600

// expireLast discards the snapshots of the last update after rollback.KeepSnapshots. A version may fail after it was Ready, so the
// snapshots stay while the workload fails: they may hold its only good data.
func (p *planner) expireLast() {
	r := &p.next.record
	if r.Last == nil {
		return
	}
	switch left := rollback.KeepSnapshots - p.seen.elapsed(r.Last.Since); {
	case left > 0:
		p.next.wake(left)
	case !p.seen.isStable():
		p.next.wake(stableSeconds * time.Second)
	default:
		p.next.discard(r.Last.Volumes)
		r.Last = nil
	}
}

// isStable reports whether all wanted pods have been Ready for stableSeconds.
func (o *observation) isStable() bool {
	stable := 0
	for _, pod := range o.own {
		if left, ready := podstate.AvailableIn(pod.Pod, stableSeconds, o.now); ready && left == 0 {
			stable++
		}
	}
	return stable >= o.Replicas
}

// forgetDeleted removes the snapshots that need no deletion from the list of the obsolete snapshots.
func (p *planner) forgetDeleted() {
	p.next.record.Obsolete = slices.DeleteFunc(p.next.record.Obsolete, func(name string) bool {
		s, err := snapshots.Get(p.seen.state, p.seen.GetNamespace(), name)
		return err != nil || s.DeletionTimestamp != nil || s.Annotations[rollback.SnapshotOf] != p.seen.String()
	})
}

// deleteSnapshots deletes the obsolete snapshots of a workload. A snapshot that no record names, as after the deletion of its
// workload, gets a time of expiry. That time does not depend on the snapshot's age: a failed update may have needed it for months.
func (c *controller) deleteSnapshots(ctx context.Context, state *store.Snapshot, key reconcile.Key, d *decision) error {
	all, err := snapshots.List(state, key.Namespace)
	if err != nil {
		return err
	}
	needed := slices.Concat(d.record.Update.Snapshots(), d.record.Last.Snapshots())
	for _, s := range all {
		isNeeded := slices.ContainsFunc(needed, func(v rollback.Volume) bool { return v.Snapshot == s.Name })
		if isNeeded || s.Annotations[rollback.SnapshotOf] != key.Name || s.DeletionTimestamp != nil {
			continue
		}
		switch expires, undated := time.Parse(time.RFC3339, s.Annotations[rollback.Expires]); {
		case slices.Contains(d.record.Obsolete, s.Name), undated == nil && !expires.After(time.Now()):
			options := metav1.DeleteOptions{Preconditions: metav1.NewUIDPreconditions(string(s.UID))}
			err = c.write.Delete(ctx, snapshots.Key(s.Namespace, s.Name), options)
		case undated != nil:
			err = c.setExpiry(ctx, state, snapshots.Key(s.Namespace, s.Name))
		default:
			d.wake(max(time.Until(expires), time.Second))
		}
		if apierr.IgnoreNotFound(err) != nil {
			return fmt.Errorf("expire snapshot %s: %w", s.Name, err)
		}
	}
	return nil
}

// setExpiry lets a snapshot expire after rollback.KeepSnapshots from now.
func (c *controller) setExpiry(ctx context.Context, state *store.Snapshot, key api.Key) error {
	stored, err := store.Get[*api.Dynamic](state, key)
	if err != nil {
		return err
	}
	next := stored.DeepCopyObject().(*api.Dynamic)
	metav1.SetMetaDataAnnotation(&next.ObjectMeta, rollback.Expires, time.Now().Add(rollback.KeepSnapshots).UTC().Format(time.RFC3339))
	_, err = c.write.Update(ctx, next)
	return err
}
