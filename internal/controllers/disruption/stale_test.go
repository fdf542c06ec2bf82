package disruption

import (
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/api/podstate"
	"github.com/wherry-project/wherry/internal/reconcile"
	"github.com/wherry-project/wherry/internal/store"
	"github.com/wherry-project/wherry/internal/testkit/faketime"
	"github.com/wherry-project/wherry/internal/testkit/walk"
)

// TestStale checks that a pod loses the condition DisruptionTarget after two minutes, unless its node
// set the condition.
func TestStale(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		w := newBudgetWalk(t, walk.New(t, 0), 0)
		for _, reason := range []string{"EvictionByEvictionAPI", corev1.PodReasonTerminationByKubelet} {
			w.start()
			p := w.list()[w.pods-1].DeepCopy()
			podstate.SetCondition(p, corev1.PodCondition{Type: corev1.DisruptionTarget, Status: corev1.ConditionTrue, Reason: reason,
				LastTransitionTime: metav1.Now()})
			if _, err := w.admin.UpdateStatus(t.Context(), p); err != nil {
				t.Fatal(err)
			}
		}
		c := Stale(w.Direct)
		for _, want := range []struct {
			requeueAfter         time.Duration
			evicted, ended, keys int
		}{{2 * time.Minute, 1, 1, 1}, {0, 0, 1, 0}} {
			snap := w.st.Mem().Snapshot()
			requeueAfter, err := c.Reconcile(t.Context(), snap, reconcile.Key{Namespace: "default", Name: "p1"})
			if err != nil || requeueAfter != want.requeueAfter {
				t.Errorf("again after %v, %v; want %v", requeueAfter, err, want.requeueAfter)
			}
			keys, targets := 0, [2]int{}
			for i, p := range w.list() {
				if podstate.Condition(p, corev1.DisruptionTarget).Status == corev1.ConditionTrue {
					targets[i]++
				}
				r, _ := w.st.Mem().Snapshot().Get(podKey(p))
				keys += len(c.Inputs[0].Keys(store.Event{New: r}, w.st.Mem().Snapshot()))
			}
			if targets != [2]int{want.evicted, want.ended} || keys != want.keys {
				t.Errorf("the conditions are %v, %d pods are watched; want %+v", targets, keys, want)
			}
			time.Sleep(want.requeueAfter)
		}
	})
}
