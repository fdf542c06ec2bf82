package storage

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/base/wake"
	"github.com/wherry-project/wherry/internal/node/replicaworker"
	"github.com/wherry-project/wherry/internal/nodeapi/assignment"
	"github.com/wherry-project/wherry/internal/volumes"
	"github.com/wherry-project/wherry/internal/volumes/local"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
)

// grower does the node's part of expanding claims.
type grower struct {
	mounts     Volumes
	link       Link
	events     Events
	log        *slog.Logger
	assigned   *assigned
	replicas   *replicaworker.Set
	background *background

	// failed has the last failure for each volume that is not replicated. Only the loop of Storage.Run uses it.
	failed map[string]growthFailure
}

// growthFailure is the time of a failed expansion, and the pods that had the claim.
type growthFailure struct {
	time  time.Time
	users sets.Set[types.UID]
}

// growth is a claim that grows, with its volume.
type growth struct {
	claim  *corev1.PersistentVolumeClaim
	volume *corev1.PersistentVolume
}

// grownClaims returns the claims whose volumes have grown since the node reported their sizes.
func grownClaims(objects assignment.Objects) []growth {
	getVolume := func(name string) (*corev1.PersistentVolume, error) {
		if v, ok := assignment.Get[*corev1.PersistentVolume](objects, "", name); ok {
			return v, nil
		}
		return nil, apierr.NotFound("persistentvolumes", name)
	}
	var out []growth
	for _, c := range all[*corev1.PersistentVolumeClaim](objects) {
		v, err := claims.VolumeOf(c, getVolume)
		pending := hasCondition(c, corev1.PersistentVolumeClaimFileSystemResizePending) || claims.AwaitsNodeResize(c)
		if err == nil && c.Status.Phase == corev1.ClaimBound && pending {
			out = append(out, growth{c, v})
		}
	}
	return out
}

func hasCondition(c *corev1.PersistentVolumeClaim, t corev1.PersistentVolumeClaimConditionType) bool {
	return slices.ContainsFunc(c.Status.Conditions, func(cond corev1.PersistentVolumeClaimCondition) bool { return cond.Type == t })
}

// grow grows a claim's volume, unless that has failed within growRetryDelay. A new pod ends that delay, because its mount may have
// grown the volume.
func (g *grower) grow(ctx context.Context, next growth) {
	if claims.Replicated(next.volume) {
		g.growReplicated(ctx, next)
		return
	}
	users := g.usersOf(next.claim)
	if last := g.failed[next.volume.Name]; time.Since(last.time) < growRetryDelay && last.users.Equal(users) {
		return
	}
	delete(g.failed, next.volume.Name)
	if !g.tryGrowth(ctx, next) {
		g.failed[next.volume.Name] = growthFailure{time: time.Now(), users: users}
	}
}

func (g *grower) usersOf(claim *corev1.PersistentVolumeClaim) sets.Set[types.UID] {
	users := sets.New[types.UID]()
	for _, pod := range list[*corev1.Pod](g.assigned) {
		if claims.InUse(claim, pod) {
			users.Insert(pod.UID)
		}
	}
	return users
}

// growReplicated grows the file system once the workers have grown both replicas and the device.
func (g *grower) growReplicated(ctx context.Context, next growth) {
	if g.replicas.Size(claims.Handle(next.volume)) < next.volume.Spec.Capacity.Storage().Value() {
		return
	}
	g.background.start(next.volume, func() {
		if !g.tryGrowth(ctx, next) {
			wake.Sleep(ctx, growRetryDelay)
		}
	})
}

// tryGrowth records an Event if a volume cannot grow, and reports whether the next attempt may follow at once.
func (g *grower) tryGrowth(ctx context.Context, next growth) bool {
	err := g.growVolume(ctx, next)
	// These attempts are repeated when the newer claim arrives, or when a suspended volume resumes.
	if err == nil || errors.Is(err, apierr.ErrConflict) || errors.Is(err, local.ErrSuspended) {
		return true
	}
	g.events.Event(next.claim, corev1.EventTypeWarning, "VolumeResizeFailed",
		fmt.Sprintf("NodeExpandVolume failed for volume %q: %v", next.volume.Name, err))
	if claims.AwaitsNodeResize(next.claim) {
		logFailure(ctx, g.log, "report a failed expansion failed", next.volume.Name, g.reportGrowthError(ctx, next.claim, err))
	}
	return false
}

