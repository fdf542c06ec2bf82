package node

import (
	"context"
	"errors"
	"fmt"
	"math/bits"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"

	wherryv1 "github.com/wherry-project/wherry/gen/wherry/v1"
	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/assignment"
	"github.com/wherry-project/wherry/internal/api/claims"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/node/podworker"
)

const (
	// volumesEvery is how often the trash is checked, and failed changes of volumes are tried again.
	volumesEvery = 20 * time.Second
	// growAgain is the delay before a volume that could not be grown is tried again.
	growAgain = time.Minute
	// volumeTimeout limits the API requests about one volume.
	volumeTimeout = 30 * time.Second
)

// maintainVolumes grows volumes whose claims have grown, and removes the data of deleted ones.
func (n *Node) maintainVolumes(ctx context.Context) {
	tick := time.NewTicker(volumesEvery)
	defer tick.Stop()
	failed := map[string]time.Time{} // volumes that could not be grown
	for n.changed(ctx, n.volumesChanged, tick.C) {
		n.mu.Lock()
		grown, deleted := grownClaims(n.objects), deletedVolumes(n.objects, n.cfg.Name)
		if !n.whole { // the checkpoint may be from before a volume was brought back
			deleted = nil
		}
		n.mu.Unlock()
		for _, g := range grown {
			if time.Since(failed[g.volume.Name]) < growAgain {
				continue
			}
			delete(failed, g.volume.Name)
			if err := n.growVolume(ctx, g); err != nil && !errors.Is(err, apierr.ErrConflict) { // the changed claim will arrive
				failed[g.volume.Name] = time.Now()
				n.events.Event(g.claim, corev1.EventTypeWarning, "VolumeResizeFailed",
					fmt.Sprintf("NodeExpandVolume failed for volume %q: %v", g.volume.Name, err))
			}
		}
		for _, v := range deleted {
			n.logVolume(ctx, "remove volume failed", v.Name, n.removeVolume(ctx, v))
		}
		n.logVolume(ctx, "mark volumes with data failed", "", n.markUsed(ctx))
		n.logVolume(ctx, "purge deleted volumes failed", "", n.parts.Local.Sweep(time.Now()))
		if len(deleted) > 0 {
			signal(n.nodeChanged)
		}
	}
}

func (n *Node) logVolume(ctx context.Context, what, volume string, err error) {
	if err != nil && ctx.Err() == nil && !errors.Is(err, apierr.ErrUnavailable) {
		n.log.Warn(what, "volume", volume, "err", err)
	}
}

// growth is a claim whose volume has grown since the node reported its size.
type growth struct {
	claim  *corev1.PersistentVolumeClaim
	volume *corev1.PersistentVolume
}

func grownClaims(objects assignment.Objects) []growth {
	var out []growth
	for _, obj := range objects {
		c, ok := obj.(*corev1.PersistentVolumeClaim)
		if !ok || c.Status.Phase != corev1.ClaimBound {
			continue
		}
		v, ok := assignment.Get[*corev1.PersistentVolume](objects, "", c.Spec.VolumeName)
		if ok && hasCondition(c, corev1.PersistentVolumeClaimFileSystemResizePending) {
			out = append(out, growth{c, v})
		}
	}
	return out
}

func hasCondition(c *corev1.PersistentVolumeClaim, t corev1.PersistentVolumeClaimConditionType) bool {
	return slices.ContainsFunc(c.Status.Conditions, func(one corev1.PersistentVolumeClaimCondition) bool { return one.Type == t })
}

// growVolume grows a volume that a pod uses, and reports its new size.
func (n *Node) growVolume(ctx context.Context, g growth) error {
	p, err := podworker.Persistent(g.volume)
	if err != nil {
		return err
	}
	if s := g.volume.Spec.CSI; s != nil && s.NodeExpandSecretRef != nil {
		if p.Secrets.Expand, err = n.shared.SecretData(s.NodeExpandSecretRef); err != nil {
			return err
		}
	}
	size, err := n.parts.Volumes.Expand(ctx, *p)
	if err != nil || size == 0 {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, volumeTimeout)
	defer cancel()
	capacity := *resource.NewQuantity(size, resource.BinarySI)
	if want := g.volume.Spec.Capacity.Storage(); size >= want.Value() {
		capacity = *want
	}
	left := slices.DeleteFunc(slices.Clone(g.claim.Status.Conditions), func(c corev1.PersistentVolumeClaimCondition) bool {
		return c.Type == corev1.PersistentVolumeClaimFileSystemResizePending || c.Type == corev1.PersistentVolumeClaimResizing
	})
	t := &wherryv1.Target{Version: "v1", Resource: "persistentvolumeclaims", Namespace: g.claim.Namespace,
		Name: g.claim.Name, Subresource: "status"}
	return n.link.Patch(ctx, t, wherryv1.PatchType_PATCH_TYPE_MERGE, map[string]any{
		"metadata": map[string]any{"uid": g.claim.UID, "resourceVersion": g.claim.ResourceVersion},
		"status": map[string]any{"capacity": corev1.ResourceList{corev1.ResourceStorage: capacity},
			"conditions": left, "allocatedResourceStatuses": nil},
	})
}

// deletedVolumes returns the volumes whose data the node has to remove. A deleted volume keeps its data, and pods may use them,
// as long as a claim is bound to it.
func deletedVolumes(objects assignment.Objects, node string) []*corev1.PersistentVolume {
	on := assignment.KindOf("persistentvolumes").On
	var out []*corev1.PersistentVolume
	for _, obj := range objects {
		v, ok := obj.(*corev1.PersistentVolume)
		if ok && v.DeletionTimestamp != nil && slices.Contains(v.Finalizers, claims.DataFinalizer) &&
			!slices.Contains(v.Finalizers, claims.VolumeFinalizer) && on(v) == node {
			out = append(out, v)
		}
	}
	return out
}

// removeVolume moves a volume's data to the trash, and lets the API remove the object.
func (n *Node) removeVolume(ctx context.Context, v *corev1.PersistentVolume) error {
	if err := n.parts.Local.Delete(v.Spec.CSI.VolumeHandle, v); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, volumeTimeout)
	defer cancel()
	left := slices.DeleteFunc(slices.Clone(v.Finalizers), func(f string) bool { return f == claims.DataFinalizer })
	return n.link.Patch(ctx, &wherryv1.Target{Version: "v1", Resource: "persistentvolumes", Name: v.Name},
		wherryv1.PatchType_PATCH_TYPE_MERGE,
		map[string]any{"metadata": map[string]any{"uid": v.UID, "resourceVersion": v.ResourceVersion, "finalizers": left}})
}

// coarse rounds a size down to 6 significant bits, so that it changes rarely.
func coarse(size int64) int64 {
	if size <= 0 {
		return 0
	}
	low := max(bits.Len64(uint64(size))-6, 0)
	return size >> low << low
}

// concernsVolumes reports whether a change of an object is work for maintainVolumes.
func concernsVolumes(obj api.Object) bool {
	switch obj.(type) {
	case *corev1.PersistentVolume, *corev1.PersistentVolumeClaim:
		return true
	}
	return false
}
