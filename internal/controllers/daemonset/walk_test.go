package daemonset

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/kinds"
	"github.com/wherry-project/wherry/internal/api/podstate"
	"github.com/wherry-project/wherry/internal/apiserver"
	"github.com/wherry-project/wherry/internal/reconcile"
	"github.com/wherry-project/wherry/internal/store"
	"github.com/wherry-project/wherry/internal/testkit/testcluster"
	"github.com/wherry-project/wherry/internal/testkit/walk"
)

// rolloutWalk is an API server whose nodes and scheduler work in small random steps. It is also the writer of
// the controller: it checks the rules at every write, and makes some writes fail.
type rolloutWalk struct {
	injected          testcluster.Faults
	*apiserver.Direct // as the controller
	t                 *testing.T
	st                *store.Local
	admin             *apiserver.Direct
	ctrl              reconcile.Controller

	mu    sync.Mutex
	rand  *walk.Walk
	fails int // of 100 writes
	// most is the largest number of nodes that the current update may leave without an available pod.
	most int
}

func newRolloutWalk(t *testing.T, strategy string, r *walk.Walk) *rolloutWalk {
	codec := api.NewCodec(kinds.Table(), 1<<20)
	w := &rolloutWalk{t: t, st: store.NewLocal(codec), rand: r}
	server := testcluster.New(t, apiserver.Config{Store: r.Store(w.st), Codec: codec, Roles: reconcile.Roles(Identity)})
	w.Direct, w.admin = server.As(Identity.User), server.As(testcluster.Admin)
	w.ctrl = New(w, w)
	for i := range 5 {
		w.node(fmt.Sprint("n", i))
	}
	d := daemon(strategy)
	d.UID, d.Generation = "", 0
	w.must(w.admin.Create(t.Context(), d))
	return w
}

// Event ignores Events.
func (w *rolloutWalk) Event(api.Object, string, string, string) {}

func (w *rolloutWalk) must(_ api.Object, err error) {
	if err != nil {
		w.t.Helper()
		w.t.Fatal(err)
	}
}

func (w *rolloutWalk) node(name string) {
	w.must(w.admin.Create(w.t.Context(), &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: name, Labels: map[string]string{"run": "yes"}}}))
}

func list[T api.Object](w *rolloutWalk, resource string) []T {
	out, err := store.List[T](w.st.Mem().Snapshot(), resource, "")
	if err != nil {
		w.t.Fatal(err)
	}
	return out
}

func (w *rolloutWalk) set() *appsv1.DaemonSet {
	return list[*appsv1.DaemonSet](w, "daemonsets.apps")[0]
}

func (w *rolloutWalk) maxSurge() int {
	return w.set().Spec.UpdateStrategy.RollingUpdate.MaxSurge.IntValue()
}

// flaky performs a write. Some writes fail, with or without taking effect.
func (w *rolloutWalk) flaky(write func() (api.Object, error)) (api.Object, error) {
	fails, lost := w.rand.IntN(100) < w.fails, w.rand.IntN(2) == 0
	if fails && !lost {
		return nil, w.injected.Next()
	}
	obj, err := write()
	if fails {
		return nil, w.injected.Next()
	}
	return obj, err
}

// Create checks that a pod may start on its node.
func (w *rolloutWalk) Create(ctx context.Context, obj api.Object) (api.Object, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if p, ok := obj.(*corev1.Pod); ok {
		node := nodeOf(p)
		if !w.open(node) {
			w.t.Errorf("a pod is created for %s, which does not accept it: %s", node, w)
		}
		count, surge, beside := map[string]int{node: 1}, 0, false
		for _, other := range list[*corev1.Pod](w, "pods") {
			if at := nodeOf(other); podstate.Active(other) {
				count[at]++
				if count[at] == 2 {
					surge++
				}
			}
			if nodeOf(other) != node || podstate.Done(other) {
				continue
			}
			same := other.Labels[hashLabel] == p.Labels[hashLabel]
			if w.maxSurge() == 0 || same && podstate.Active(other) {
				w.t.Errorf("a pod is created beside %s: %s", other.Name, w)
			}
			beside = beside || podstate.Active(other) && available(other)
		}
		if beside && surge > w.maxSurge() {
			w.t.Errorf("%d nodes have two pods, at most %d may: %s", surge, w.maxSurge(), w)
		}
	}
	return w.flaky(func() (api.Object, error) { return w.Direct.Create(ctx, obj) })
}

// Update implements reconcile.Writer.
func (w *rolloutWalk) Update(ctx context.Context, obj api.Object) (api.Object, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.flaky(func() (api.Object, error) { return w.Direct.Update(ctx, obj) })
}

// UpdateStatus implements reconcile.Writer.
func (w *rolloutWalk) UpdateStatus(ctx context.Context, obj api.Object) (api.Object, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.flaky(func() (api.Object, error) { return w.Direct.UpdateStatus(ctx, obj) })
}

