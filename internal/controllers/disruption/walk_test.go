package disruption

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	policyv1 "k8s.io/api/policy/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/intstr"
	"k8s.io/utils/ptr"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/kinds"
	"github.com/wherry-project/wherry/internal/api/podstate"
	"github.com/wherry-project/wherry/internal/apiserver"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/reconcile"
	"github.com/wherry-project/wherry/internal/store"
	"github.com/wherry-project/wherry/internal/testkit/testcluster"
	"github.com/wherry-project/wherry/internal/testkit/walk"
)

// needed is the number of pods that the budget of a budgetWalk keeps.
const needed = 3

// budgetWalk is an API server with a budget. It is also the writer of the controller, and makes some of its
// writes fail.
type budgetWalk struct {
	injected          testcluster.Faults
	*apiserver.Direct // as the controller
	t                 *testing.T
	st                *store.Local
	server            *apiserver.Server
	admin             *apiserver.Direct
	ctrl              reconcile.Controller
	rand              *walk.Walk
	// seen is the snapshot that the controller uses, which may be old.
	seen    *store.Snapshot
	fails   int // of 100 writes
	pods    int
	granted int
}

// Event ignores Events.
func (w *budgetWalk) Event(api.Object, string, string, string) {}

// UpdateStatus fails at times, with or without an effect.
func (w *budgetWalk) UpdateStatus(ctx context.Context, obj api.Object) (api.Object, error) {
	fails, lost := w.rand.IntN(100) < w.fails, w.rand.IntN(2) == 0
	if fails && !lost {
		return nil, w.injected.Next()
	}
	out, err := w.Direct.UpdateStatus(ctx, obj)
	if fails {
		return nil, w.injected.Next()
	}
	return out, err
}

func newBudgetWalk(t *testing.T, r *walk.Walk, fails int) *budgetWalk {
	codec := api.NewCodec(kinds.Table(), 1<<20)
	w := &budgetWalk{t: t, st: store.NewLocal(codec), rand: r, fails: fails}
	w.server = testcluster.New(t, apiserver.Config{Store: r.Store(w.st), Codec: codec, Roles: reconcile.Roles(Identity)})
	w.Direct, w.admin = w.server.As(Identity.User), w.server.As(testcluster.Admin)
	w.ctrl = New(w, w)
	b := &policyv1.PodDisruptionBudget{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "web"}}
	b.Spec.MinAvailable = ptr.To(intstr.FromInt32(needed))
	b.Spec.Selector = &metav1.LabelSelector{MatchLabels: map[string]string{"app": "web"}}
	if _, err := w.admin.Create(t.Context(), b); err != nil {
		t.Fatal(err)
	}
	w.seen = w.st.Mem().Snapshot()
	return w
}

func (w *budgetWalk) list() []*corev1.Pod {
	pods, err := store.List[*corev1.Pod](w.st.Mem().Snapshot(), "pods", "default")
	if err != nil {
		w.t.Fatal(err)
	}
	return pods
}

func (w *budgetWalk) healthy() int {
	n := 0
	for _, p := range w.list() {
		if podstate.Active(p) && podstate.Ready(p) {
			n++
		}
	}
	return n
}

func (w *budgetWalk) reconcile() {
	_, err := w.ctrl.Reconcile(w.rand.Context(w.t.Context()), w.seen, reconcile.Key{Namespace: "default", Name: "web"})
	if err != nil && !errors.Is(err, testcluster.ErrInjected) && !errors.Is(err, apierr.ErrConflict) {
		w.t.Fatal(err)
	}
}

// start adds a ready pod.
func (w *budgetWalk) start() {
	w.pods++
	p := &corev1.Pod{
		ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: fmt.Sprint("p", w.pods), Labels: map[string]string{"app": "web"}},
		Spec:       corev1.PodSpec{NodeName: "n1", Containers: []corev1.Container{{Name: "c", Image: "i"}}}}
	obj, err := w.admin.Create(w.t.Context(), p)
	if err != nil {
		w.t.Fatal(err)
	}
	p = obj.DeepCopyObject().(*corev1.Pod)
	p.Status.Phase = corev1.PodRunning
	podstate.SetCondition(p, corev1.PodCondition{Type: corev1.PodReady, Status: corev1.ConditionTrue, LastTransitionTime: metav1.Now()})
	if _, err := w.admin.UpdateStatus(w.t.Context(), p); err != nil {
		w.t.Fatal(err)
	}
}

func podKey(p *corev1.Pod) api.Key {
	return api.Key{Resource: "pods", Namespace: p.Namespace, Name: p.Name}
}

// end removes a pod that is being deleted, as its node does.
func (w *budgetWalk) end(p *corev1.Pod) {
	zero := int64(0)
	if err := w.admin.Delete(w.t.Context(), podKey(p), metav1.DeleteOptions{GracePeriodSeconds: &zero}); err != nil {
		w.t.Fatal(err)
	}
}

// evict requests an eviction, and checks that the budget holds if it is granted.
func (w *budgetWalk) evict(p *corev1.Pod) {
	at := api.Target{Version: "v1", Resource: "pods", Namespace: p.Namespace, Name: p.Name, Subresource: "eviction"}
	e := &policyv1.Eviction{ObjectMeta: metav1.ObjectMeta{Namespace: p.Namespace, Name: p.Name}}
	_, err := w.server.Create(w.t.Context(), testcluster.Admin, at, e, api.WriteOptions{})
	switch {
	case apierr.StatusOf(err).Code == 429:
	case err != nil:
		w.t.Fatal(err)
	default:
		w.granted++
		if n := w.healthy(); n < needed {
			w.t.Fatalf("%d healthy pods are left after an eviction, %d are needed", n, needed)
		}
	}
}

func (w *budgetWalk) step() {
	pods := w.list()
	switch n := w.rand.IntN(10); {
	case n < 2:
		w.reconcile()
	case n < 4:
		w.seen = w.st.Mem().Snapshot()
		w.reconcile()
	case len(pods) < 6:
		w.start()
	default:
		if p := pods[w.rand.IntN(len(pods))]; p.DeletionTimestamp != nil {
			w.end(p)
		} else {
			w.evict(p)
		}
	}
	time.Sleep(time.Second)
}

// TestWalk evicts pods at random moments, while the controller works with old snapshots and its writes
// fail. The budget must hold after every eviction.
func TestWalk(t *testing.T) {
	for _, fails := range []int{0, 30} {
		walk.Plan{Seeds: 5, Replay: fails > 0}.Run(t, func(t *testing.T, r *walk.Walk) {
			w := newBudgetWalk(t, r, fails)
			for range 400 {
				w.step()
			}
			if w.granted < 10 {
				t.Errorf("%d evictions were granted", w.granted)
			}
			w.fails, w.seen = 0, w.st.Mem().Snapshot()
			w.reconcile()
			key := api.Key{Resource: resource, Namespace: "default", Name: "web"}
			b, err := store.Get[*policyv1.PodDisruptionBudget](w.st.Mem().Snapshot(), key)
			n := int32(w.healthy())
			if err != nil || b.Status.CurrentHealthy != n || b.Status.DisruptionsAllowed != max(0, n-needed) {
				t.Errorf("%d healthy pods, status %+v, %v", n, b.Status, err)
			}
		})
	}
}