// reportGrowthError tells a CSI driver's resizer about a failure. The resizer accepts a smaller size after an infeasible size.
func (g *grower) reportGrowthError(ctx context.Context, c *corev1.PersistentVolumeClaim, failure error) error {
	ctx, cancel := context.WithTimeout(ctx, volumeTimeout)
	defer cancel()
	state := corev1.PersistentVolumeClaimNodeResizeInProgress
	lowered := c.Spec.Resources.Requests.Storage().Cmp(*c.Status.AllocatedResources.Storage()) < 0 // the user has given up on this size
	if lowered || errors.Is(failure, volumes.ErrInfeasible) {
		state = corev1.PersistentVolumeClaimNodeResizeInfeasible
	}
	if hasCondition(c, corev1.PersistentVolumeClaimNodeResizeError) && c.Status.AllocatedResourceStatuses[corev1.ResourceStorage] == state {
		return nil
	}
	conditions := slices.DeleteFunc(slices.Clone(c.Status.Conditions), func(c corev1.PersistentVolumeClaimCondition) bool {
		return c.Type == corev1.PersistentVolumeClaimNodeResizeError
	})
	conditions = append(conditions, corev1.PersistentVolumeClaimCondition{
		Type:               corev1.PersistentVolumeClaimNodeResizeError,
		Status:             corev1.ConditionTrue,
		LastTransitionTime: metav1.Now(),
		Message:            fmt.Sprintf("failed to expand pvc with %.*s", claims.MaxResizeError/8, failure),
	})
	return patchClaimStatus(ctx, g.link, c, map[string]any{
		"conditions":                conditions,
		"allocatedResourceStatuses": map[corev1.ResourceName]corev1.ClaimResourceStatus{corev1.ResourceStorage: state},
	})
}

// growVolume grows a volume that a pod uses, and reports its new size.
func (g *grower) growVolume(ctx context.Context, next growth) error {
	p, err := Persistent(next.volume)
	if err != nil {
		return err
	}
	if src := next.volume.Spec.CSI; src != nil {
		secret := func(namespace, name string) (*corev1.Secret, bool) {
			return get[*corev1.Secret](g.assigned, namespace, name)
		}
		if p.Secrets.Expand, err = SecretData(secret, src.NodeExpandSecretRef); err != nil {
			return err
		}
	}
	size, err := g.mounts.Expand(ctx, *p)
	if err != nil || size == 0 {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, volumeTimeout)
	defer cancel()
	left := slices.DeleteFunc(slices.Clone(next.claim.Status.Conditions), endsWithGrowth)
	return patchClaimStatus(ctx, g.link, next.claim, map[string]any{
		"capacity":                  corev1.ResourceList{corev1.ResourceStorage: next.capacity(size)},
		"conditions":                left,
		"allocatedResourceStatuses": nil,
	})
}

// capacity returns the claim's capacity for a volume of size bytes, without the driver's rounding. A built-in volume exceeds its
// spec if the request was lowered after the node had taken the space.
func (g growth) capacity(size int64) resource.Quantity {
	limit := g.volume.Spec.Capacity.Storage()
	if allocated := g.claim.Status.AllocatedResources.Storage(); claims.Home(g.volume) != "" && allocated.Cmp(*limit) > 0 {
		limit = allocated
	}
	if size >= limit.Value() {
		return *limit
	}
	return *resource.NewQuantity(size, resource.BinarySI)
}

// endsWithGrowth reports whether a claim's condition is obsolete once its volume has grown.
func endsWithGrowth(c corev1.PersistentVolumeClaimCondition) bool {
	switch c.Type {
	case corev1.PersistentVolumeClaimFileSystemResizePending, corev1.PersistentVolumeClaimResizing,
		corev1.PersistentVolumeClaimNodeResizeError:
		return true
	}
	return claims.IsNearlyFull(c)
}