// Delete checks that an update stays within its bounds.
func (w *rolloutWalk) Delete(ctx context.Context, key api.Key, o metav1.DeleteOptions) error {
	w.mu.Lock()
	defer w.mu.Unlock()
	before := w.down()
	_, err := w.flaky(func() (api.Object, error) { return nil, w.Direct.Delete(ctx, key, o) })
	if after := w.down(); after > max(before, w.most) {
		w.t.Errorf("without %s, %d nodes have no available pod, at most %d may: %s", key.Name, after, w.most, w)
	}
	return err
}

// open reports whether a pod may start on a node.
func (w *rolloutWalk) open(name string) bool {
	return slices.ContainsFunc(list[*corev1.Node](w, "nodes"), func(n *corev1.Node) bool {
		return n.Name == name && n.Labels["run"] == "yes" && len(n.Spec.Taints) == 0
	})
}

func available(p *corev1.Pod) bool {
	left, ready := podstate.AvailableIn(p, 10, time.Now())
	return ready && left == 0
}

// down counts the nodes that should have an available pod but do not.
func (w *rolloutWalk) down() int {
	up := map[string]bool{}
	for _, p := range list[*corev1.Pod](w, "pods") {
		if podstate.Active(p) && available(p) {
			up[p.Spec.NodeName] = true
		}
	}
	n := 0
	for _, node := range list[*corev1.Node](w, "nodes") {
		if w.open(node.Name) && !up[node.Name] {
			n++
		}
	}
	return n
}

// check checks what must hold at every moment.
func (w *rolloutWalk) check(after string) {
	ready, double := map[string]int{}, 0
	for _, p := range list[*corev1.Pod](w, "pods") {
		if podstate.Active(p) && podstate.Ready(p) {
			at := p.Spec.NodeName + " " + p.Labels[hashLabel]
			ready[at]++
			if ready[at] > 1 {
				double++
			}
		}
	}
	if double > 0 {
		w.t.Errorf("after %s, a node has two ready pods of one revision: %s", after, w)
	}
	if w.t.Failed() {
		w.t.FailNow()
	}
}

func (w *rolloutWalk) String() string {
	var out []string
	for _, p := range list[*corev1.Pod](w, "pods") {
		out = append(out, fmt.Sprintf("%s/%s (%s, bound %v, ready %v, ending %v)", nodeOf(p), p.Labels[hashLabel], p.Status.Phase,
			p.Spec.NodeName != "", podstate.Ready(p), p.DeletionTimestamp != nil))
	}
	return strings.Join(out, ", ")
}

func (w *rolloutWalk) reconcile() error {
	_, err := w.ctrl.Reconcile(w.rand.Context(w.t.Context()), w.st.Mem().Snapshot(), reconcile.Key{Namespace: "default", Name: "agent"})
	return err
}

// live advances a pod: the scheduler binds it, and its node runs and ends it. Some pods fail.
func (w *rolloutWalk) live(p *corev1.Pod, mayFail bool) {
	ctx, zero := w.t.Context(), int64(0)
	_, err := store.Get[*corev1.Node](w.st.Mem().Snapshot(), api.Key{Resource: "nodes", Name: nodeOf(p)})
	p = p.DeepCopy()
	switch {
	case p.DeletionTimestamp != nil || p.Spec.NodeName != "" && err != nil:
		key := api.Key{Resource: "pods", Namespace: p.Namespace, Name: p.Name}
		err = w.admin.Delete(ctx, key, metav1.DeleteOptions{GracePeriodSeconds: &zero})
	case p.Spec.NodeName == "":
		err = nil
		if w.open(nodeOf(p)) {
			err = w.admin.Bind(ctx, p, nodeOf(p))
		}
	case podstate.Done(p), !mayFail && podstate.Ready(p):
		return
	default:
		c := corev1.PodCondition{Type: corev1.PodReady, Status: corev1.ConditionTrue, LastTransitionTime: metav1.Now()}
		p.Status.Phase = corev1.PodRunning
		switch n := w.rand.IntN(20); {
		case mayFail && n == 0:
			p.Status.Phase, c.Status = corev1.PodFailed, corev1.ConditionFalse
		case mayFail && n < 4:
			c.Status = corev1.ConditionFalse
		}
		podstate.SetCondition(p, c)
		_, err = w.admin.UpdateStatus(ctx, p)
	}
	if err != nil {
		w.t.Fatal(err)
	}
}

// change updates an object.
func change[T api.Object](w *rolloutWalk, obj T, how func(T)) {
	obj = obj.DeepCopyObject().(T)
	how(obj)
	w.must(w.admin.Update(w.t.Context(), obj))
}

