package volumetransfer

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/store"
	"github.com/wherry-project/wherry/internal/testkit/faketime"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
)

// replacementTest runs a test in a simulation in which the undelete of requestReplacement has been requested.
func replacementTest(t *testing.T, name string, test func(*simulation)) {
	t.Run(name, func(t *testing.T) {
		faketime.Test(t, func(t *testing.T) {
			w := newCluster(t).newSimulation(t)
			w.mountable = []string{"since", "old"}
			w.requestReplacement()
			test(w)
		})
	})
}

func (w *simulation) wantOutcome(want outcome) {
	w.t.Helper()
	if diff := cmp.Diff(want, w.outcome()); diff != "" {
		w.fail("outcome (-want +got):\n%s\ntransfer %+v", diff, claims.TransferOf(w.volume()))
	}
}

// limitClaims creates a quota for the number of claims.
func (w *simulation) limitClaims(n string) {
	w.create(&corev1.ResourceQuota{
		ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: w.name},
		Spec: corev1.ResourceQuotaSpec{
			Hard: corev1.ResourceList{corev1.ResourcePersistentVolumeClaims: resource.MustParse(n)},
		},
	})
}

// awaitFreeName runs rounds until the present claim has been deleted.
func (w *simulation) awaitFreeName() {
	for range 10 {
		w.round()
		if w.claim() == nil {
			return
		}
	}
	w.fail("the present claim stays: %+v", claims.TransferOf(w.volume()))
}

func (w *simulation) rounds(n int) {
	for range n {
		w.round()
	}
}

func TestReplacementThatWouldBeRefused(t *testing.T) {
	replacementTest(t, "an exceeded quota", func(w *simulation) {
		present := w.claim().UID
		w.limitClaims("0")
		w.settle()
		w.wantOutcome(outcome{State: claims.Failed, Mounted: "since", Home: "old", Claim: true, Pod: true, Retained: true})
		if problem := claims.TransferOf(w.volume()).Problem; !strings.Contains(problem, "exceeded quota") {
			w.fail("the problem is %q, want the quota", problem)
		}
		former, err := getVolume(w.snapshot(), w.name+"-since")
		w.check(err)
		if claim := w.claim(); claim.UID != present || claim.DeletionTimestamp != nil || former.Annotations[claims.Replaced] != "" {
			w.fail("the present claim is %v with the volume %v, want them unchanged", claim, former)
		}
	})
	replacementTest(t, "a full quota counts the claim only once", func(w *simulation) {
		w.limitClaims("1")
		w.settle()
		w.wantOutcome(replacedOutcome)
	})
}

// TestNoPodStaysWithReplacedData lets an undelete fail after it has deleted the present claim. The pod has to
// go all the same, or it would keep writing to a volume that is bound for the trash.
func TestNoPodStaysWithReplacedData(t *testing.T) {
	replacementTest(t, "the claim is refused for a while", func(w *simulation) {
		w.awaitFreeName()
		w.limitClaims("0")
		w.rounds(5)
		w.wantOutcome(outcome{State: claims.Claiming, Home: "old"})
		w.delete(w.key("resourcequotas"))
		w.settle()
		w.wantOutcome(replacedOutcome)
	})
	replacementTest(t, "another claim takes the name", func(w *simulation) {
		w.awaitFreeName()
		w.create(newClaim(w.name, "another"))
		w.settle()
		w.wantOutcome(outcome{State: claims.Failed, Home: "old", Claim: true, Retained: true})
	})
	replacementTest(t, "the volume is deleted", func(w *simulation) {
		w.awaitFreeName()
		w.delete(api.Key{Resource: volumesResource, Name: w.name})
		w.round()
		w.wantOutcome(outcome{State: claims.Failed, Home: "old", Retained: true})
	})
	replacementTest(t, "the transfer outlasts a refused eviction", func(w *simulation) {
		b := newBudget(w)
		b.disrupted = true
		w.awaitFreeName()
		w.create(newClaim(w.name, "another"))
		w.rounds(5)
		w.wantOutcome(outcome{State: claims.Claiming, Home: "old", Claim: true, Pod: true})
		b.disrupted = false
		w.settle()
		w.wantOutcome(outcome{State: claims.Failed, Home: "old", Claim: true, Retained: true})
	})
}

// budget stands in for a PodDisruptionBudget that lets one pod be unavailable.
type budget struct {
	Writer
	disrupted bool
	evicted   []string
}

func newBudget(w *simulation) *budget {
	b := &budget{Writer: w.controller.write}
	w.controller.write = b
	return b
}

func (b *budget) Evict(ctx context.Context, pod *corev1.Pod) error {
	if b.disrupted {
		return apierr.Forbidden("pods", pod.Name, errors.New("the budget is used up"))
	}
	b.disrupted = true
	b.evicted = append(b.evicted, pod.Name)
	return b.Writer.Evict(ctx, pod)
}

// TestReplacementWithBudget has two pods. The second can be evicted only when the successor of the first has
// started, and that successor must stay.
func TestReplacementWithBudget(t *testing.T) {
	replacementTest(t, "one pod after the other", func(w *simulation) {
		w.create(newPod(w.name+"-second", w.home, w.name))
		b := newBudget(w)
		for i := range 20 {
			w.round()
			if b.disrupted && w.mounted() == "old" {
				w.create(newPod(fmt.Sprint("successor", i), w.home, w.name))
				b.disrupted = false
			}
		}
		w.wantOutcome(replacedOutcome)
		if diff := cmp.Diff([]string{w.name, w.name + "-second"}, b.evicted); diff != "" {
			w.fail("evicted pods (-want +got):\n%s", diff)
		}
	})
}

func TestLatePodOnTheFormerNodeIsEvicted(t *testing.T) {
	replacementTest(t, "the scheduler binds it after the claim's deletion", func(w *simulation) {
		w.awaitFreeName()
		w.round()
		w.create(newPod("late", w.other, w.name))
		w.settle()
		late, err := store.Get[*corev1.Pod](w.snapshot(), api.Key{Resource: "pods", Namespace: "default", Name: "late"})
		w.check(err)
		if late.DeletionTimestamp == nil {
			w.fail("the pod stays on a node that does not have the volume")
		}
	})
}
