package volumesnapshot

import (
	"cmp"
	"context"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/reconcile"
	"github.com/wherry-project/wherry/internal/store"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
	"github.com/wherry-project/wherry/internal/volumestate/snapshots"
)

func claimInputs() []reconcile.Input {
	protected := func(e store.Event, s *store.Snapshot) []reconcile.Key {
		key := e.Key()
		if claim := claimOf(s, key.Namespace, key.Name); claim == nil || !slices.Contains(claim.Finalizers, claimFinalizer) {
			return nil
		}
		return []reconcile.Key{{Namespace: key.Namespace, Name: key.Name}}
	}
	ofSnapshot := func(e store.Event, _ *store.Snapshot) []reconcile.Key {
		snap, err := snapshots.Decode[snapshots.Snapshot](cmp.Or(e.New, e.Old))
		if err != nil {
			return nil
		}
		return []reconcile.Key{{Namespace: snap.Namespace, Name: snapshots.ClaimOf(snap)}}
	}
	return []reconcile.Input{{Resource: claimsResource, Keys: protected}, {Resource: snapshots.Resource, Keys: ofSnapshot}}
}

// protectClaim keeps a claim until its snapshots have been taken.
func (c *controller) protectClaim(ctx context.Context, claim *corev1.PersistentVolumeClaim) error {
	if slices.Contains(claim.Finalizers, claimFinalizer) {
		return nil
	}
	if claim.DeletionTimestamp != nil {
		return refusal("claim %s is being deleted: `wherry restore` can bring it back afterwards", claim.Name)
	}
	next := claim.DeepCopy()
	addFinalizers(next, claimFinalizer)
	_, err := c.write.Update(ctx, next)
	return err
}

// reconcileClaim ends the protection of a local claim when none of its snapshots has yet to be taken.
func (c *controller) reconcileClaim(ctx context.Context, s *store.Snapshot, key reconcile.Key) (time.Duration, error) {
	claim := claimOf(s, key.Namespace, key.Name)
	if claim == nil || !slices.Contains(claim.Finalizers, claimFinalizer) || driverOf(s, claim) != claims.LocalDriver {
		return 0, nil
	}
	all, err := snapshots.List(s, claim.Namespace)
	if err != nil {
		return 0, err
	}
	for _, snap := range all {
		if snapshots.ClaimOf(snap) != claim.Name || snap.DeletionTimestamp != nil || !snapshots.Time(snap).IsZero() {
			continue
		}
		content, err := contentOf(s, snap)
		isRefused := err == nil && content == nil && snapshots.Problem(snap) != ""
		if isRefused && claim.DeletionTimestamp != nil {
			continue
		}
		if err != nil || content == nil || !snapshots.Failed(content) {
			return retryInterval, err // the snapshot's status does not show when a failure becomes final
		}
	}
	next := claim.DeepCopy()
	removeFinalizers(next, claimFinalizer)
	_, err = c.write.Update(ctx, next)
	return 0, apierr.IgnoreNotFound(err)
}