// disturb changes a node, or the template.
func (w *rolloutWalk) disturb() string {
	nodes := list[*corev1.Node](w, "nodes")
	n := nodes[w.rand.IntN(len(nodes))]
	switch w.rand.IntN(6) {
	case 0:
		change(w, n, func(n *corev1.Node) { n.Labels["run"] = []string{"yes", "yes", "yes", "no"}[w.rand.IntN(4)] })
		return "a label"
	case 1:
		change(w, n, func(n *corev1.Node) {
			n.Spec.Taints = nil
			if w.rand.IntN(4) == 0 {
				n.Spec.Taints = []corev1.Taint{{Key: "k", Effect: []corev1.TaintEffect{"NoSchedule", "NoExecute"}[w.rand.IntN(2)]}}
			}
		})
		return "a taint"
	case 2:
		if len(nodes) < 7 {
			w.node(fmt.Sprint("n", time.Now().UnixNano()))
			return "a new node"
		}
		if err := w.admin.Delete(w.t.Context(), api.Key{Resource: "nodes", Name: n.Name}, metav1.DeleteOptions{}); err != nil {
			w.t.Fatal(err)
		}
		return "a removed node"
	}
	change(w, w.set(), func(d *appsv1.DaemonSet) { d.Spec.Template.Spec.Containers[0].Image = fmt.Sprint("v", w.rand.IntN(4)) })
	return "a new template"
}

func (w *rolloutWalk) step() {
	what, pods := "a reconciliation", list[*corev1.Pod](w, "pods")
	switch n := w.rand.IntN(100); {
	case n < 45:
		if err := w.reconcile(); err != nil && !errors.Is(err, testcluster.ErrInjected) {
			w.t.Fatal(err)
		}
	case n < 95:
		what = "a step of a pod"
		if len(pods) > 0 {
			w.live(pods[w.rand.IntN(len(pods))], true)
		}
	default:
		what = w.disturb()
	}
	w.check(what)
	time.Sleep(2 * time.Second)
}

// finish lets everything settle, and checks the result.
func (w *rolloutWalk) finish() {
	w.fails = 0
	for range 100 {
		if err := w.reconcile(); err != nil {
			w.t.Fatal(err)
		}
		for _, p := range list[*corev1.Pod](w, "pods") {
			w.live(p, false)
		}
		w.check("the end")
		time.Sleep(20 * time.Second)
	}
	now := state{set: w.set(), pods: list[*corev1.Pod](w, "pods"), now: time.Now()}
	pods, want := now.byNode(), int32(0)
	hash := ""
	for _, n := range list[*corev1.Node](w, "nodes") {
		here := pods[n.Name]
		if !w.open(n.Name) {
			continue
		}
		want++
		image := w.set().Spec.Template.Spec.Containers[0].Image
		if len(here) != 1 || !podstate.Ready(here[0]) || here[0].Spec.Containers[0].Image != image ||
			hash != "" && hash != here[0].Labels[hashLabel] {
			w.t.Fatalf("%s has not settled: %s", n.Name, w)
		}
		hash = here[0].Labels[hashLabel]
	}
	if s := w.set().Status; s.DesiredNumberScheduled != want || s.UpdatedNumberScheduled != want || s.NumberAvailable != want ||
		s.NumberUnavailable != 0 || s.ObservedGeneration != w.set().Generation {
		w.t.Fatalf("%d nodes, status %+v", want, s)
	}
	w.checkRevisions(now.pods)
}

// checkRevisions checks that only the revisions of pods exceed the limit. A tainted node may keep its old pod.
func (w *rolloutWalk) checkRevisions(pods []*corev1.Pod) {
	revisions := list[*appsv1.ControllerRevision](w, "controllerrevisions.apps")
	slices.SortFunc(revisions, func(a, b *appsv1.ControllerRevision) int { return cmp.Compare(a.Revision, b.Revision) })
	old := revisions[:len(revisions)-1]
	if len(old) <= int(*w.set().Spec.RevisionHistoryLimit) {
		return
	}
	for _, r := range old {
		if !slices.ContainsFunc(pods, func(p *corev1.Pod) bool { return p.Labels[hashLabel] == r.Labels[hashLabel] }) {
			w.t.Fatalf("the unused revision %s is one of %d old revisions, and was not deleted", r.Name, len(old))
		}
	}
}

// TestWalk changes nodes, pods and the template at random moments. The rules must hold at every write,
// also while writes fail, and the pods must settle once the changes end.
func TestWalk(t *testing.T) {
	for _, tt := range []struct {
		strategy string
		most     int
	}{{"1/0", 1}, {"2/0", 2}, {"0/1", 0}, {"0/2", 0}} {
		for _, fails := range []int{0, 15} {
			t.Run(fmt.Sprintf("%s with %d%% errors", tt.strategy, fails), func(t *testing.T) {
				walk.Plan{Seeds: 2, Replay: fails > 0 && tt.most == 2}.Run(t, func(t *testing.T, r *walk.Walk) {
					w := newRolloutWalk(t, tt.strategy, r)
					w.most = tt.most
					change(w, w.set(), func(d *appsv1.DaemonSet) { *d.Spec.RevisionHistoryLimit = 1 })
					for range 2 {
						w.fails = fails
						for range 200 {
							w.step()
						}
						w.finish()
					}
				})
			})
		}
	}
}
