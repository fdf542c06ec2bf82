package volume

import (
	"context"
	"errors"
	"fmt"
	"slices"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/store"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
)

// obstacle is why a claim cannot grow. The zero value means that nothing is in its way.
type obstacle struct{ reason, message string }

// growFull raises the request of a bound claim that its node calls nearly full, or writes into the condition why it cannot.
// The node removes the condition together with its report of the new size, so each measurement causes one step.
func (c *controller) growFull(
	ctx context.Context, s *store.Snapshot, v *corev1.PersistentVolume, claim *corev1.PersistentVolumeClaim,
) (blocked bool, err error) {
	if claims.NearlyFullOf(claim) == nil {
		return false, nil
	}
	next := claim.DeepCopy()
	if !claims.Grows(claim) || claims.LocalNode(v) == "" {
		next.Status.Conditions = slices.DeleteFunc(next.Status.Conditions, claims.IsNearlyFull)
		return false, c.claimStatus(ctx, claim, next)
	}
	var found obstacle
	if !claims.Resizing(claim) && claim.DeletionTimestamp == nil && !claims.TransferOf(v).Active() {
		found, err = c.raiseRequest(ctx, s, v, claim)
		if err != nil || found.reason == "" {
			return false, err
		}
	}
	condition := claims.NearlyFullOf(next)
	isNew := found.reason != "" && found.reason != condition.Reason
	condition.Reason = found.reason
	condition.Message = found.message
	if err := c.claimStatus(ctx, claim, next); err != nil {
		return false, err
	}
	if isNew {
		c.events.Event(claim, corev1.EventTypeWarning, "VolumeCannotGrow", "The volume is nearly full, but "+found.message)
	}
	return found.reason != "", nil
}

// raiseRequest gives a claim the largest of its next sizes that the node and admission accept. Asking admission covers
// quotas, LimitRanges and policies alike. If no size is accepted, raiseRequest returns the obstacle of the smallest.
func (c *controller) raiseRequest(
	ctx context.Context, s *store.Snapshot, v *corev1.PersistentVolume, claim *corev1.PersistentVolumeClaim,
) (obstacle, error) {
	has := claim.Status.Capacity.Storage()
	limit := claims.GrowthLimit(claim)
	if limit != nil && limit.Cmp(*has) <= 0 {
		return obstacle{claims.GrowthLimitReached, fmt.Sprintf("its annotation %s limits it to %s", claims.Grow, limit)}, nil
	}
	var last obstacle
	for _, size := range nextSizes(has, limit) {
		if why, err := noRoomToGrow(s, v, claim, &size); err != nil {
			return obstacle{}, err
		} else if why != "" {
			last = obstacle{claims.GrowthNoRoom, why}
			continue
		}
		next := claim.DeepCopy()
		next.Spec.Resources.Requests[corev1.ResourceStorage] = size
		_, err := c.resize.Update(ctx, next)
		if errors.Is(err, apierr.ErrForbidden) || errors.Is(err, apierr.ErrInvalid) {
			last = obstacle{claims.GrowthRefused, fmt.Sprintf("a request for %s is refused: %.500s", &size, err)}
			continue
		}
		if err == nil {
			c.events.Event(claim, corev1.EventTypeNormal, "VolumeGrowing",
				fmt.Sprintf("The volume is nearly full, so its request is raised from %s to %s", has, &size))
		}
		return obstacle{}, err
	}
	return last, nil
}

// nextSizes returns the sizes to which a claim may grow, largest first: by a half, a quarter, and so on. limit may be nil.
func nextSizes(has, limit *resource.Quantity) []resource.Quantity {
	const steps = 5
	var sizes []resource.Quantity
	for step := 1; step <= steps; step++ {
		more := max(claims.Bytes(has)>>step, 1)
		unit := int64(1 << 20)
		if more >= 1<<30 {
			unit = 1 << 30
		}
		size := resource.NewQuantity((claims.Bytes(has)+more+unit-1)/unit*unit, resource.BinarySI)
		if limit != nil && limit.Cmp(*size) < 0 {
			size = limit
		}
		sizes = append(sizes, *size)
	}
	return slices.CompactFunc(sizes, resource.Quantity.Equal)
}
