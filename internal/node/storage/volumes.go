package storage

import (
	"context"
	"errors"
	"fmt"
	"math/bits"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	wherryv1 "github.com/wherry-project/wherry/gen/wherry/v1"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/base/wake"
	"github.com/wherry-project/wherry/internal/nodeapi/assignment"
	"github.com/wherry-project/wherry/internal/volumes"
	"github.com/wherry-project/wherry/internal/volumes/local"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
)

const (
	// volumesEvery is how often the trash is swept and failed operations are retried.
	volumesEvery = 20 * time.Second
	// growRetryDelay is the delay after a failed expansion.
	growRetryDelay = time.Minute
	// volumeTimeout limits the API requests about one volume.
	volumeTimeout = 30 * time.Second
)

// Run reports nearly full claims, grows the volumes of expanded claims and removes the data of deleted volumes, until ctx ends.
func (s *Storage) Run(ctx context.Context) {
	defer s.background.Wait()
	s.background.Go(func() { s.watchLevels(ctx) })
	failed := map[string]time.Time{} // volumes that could not be grown
	var reminded reminder
	for tick := time.Tick(volumesEvery); wake.Wait(ctx, s.volumesChanged, tick); {
		s.mu.Lock()
		grown := grownClaims(s.objects)
		deleted := deletedVolumes(s.objects, s.cfg.Node)
		if !s.synced { // a volume may have been restored since the checkpoint was written
			deleted = nil
		}
		s.mu.Unlock()
		for _, g := range grown {
			switch {
			case claims.Replicated(g.volume):
				s.growReplicated(ctx, g)
			case time.Since(failed[g.volume.Name]) >= growRetryDelay:
				delete(failed, g.volume.Name)
				if !s.tryGrowth(ctx, g) {
					failed[g.volume.Name] = time.Now()
				}
			}
		}
		for _, v := range deleted {
			remove := func() { s.logVolume(ctx, "remove volume failed", v.Name, s.removeVolume(ctx, v)) }
			if claims.Replicated(v) {
				s.inBackground(v, remove)
			} else {
				remove()
			}
		}
		s.logVolume(ctx, "mark volumes with data failed", "", s.markUsed(ctx))
		s.logVolume(ctx, "purge deleted volumes failed", "", s.cfg.Local.Sweep(time.Now()))
		reminded = s.remind(reminded)
		if len(deleted) > 0 {
			s.cfg.StatusChanged.Send()
		}
	}
}

func (s *Storage) logVolume(ctx context.Context, what, volume string, err error) {
	if err != nil && ctx.Err() == nil && !errors.Is(err, apierr.ErrUnavailable) && !errors.Is(err, local.ErrNoDirectory) {
		s.cfg.Log.Warn(what, "volume", volume, "err", err)
	}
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

// tryGrowth records an Event if a volume cannot grow, and reports whether the next attempt may follow at once.
func (s *Storage) tryGrowth(ctx context.Context, g growth) bool {
	err := s.growVolume(ctx, g)
	// These attempts are repeated when the newer claim arrives, or when a suspended volume resumes.
	if err == nil || errors.Is(err, apierr.ErrConflict) || errors.Is(err, local.ErrSuspended) {
		return true
	}
	s.cfg.Events.Event(g.claim, corev1.EventTypeWarning, "VolumeResizeFailed",
		fmt.Sprintf("NodeExpandVolume failed for volume %q: %v", g.volume.Name, err))
	if claims.AwaitsNodeResize(g.claim) {
		s.logVolume(ctx, "report a failed expansion failed", g.volume.Name, s.reportGrowthError(ctx, g.claim, err))
	}
	return false
}

// reportGrowthError tells a CSI driver's resizer about a failure. The resizer accepts a smaller size after an infeasible size.
func (s *Storage) reportGrowthError(ctx context.Context, c *corev1.PersistentVolumeClaim, failure error) error {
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
	return s.patchClaimStatus(ctx, c, map[string]any{
		"conditions":                conditions,
		"allocatedResourceStatuses": map[corev1.ResourceName]corev1.ClaimResourceStatus{corev1.ResourceStorage: state},
	})
}

// growVolume grows a volume that a pod uses, and reports its new size.
func (s *Storage) growVolume(ctx context.Context, g growth) error {
	p, err := Persistent(g.volume)
	if err != nil {
		return err
	}
	if src := g.volume.Spec.CSI; src != nil {
		secret := func(namespace, name string) (*corev1.Secret, bool) { return get[*corev1.Secret](s, namespace, name) }
		if p.Secrets.Expand, err = SecretData(secret, src.NodeExpandSecretRef); err != nil {
			return err
		}
	}
	size, err := s.cfg.Volumes.Expand(ctx, *p)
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
		return c.Type == corev1.PersistentVolumeClaimFileSystemResizePending || c.Type == corev1.PersistentVolumeClaimResizing ||
			c.Type == corev1.PersistentVolumeClaimNodeResizeError || claims.IsNearlyFull(c)
	})
	return s.patchClaimStatus(ctx, g.claim, map[string]any{
		"capacity":                  corev1.ResourceList{corev1.ResourceStorage: capacity},
		"conditions":                left,
		"allocatedResourceStatuses": nil,
	})
}

// deletedVolumes returns the volumes whose data the node has to remove. A deleted volume keeps its data, and stays usable,
// as long as a claim is bound to it.
func deletedVolumes(objects assignment.Objects, node string) []*corev1.PersistentVolume {
	var out []*corev1.PersistentVolume
	for _, v := range all[*corev1.PersistentVolume](objects) {
		if v.DeletionTimestamp != nil && slices.Contains(v.Finalizers, claims.DataFinalizer) &&
			!slices.Contains(v.Finalizers, claims.VolumeFinalizer) && claims.Home(v) == node {
			out = append(out, v)
		}
	}
	return out
}

// removeVolume releases a volume's data, and removes the finalizer that protects the data.
func (s *Storage) removeVolume(ctx context.Context, v *corev1.PersistentVolume) error {
	if err := s.release(ctx, v); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, volumeTimeout)
	defer cancel()
	left := slices.DeleteFunc(slices.Clone(v.Finalizers), func(f string) bool { return f == claims.DataFinalizer })
	return s.cfg.Link.Patch(ctx, &wherryv1.Target{Version: "v1", Resource: "persistentvolumes", Name: v.Name},
		wherryv1.PatchType_PATCH_TYPE_MERGE,
		map[string]any{"metadata": map[string]any{"uid": v.UID, "resourceVersion": v.ResourceVersion, "finalizers": left}})
}

// Capacity returns the space for local volumes in bytes, rounded down to 6 significant bits so that it rarely changes. Data
// without a volume reduce the capacity, since the scheduler does not know them.
func (s *Storage) Capacity() (int64, error) {
	size, err := s.cfg.Local.Capacity()
	if err != nil || size <= 0 {
		return 0, err
	}
	orphans, err := s.orphans()
	if err != nil {
		return 0, err
	}
	size = max(size-local.SizeOf(orphans), 0)
	low := max(bits.Len64(uint64(size))-6, 0)
	return size >> low << low, nil
}
