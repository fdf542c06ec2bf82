package storage

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/base/wake"
	"github.com/wherry-project/wherry/internal/nodeapi/assignment"
	"github.com/wherry-project/wherry/internal/volumes"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
)

const (
	// levelsEvery is how often the claims that grow by themselves are measured.
	levelsEvery = 2 * time.Second
	// A claim is nearly full from fullLevel on, and until it is below roomyLevel. The gap limits the writes.
	fullLevel  = 0.75
	roomyLevel = 0.70
)

// levelWatch measures the claims that grow by themselves.
type levelWatch struct {
	mounts   Volumes
	link     Link
	log      *slog.Logger
	assigned *assigned
}

// run maintains the condition claims.NearlyFull, until ctx ends. It sleeps while no claim grows by itself.
func (w *levelWatch) run(ctx context.Context) {
	for wake.Wait(ctx, w.assigned.growingChanged, nil) {
		for growing := w.assigned.growingClaims(); len(growing) > 0; growing = w.assigned.growingClaims() {
			pause := levelsEvery
			for _, g := range growing {
				if err := w.report(ctx, g); err != nil && !errors.Is(err, apierr.ErrConflict) {
					logFailure(ctx, w.log, "report the fill level of a claim failed", g.volume.Name, err)
					pause = volumesEvery
				}
			}
			if !wake.Sleep(ctx, pause) {
				return
			}
		}
	}
}

// growingClaims returns the claims that grow by themselves and whose data are on this node.
func (a *assigned) growingClaims() (out []growth) {
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, c := range all[*corev1.PersistentVolumeClaim](a.objects) {
		if !claims.Grows(c) || c.Status.Phase != corev1.ClaimBound {
			continue
		}
		v := claims.VolumeIn(c, func(name string) *corev1.PersistentVolume {
			v, _ := assignment.Get[*corev1.PersistentVolume](a.objects, "", name)
			return v
		})
		if v != nil && claims.Home(v) == a.node {
			out = append(out, growth{c, v})
		}
	}
	return out
}

// report adds or removes a claim's condition. The write fails if the claim has changed since before the
// measurement, so a level of the former size cannot make the claim grow again.
func (w *levelWatch) report(ctx context.Context, g growth) error {
	ctx, cancel := context.WithTimeout(ctx, volumeTimeout)
	defer cancel()
	st, err := w.mounts.Usage(ctx, g.volume.Name)
	if err != nil || st == nil {
		return err
	}
	conditions := slices.Clone(g.claim.Status.Conditions)
	switch reported := claims.NearlyFullOf(g.claim) != nil; {
	case !reported && fillLevel(st) >= fullLevel:
		conditions = append(conditions, corev1.PersistentVolumeClaimCondition{
			Type:               claims.NearlyFull,
			Status:             corev1.ConditionTrue,
			LastTransitionTime: metav1.Now(),
		})
	case reported && fillLevel(st) < roomyLevel:
		conditions = slices.DeleteFunc(conditions, claims.IsNearlyFull)
	default:
		return nil
	}
	return patchClaimStatus(ctx, w.link, g.claim, map[string]any{"conditions": conditions})
}

// fillLevel returns the used part of a volume's bytes or of its inodes, whichever is larger.
func fillLevel(st *volumes.Stats) float64 {
	part := func(used, free int64) float64 { return float64(used) / float64(max(used+free, 1)) }
	return max(part(st.Used, st.Available), part(st.InodesUsed, st.InodesFree))
}

// patchClaimStatus changes fields of a claim's status, unless the claim has changed.
func patchClaimStatus(ctx context.Context, link Link, c *corev1.PersistentVolumeClaim, status map[string]any) error {
	t := &wherryv1.Target{Version: "v1", Resource: "persistentvolumeclaims", Namespace: c.Namespace, Name: c.Name, Subresource: "status"}
	return link.Patch(ctx, t, wherryv1.PatchType_PATCH_TYPE_MERGE, map[string]any{
		"metadata": map[string]any{"uid": c.UID, "resourceVersion": c.ResourceVersion},
		"status":   status,
	})
}
