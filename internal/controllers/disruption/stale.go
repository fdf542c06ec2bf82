package disruption

import (
	"context"
	"errors"
	"fmt"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/podstate"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/base/wallclock"
	"github.com/wherry-project/wherry/internal/reconcile"
	"github.com/wherry-project/wherry/internal/store"
)

// Stale returns the controller that clears the condition DisruptionTarget of pods whose deletion has not
// begun two minutes later, for example because the evicting member failed in between.
func Stale(w reconcile.Writer) reconcile.Controller {
	return reconcile.Controller{
		Name: "stale disruption conditions",
		Inputs: []reconcile.Input{{Resource: "pods", Keys: func(e store.Event, s *store.Snapshot) []reconcile.Key {
			if e.New == nil {
				return nil
			}
			if p, err := store.Decode[*corev1.Pod](s, e.New); err != nil || !targeted(p) {
				return nil
			}
			return []reconcile.Key{reconcile.KeyOf(e.New)}
		}}},
		Reconcile: func(ctx context.Context, s *store.Snapshot, key reconcile.Key) (time.Duration, error) {
			p, err := store.Get[*corev1.Pod](s, api.Key{Resource: "pods", Namespace: key.Namespace, Name: key.Name})
			if err != nil || !targeted(p) {
				return 0, apierr.IgnoreNotFound(err)
			}
			since := podstate.Condition(p, corev1.DisruptionTarget).LastTransitionTime.Time
			if left := time.Until(since.Add(evictedWithin)); left > 0 && !wallclock.Ahead(since, time.Now()) {
				return left, nil
			}
			p = p.DeepCopy()
			podstate.SetCondition(p, corev1.PodCondition{
				Type: corev1.DisruptionTarget, Status: corev1.ConditionFalse, ObservedGeneration: p.Generation,
				LastTransitionTime: metav1.Time{Time: time.Now().Truncate(time.Second)},
			})
			if _, err := w.UpdateStatus(ctx, p); err != nil && !errors.Is(err, apierr.ErrNotFound) {
				return 0, fmt.Errorf("clear the condition DisruptionTarget: %w", err)
			}
			return 0, nil
		},
	}
}

// targeted reports whether a pod has the condition DisruptionTarget and keeps running. A node sets the
// condition long before the end of the pod.
func targeted(p *corev1.Pod) bool {
	c := podstate.Condition(p, corev1.DisruptionTarget)
	marked := c != nil && c.Status == corev1.ConditionTrue
	return marked && podstate.Active(p) && c.Reason != corev1.PodReasonTerminationByKubelet
}
