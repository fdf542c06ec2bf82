package volume

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/store"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
)

// grow gives a volume of the built-in driver the size that its claim requests. The node then grows the file system
// and writes the new size to the claim's status; a condition in status requests this step. While the node has no
// room for the request, the volume keeps its size, which the scheduler counts.
func (c *controller) grow(
	ctx context.Context, s *store.Snapshot, v *corev1.PersistentVolume, claim *corev1.PersistentVolumeClaim,
	status *corev1.PersistentVolumeClaimStatus,
) error {
	size := *claim.Spec.Resources.Requests.Storage()
	has := claim.Status.Capacity.Storage()
	grows := size.Cmp(*has) > 0
	if !grows {
		size = *has
	}
	if claims.LocalNode(v) == "" {
		resizing := slices.ContainsFunc(status.Conditions, func(c corev1.PersistentVolumeClaimCondition) bool {
			return c.Type != corev1.PersistentVolumeClaimUnused
		})
		switch small := size.Cmp(*v.Spec.Capacity.Storage()) > 0; {
		case grows && small && !resizing:
			c.events.Event(claim, corev1.EventTypeNormal, "ExternalExpanding", "waiting for an external controller to expand this PVC")
		case v.Spec.Local != nil: // an administrator enlarges the disk, and then the volume's capacity
			askNode(status, grows && !small)
		}
		return nil
	}
	if why, err := noRoomToGrow(s, v, claim, &size); err != nil {
		return err
	} else if why != "" && grows {
		c.events.Event(claim, corev1.EventTypeWarning, "VolumeResizeFailed", why+": "+growthRemedy(s, v, claim))
		return nil
	}
	// Quotas count the allocated size. It is stored before the node may take the space, and falls only after the node has reported
	// what it took. So a user gains nothing by lowering the request in between.
	switch allocated := status.AllocatedResources.Storage(); {
	case grows && allocated.Cmp(size) < 0:
		status.AllocatedResources = corev1.ResourceList{corev1.ResourceStorage: size}
		return nil
	case !grows && allocated.Cmp(size) > 0 && !claims.Replicated(v): // a primary reports its device, which grows later than the images
		status.AllocatedResources = corev1.ResourceList{corev1.ResourceStorage: size}
	}
	if v.Spec.Capacity.Storage().Cmp(size) != 0 {
		next := v.DeepCopy()
		next.Spec.Capacity[corev1.ResourceStorage] = size
		if _, err := c.write.Update(ctx, next); err != nil {
			return fmt.Errorf("set the size of volume %s: %w", v.Name, err)
		}
	}
	askNode(status, grows)
	return nil
}

// askNode adds or removes the condition that makes the node grow a claim's file system.
func askNode(status *corev1.PersistentVolumeClaimStatus, grows bool) {
	const pending = corev1.PersistentVolumeClaimFileSystemResizePending
	is := func(c corev1.PersistentVolumeClaimCondition) bool { return c.Type == pending }
	switch asked := slices.ContainsFunc(status.Conditions, is); {
	case grows && !asked:
		status.Conditions = append(status.Conditions, corev1.PersistentVolumeClaimCondition{
			Type: pending, Status: corev1.ConditionTrue, LastTransitionTime: metav1.Now(),
			Message: "Waiting for the node to grow the volume, which happens while a pod uses it.",
		})
	case !grows && asked:
		status.Conditions = slices.DeleteFunc(status.Conditions, is)
	}
}

// growthRemedy says how to end a refused growth.
func growthRemedy(s *store.Snapshot, v *corev1.PersistentVolume, claim *corev1.PersistentVolumeClaim) string {
	least := claims.LowestRequest(claim)
	if why, err := noRoomToGrow(s, v, claim, least); err != nil || why != "" {
		return "free space on the node"
	}
	return fmt.Sprintf("free space on the node, or lower spec.resources.requests.storage to %s (it must stay above the capacity of %s)",
		least, claim.Status.Capacity.Storage())
}

// noRoomToGrow returns why a local volume cannot get a size, or "". A replicated volume needs the room on both nodes.
func noRoomToGrow(
	s *store.Snapshot, v *corev1.PersistentVolume, claim *corev1.PersistentVolumeClaim, size *resource.Quantity,
) (string, error) {
	more := claims.Bytes(size) - claims.Bytes(v.Spec.Capacity.Storage())
	if more <= 0 {
		return "", nil
	}
	volumes, err := store.List[*corev1.PersistentVolume](s, volumesResource, "")
	if err != nil {
		return "", err
	}
	names := []string{claims.LocalNode(v)}
	if r, replicated := claims.ReplicationOf(v); replicated {
		names = r.Nodes()
	}
	for _, name := range names {
		node, err := find[corev1.Node](s, api.Key{Resource: "nodes", Name: name})
		if err != nil || node == nil {
			return fmt.Sprintf("node %s does not exist, so it has no room", name), err
		}
		if why := cmp.Or(lacksRoom(node, volumes, more), exceedsQuota(s, claim, node), evadesQuota(s, claim, volumes, name)); why != "" {
			return why, nil
		}
	}
	return "", nil
}

// waitsForRoom reports whether a claim requests more than its local volume has.
func waitsForRoom(v *corev1.PersistentVolume, claim *corev1.PersistentVolumeClaim) bool {
	return claims.LocalNode(v) != "" && claim.Spec.Resources.Requests.Storage().Cmp(*v.Spec.Capacity.Storage()) > 0
}
