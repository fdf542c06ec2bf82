package volume

import (
	"context"
	"fmt"
	"slices"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/api/claims"
)

// grow gives a volume of the built-in driver the size that its claim requests. The node then grows the file system
// and writes the new size to the claim's status; a condition in status requests this step. If the request was
// lowered again, because the node has no room, the volume keeps its size.
func (c *controller) grow(
	ctx context.Context, v *corev1.PersistentVolume, claim *corev1.PersistentVolumeClaim, status *corev1.PersistentVolumeClaimStatus,
) error {
	size, has := *claim.Spec.Resources.Requests.Storage(), claim.Status.Capacity.Storage()
	grows := size.Cmp(*has) > 0
	if !grows {
		size = *has
	}
	if claims.LocalNode(v) == "" {
		if grows && size.Cmp(*v.Spec.Capacity.Storage()) > 0 && len(claim.Status.Conditions) == 0 {
			c.events.Event(claim, corev1.EventTypeNormal, "ExternalExpanding", "waiting for an external controller to expand this PVC")
		}
		return nil
	}
	if v.Spec.Capacity.Storage().Cmp(size) != 0 {
		next := v.DeepCopy()
		next.Spec.Capacity[corev1.ResourceStorage] = size
		if _, err := c.write.Update(ctx, next); err != nil {
			return fmt.Errorf("set the size of volume %s: %w", v.Name, err)
		}
	}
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
	return nil
}
