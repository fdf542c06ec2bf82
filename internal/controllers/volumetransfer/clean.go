package volumetransfer

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/nodeapi/volumedata"
	"github.com/wherry-project/wherry/internal/reconcile"
	"github.com/wherry-project/wherry/internal/store"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
)

// hasCopies reports whether a volume has copies to clean up now. A replicated volume keeps its former copies until their
// replacement is in sync, because a person may need them.
func hasCopies(v *volume) bool {
	if r, replicated := claims.ReplicationOf(v); replicated && !claims.Abandoned(v) {
		return r.InSync && r.PrimaryHasAllWrites() && len(claims.FormerCopies(v)) > 0
	}
	return len(claims.CopiesOf(v)) > 0 || slices.Contains(v.Finalizers, claims.CopiesFinalizer)
}

// stepCleaning returns the next step for the copies of a volume without an active transfer.
func stepCleaning(o observation) plan {
	v := o.volume
	r := o.replication
	switch {
	case !hasCopies(v):
		return plan{action: rest}
	case !claims.Replicated(v) || !claims.Abandoned(v):
		return plan{action: clean}
	case v.Spec.PersistentVolumeReclaimPolicy != corev1.PersistentVolumeReclaimDelete && primaryProblem(o) != "":
		// The copy that is worth retaining may be on another node, so all copies are retained.
		next := v.DeepCopy()
		claims.SetCopies(next, nil)
		return plan{action: write, next: next}
	case r.Secondary != "": // the secondary must detach, and must not take over any more
		r.Record = r.OnlyOn(r.Primary)
		return plan{action: write, next: claims.WithReplication(v, r)}
	default:
		return plan{action: clean}
	}
}

// clean moves the obsolete copies of a volume to the trash of their nodes. After a restore of the control
// plane, or a cancelled move, a copy that seems obsolete may be the newest.
func (c *controller) clean(ctx context.Context, s *store.Snapshot, v *volume) error {
	if err := c.checkHome(ctx, v); err != nil {
		return err
	}
	var cleaned []string
	var failed error
	var waiting error
	for _, node := range claims.FormerCopies(v) {
		switch err := c.discard(ctx, s, node, v); {
		case errors.Is(err, errWaiting):
			waiting = err
		case err != nil:
			failed = errors.Join(failed, err)
		default:
			cleaned = append(cleaned, node)
		}
	}
	failed = errors.Join(failed, c.record(ctx, v, func(v *volume) *volume { return withoutCopies(v, cleaned) }))
	return cmp.Or(failed, waiting)
}

// withoutCopies returns a copy of v that no longer lists the given nodes, unless they have got a role again.
func withoutCopies(v *volume, cleaned []string) *volume {
	left := slices.DeleteFunc(claims.FormerCopies(v), func(node string) bool { return slices.Contains(cleaned, node) })
	if r, _ := claims.ReplicationOf(v); !claims.Abandoned(v) {
		left = append(left, r.Nodes()...)
	}
	next := v.DeepCopy()
	claims.SetCopies(next, left)
	return next
}

func (c *controller) discard(ctx context.Context, s *store.Snapshot, node string, v *volume) error {
	if !reconcile.NodeExists(s, node) {
		return nil
	}
	suffix := claims.MovedSuffix
	if claims.Replicated(v) || claims.TransferOf(v).Kind == claims.Unreplicate {
		suffix = claims.ReplicaSuffix
	}
	return c.call(ctx, node, callTimeout, func(ctx context.Context, d disk) error {
		return d.Discard(ctx, claims.Renamed(v, suffix))
	})
}

// checkHome returns an error if the data of a volume are missing on its node, so that a copy may be the
// only one.
func (c *controller) checkHome(ctx context.Context, v *volume) error {
	neverUsed := !metav1.HasAnnotation(v.ObjectMeta, claims.HasData)
	// A replicated volume needs no check here: its cleanup begins only while two nodes have the data.
	if v.DeletionTimestamp != nil || neverUsed || claims.Replicated(v) {
		return nil
	}
	found, err := c.look(ctx, claims.Home(v), v.Name, callTimeout)
	if err != nil || found != volumedata.Absent {
		return err
	}
	err = fmt.Errorf("node %s does not have the volume's data: keeping the copies on other nodes", claims.Home(v))
	c.events.Event(v, corev1.EventTypeWarning, "VolumeDataMissing", err.Error())
	return err
}
