package storage

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"slices"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/internal/base/faults"
	"github.com/wherry-project/wherry/internal/base/wake"
	"github.com/wherry-project/wherry/internal/base/writable"
	"github.com/wherry-project/wherry/internal/node/replicaworker"
	"github.com/wherry-project/wherry/internal/nodeapi/assignment"
	"github.com/wherry-project/wherry/internal/volumes/local"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
	"github.com/wherry-project/wherry/internal/volumestate/points"
)

// Described returns the volume that is stored on the disk, as far as its description is readable.
func Described(stored local.Stored) *corev1.PersistentVolume {
	var about corev1.PersistentVolume
	if err := json.Unmarshal(stored.About, &about); err != nil {
		about = corev1.PersistentVolume{}
	}
	if about.Spec.Capacity == nil {
		about.Spec.Capacity = corev1.ResourceList{corev1.ResourceStorage: *quantity(stored.Capacity)}
	}
	v := claims.Description(&about)
	v.Name = stored.Handle
	return v
}

// Removal describes the removal of a volume's data.
func Removal(stored local.Stored, why local.Reason) string {
	return fmt.Sprintf("removed the data of %s (%s) for good: %s", storedName(stored), quantity(stored.Size), why)
}

// storedName names a volume or a snapshot on the disk, and its claim.
func storedName(stored local.Stored) string {
	if !stored.IsSnapshot {
		return dataOf(Described(stored))
	}
	return "snapshot " + stored.Handle + " of " + dataOf(snapshotSource(stored))
}

// dataOf names a volume and its claim.
func dataOf(v *corev1.PersistentVolume) string {
	if ref := v.Spec.ClaimRef; ref != nil {
		claim, suffix := points.ClaimOf(v)
		if suffix != "" {
			claim += " (" + string(points.TrashReason(suffix)) + ")"
		}
		return fmt.Sprintf("claim %s/%s, volume %s", ref.Namespace, claim, v.Name)
	}
	return "volume " + v.Name
}

// quantity returns a number of bytes, rounded up to MiB.
func quantity(bytes int64) *resource.Quantity {
	return resource.NewQuantity((bytes+1<<20-1)>>20<<20, resource.BinarySI)
}

// reclaimer applies the reclaim policy to the data of deleted volumes, and reports each removal of data.
type reclaimer struct {
	node     string
	local    *local.Driver
	link     Link
	events   Events
	log      *slog.Logger
	assigned *assigned
	guard    *guard
	replicas *replicaworker.Set

	statusChanged wake.Signal
}

// reportRemoval logs and records each removal of a volume's data. The Event is about the volume, since the claim's
// namespace may be gone.
func (r *reclaimer) reportRemoval(stored local.Stored, why local.Reason) {
	v := Described(stored)
	if stored.IsSnapshot {
		v = snapshotSource(stored)
	}
	kind := corev1.EventTypeWarning
	if why == local.Expired || why == local.Purged || why == local.SnapshotDeleted {
		kind = corev1.EventTypeNormal
	}
	faults.Unlisted(r.log).Warn("removed the data of a volume", "data", storedName(stored), "bytes", stored.Size, "reason", string(why))
	r.events.Event(v, kind, "VolumeDataRemoved", "node "+r.node+" "+Removal(stored, why))
}

// deletedVolumes returns the volumes whose data the node has to remove. A deleted volume keeps its data, and stays usable,
// as long as a claim is bound to it.
func deletedVolumes(objects assignment.Objects, node string) []*corev1.PersistentVolume {
	var out []*corev1.PersistentVolume
	for _, v := range all[*corev1.PersistentVolume](objects) {
		awaitsRemoval := v.DeletionTimestamp != nil && slices.Contains(v.Finalizers, claims.DataFinalizer)
		mayBeBound := slices.Contains(v.Finalizers, claims.VolumeFinalizer)
		if awaitsRemoval && !mayBeBound && !claims.HeldFromTrash(v) && claims.Home(v) == node {
			out = append(out, v)
		}
	}
	return out
}

// removeVolume releases a volume's data, and removes the finalizer that protects the data.
func (r *reclaimer) removeVolume(ctx context.Context, v *corev1.PersistentVolume) error {
	if err := r.release(ctx, v); err != nil {
		return err
	}
	r.awaitReport(ctx, claims.Handle(v))
	ctx, cancel := context.WithTimeout(ctx, volumeTimeout)
	defer cancel()
	left := slices.DeleteFunc(slices.Clone(v.Finalizers), func(f string) bool { return f == claims.DataFinalizer })
	return r.link.Patch(ctx, &wherryv1.Target{Version: "v1", Resource: "persistentvolumes", Name: v.Name},
		wherryv1.PatchType_PATCH_TYPE_MERGE,
		map[string]any{"metadata": map[string]any{"uid": v.UID, "resourceVersion": v.ResourceVersion, "finalizers": left}})
}

// release moves the data of a deleted volume to the trash if its reclaim policy is Delete, and otherwise leaves them.
func (r *reclaimer) release(ctx context.Context, v *corev1.PersistentVolume) error {
	handle := claims.Handle(v)
	if err := r.guard.checkOwner(v); errors.Is(err, errForeignData) {
		return nil
	} else if err != nil {
		return err
	}
	shared := slices.ContainsFunc(list[*corev1.PersistentVolume](r.assigned), func(o *corev1.PersistentVolume) bool {
		return o.Name != v.Name && claims.Handle(o) == handle && claims.Home(o) == r.node
	})
	if shared || v.Spec.PersistentVolumeReclaimPolicy != corev1.PersistentVolumeReclaimDelete {
		if !r.local.Has(handle) {
			return nil
		}
		if claims.Replicated(v) && !shared { // so that another volume can take the data
			err := r.replicas.Discard(ctx, v, func() error { return r.local.Replicas.MakePlain(handle) })
			if err != nil && !errors.Is(err, local.ErrIncomplete) {
				return err
			}
		}
		if !shared { // the volume may have changed just before its deletion
			if err := r.local.Images.Describe(handle, r.guard.described(v)); err != nil && !writable.Full(err) {
				return err
			}
		}
		r.events.Event(v, corev1.EventTypeNormal, "VolumeDataRetained",
			fmt.Sprintf("node %s retains the data of %s: `wherry volume list` shows them", r.node, dataOf(v)))
		return nil
	}
	h, err := r.guard.hold(ctx, v.Name)
	if err != nil {
		return err
	}
	defer h.Release()
	if len(h.Pods) > 0 { // deleted by force, and still running
		return r.guard.used(v.Name, h.Pods)
	}
	had := r.local.Has(handle)
	err = r.replicas.Discard(ctx, v, func() error { return r.local.Trash.Delete(handle, r.guard.described(v)) })
	if err != nil || !had {
		return err
	}
	r.log.Info("moved the data of a volume to the trash", "data", dataOf(v))
	r.events.Event(v, corev1.EventTypeNormal, "VolumeDataTrashed",
		fmt.Sprintf("node %s moved the data of %s to its trash: `wherry restore` brings them back", r.node, dataOf(v)))
	return nil
}
