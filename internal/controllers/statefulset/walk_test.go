package statefulset

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	gosync "sync"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/kinds"
	"github.com/wherry-project/wherry/internal/api/podstate"
	"github.com/wherry-project/wherry/internal/apiserver"
	"github.com/wherry-project/wherry/internal/apiserver/admission"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/reconcile"
	"github.com/wherry-project/wherry/internal/store"
	"github.com/wherry-project/wherry/internal/testkit/testcluster"
	"github.com/wherry-project/wherry/internal/testkit/walk"
)

// simulation is an API server with one StatefulSet. The test performs the steps of its controller, its pods
// and its user one by one. simulation is the controller's Writer: it checks each write against the state
// before it, and makes some of them fail.
type simulation struct {
	injected testcluster.Faults
	*apiserver.Direct
	t          *testing.T
	rand       *walk.Walk
	store      *store.Local
	admin      *apiserver.Direct
	controller reconcile.Controller

	mu gosync.Mutex
	// faults is how many of 100 writes fail. Half of the failed writes take effect, as if only the
	// response was lost.
	faults int
	log    []string
	broken bool
}

func (w *simulation) Event(api.Object, string, string, string) {}

func newSimulation(t *testing.T, r *walk.Walk, set *appsv1.StatefulSet) *simulation {
	codec := api.NewCodec(kinds.Table(), 1<<20)
	st := store.NewLocal(codec)
	srv := testcluster.New(t, apiserver.Config{Store: r.Store(st), Codec: codec, Roles: reconcile.Roles(Identity)})
	w := &simulation{t: t, rand: r, store: st, admin: srv.As(testcluster.Admin),
		Direct: srv.As(Identity.User)}
	w.controller = New(w, w)
	w.create(&corev1.ServiceAccount{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "default"}})
	w.create(set)
	return w
}

func (w *simulation) create(obj api.Object) {
	w.t.Helper()
	if _, err := w.admin.Create(w.t.Context(), obj); err != nil {
		w.t.Fatal(err)
	}
}

func (w *simulation) set() *appsv1.StatefulSet {
	set, err := store.Get[*appsv1.StatefulSet](w.store.Mem().Snapshot(), api.Key{Resource: sets, Namespace: "default", Name: "web"})
	if err != nil {
		w.t.Fatal(err)
	}
	return set
}

func list[T api.Object](w *simulation, resource string) []T {
	all, err := store.List[T](w.store.Mem().Snapshot(), resource, "default")
	if err != nil {
		w.t.Fatal(err)
	}
	return all
}

// fault executes a write, unless it is to fail.
func (w *simulation) fault(what string, write func() error) error {
	n := w.rand.IntN(200)
	if n < w.faults {
		w.log = append(w.log, "refused: "+what)
		return w.injected.Next()
	}
	w.log = append(w.log, what)
	if err := write(); err != nil || n >= 2*w.faults {
		return err
	}
	return w.injected.Next()
}

// Create implements reconcile.Writer.
func (w *simulation) Create(ctx context.Context, obj api.Object) (out api.Object, err error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	return out, w.fault("create "+obj.GetName(), func() error {
		if p, ok := obj.(*corev1.Pod); ok {
			w.checkCreate(p)
		}
		out, err = w.Direct.Create(ctx, obj)
		return err
	})
}

// Update implements reconcile.Writer.
func (w *simulation) Update(ctx context.Context, obj api.Object) (out api.Object, err error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	return out, w.fault("update "+obj.GetName(), func() error {
		out, err = w.Direct.Update(ctx, obj)
		return err
	})
}

// UpdateStatus implements reconcile.Writer.
func (w *simulation) UpdateStatus(ctx context.Context, obj api.Object) (out api.Object, err error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	return out, w.fault("status", func() error {
		out, err = w.Direct.UpdateStatus(ctx, obj)
		return err
	})
}

// Delete implements reconcile.Writer.
func (w *simulation) Delete(ctx context.Context, key api.Key, o metav1.DeleteOptions) error {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.fault("delete "+key.Name, func() error {
		if key.Resource == "pods" {
			w.checkDelete(key.Name)
		}
		return w.Direct.Delete(ctx, key, o)
	})
}

// view is the state of the set's pods, as its user sees it.
type view struct {
	set        *appsv1.StatefulSet
	pods       map[int]*corev1.Pod
	from, to   int // the ordinals of the desired pods; to is not included
	ordered    bool
	unfinished int // desired pods that are not available
}

func (w *simulation) view() view {
	v := view{set: w.set(), pods: map[int]*corev1.Pod{}}
	v.ordered = v.set.Spec.PodManagementPolicy == appsv1.OrderedReadyPodManagement
	if v.set.Spec.Ordinals != nil {
		v.from = int(v.set.Spec.Ordinals.Start)
	}
	v.to = v.from + int(*v.set.Spec.Replicas)
	for _, p := range list[*corev1.Pod](w, "pods") {
		n := -1
		if _, err := fmt.Sscanf(p.Name, "web-%d", &n); err != nil || v.pods[n] != nil {
			w.t.Fatalf("a second pod for ordinal %d: %s", n, p.Name)
		}
		v.pods[n] = p
	}
	for n := v.from; n < v.to; n++ {
		if !v.up(n) {
			v.unfinished++
		}
	}
	return v
}

// up reports whether a pod is available and stays.
func (v view) up(n int) bool {
	p := v.pods[n]
	if p == nil || p.DeletionTimestamp != nil || p.Status.Phase != corev1.PodRunning || !podstate.Ready(p) {
		return false
	}
	return time.Since(podstate.ReadySince(p).Time) >= time.Duration(v.set.Spec.MinReadySeconds)*time.Second
}

// updated reports whether the user wants the newest template for a pod.
func (v view) updated(n int) bool {
	r := v.set.Spec.UpdateStrategy.RollingUpdate
	return r == nil || n >= v.from+int(*r.Partition)
}

func image(t *corev1.PodSpec) string { return t.Containers[0].Image }

// revisionOf returns the image that a revision holds.
func (w *simulation) revisionOf(name string) string {
	for _, r := range list[*appsv1.ControllerRevision](w, "controllerrevisions.apps") {
		if r.Name == name {
			_, rest, _ := strings.Cut(string(r.Data.Raw), `"image":"`)
			text, _, _ := strings.Cut(rest, `"`)
			return text
		}
	}
	return "no revision " + name
}

// fail reports the first violation. The walk ends after the current step.
func (w *simulation) fail(format string, args ...any) {
	w.t.Helper()
	if !w.broken {
		w.broken = true
		w.t.Errorf("%s\n%s\nafter: %s", fmt.Sprintf(format, args...), w, strings.Join(w.log[max(0, len(w.log)-25):], ", "))
	}
}

// pass lets a second pass.
func (w *simulation) pass() {
	if w.broken {
		w.t.FailNow()
	}
	time.Sleep(time.Second)
}

func (w *simulation) checkCreate(p *corev1.Pod) {
	v, n := w.view(), -1
	_, _ = fmt.Sscanf(p.Name, "web-%d", &n)
	if n < v.from || n >= v.to {
		w.fail("%s is created, which nobody wants", p.Name)
	}
	for lower := v.from; lower < n && v.ordered; lower++ {
		if !v.up(lower) {
			w.fail("%s is created while %d is not available", p.Name, lower)
		}
	}
	want := image(&v.set.Spec.Template.Spec)
	if current := v.set.Status.CurrentRevision; !v.updated(n) && current != "" {
		want = w.revisionOf(current)
	}
	if label := p.Labels["controller-revision-hash"]; image(&p.Spec) != want || w.revisionOf(label) != want {
		w.fail("%s is created with image %s and revision %s, want %s", p.Name, image(&p.Spec), label, want)
	}
	for _, t := range v.set.Spec.VolumeClaimTemplates {
		if !slices.ContainsFunc(list[*corev1.PersistentVolumeClaim](w, claims), func(c *corev1.PersistentVolumeClaim) bool {
			former := func(r metav1.OwnerReference) bool { return r.Kind == "Pod" }
			return c.Name == t.Name+"-"+p.Name && !slices.ContainsFunc(c.OwnerReferences, former)
		}) {
			w.fail("%s is created without its claim", p.Name)
		}
	}
}

func (w *simulation) checkDelete(name string) {
	v, n := w.view(), -1
	_, _ = fmt.Sscanf(name, "web-%d", &n)
	p := v.pods[n]
	switch {
	case p == nil, podstate.Done(p):
	case n < v.from || n >= v.to:
		w.checkClaims(v, p)
		for other, q := range v.pods {
			if v.ordered && other > n && (other < v.from || other >= v.to) {
				w.fail("%s is deleted before %s", name, q.Name)
			}
		}
		if v.ordered && v.unfinished > 0 {
			w.fail("%s is deleted while %d desired pods are not available", name, v.unfinished)
		}
	case v.set.Spec.UpdateStrategy.Type == appsv1.OnDeleteStatefulSetStrategyType || !v.updated(n):
		w.fail("%s is deleted, which only its user may", name)
	case image(&p.Spec) == image(&v.set.Spec.Template.Spec):
		w.fail("%s is deleted, and is not outdated", name)
	case v.up(n):
		most := 1
		if m := v.set.Spec.UpdateStrategy.RollingUpdate.MaxUnavailable; m != nil {
			most = m.IntValue()
		}
		if v.unfinished >= most {
			w.fail("%s is deleted for an update while %d desired pods are not available", name, v.unfinished)
		}
	}
}

// checkClaims checks that the claims of a surplus pod are deleted with the pod, if the
// policy says so.
func (w *simulation) checkClaims(v view, p *corev1.Pod) {
	for _, c := range list[*corev1.PersistentVolumeClaim](w, claims) {
		follows := v.set.Spec.PersistentVolumeClaimRetentionPolicy.WhenScaled == remove
		if strings.HasSuffix(c.Name, "-"+p.Name) && metav1.IsControlledBy(c, p) != follows {
			w.fail("%s is deleted, and its claim follows: %v", p.Name, !follows)
		}
	}
}

func (w *simulation) String() string {
	v := w.view()
	s := v.set.Status
	text := fmt.Sprintf("set of %d to %d, image %s, status %d/%d/%d pods, %d of %s=%s, %d of %s=%s;",
		v.from, v.to, image(&v.set.Spec.Template.Spec), s.AvailableReplicas, s.ReadyReplicas, s.Replicas,
		s.CurrentReplicas, s.CurrentRevision, w.revisionOf(s.CurrentRevision),
		s.UpdatedReplicas, s.UpdateRevision, w.revisionOf(s.UpdateRevision))
	for _, p := range list[*corev1.Pod](w, "pods") {
		text += fmt.Sprintf(" %s (%s %s ready=%v terminating=%v)",
			p.Name, image(&p.Spec), p.Status.Phase, podstate.Ready(p), p.DeletionTimestamp != nil)
	}
	return text
}

// reconcile runs the controller once.
func (w *simulation) reconcile() error {
	before := w.view()
	w.log = append(w.log, "reconcile")
	_, err := w.controller.Reconcile(w.rand.Context(w.t.Context()), w.store.Mem().Snapshot(),
		reconcile.Key{Namespace: "default", Name: "web"})
	if err != nil && !errors.Is(err, testcluster.ErrInjected) {
		w.fail("reconcile: %v", err)
	}
	if err == nil {
		w.checkOrder(before, w.view())
	}
	return err
}

// checkOrder checks that an update began with the highest ordinals.
func (w *simulation) checkOrder(before, after view) {
	waiting := false // an available pod that waits for its update
	for n := before.to - 1; n >= before.from; n-- {
		if p := before.pods[n]; !before.up(n) || image(&p.Spec) == image(&before.set.Spec.Template.Spec) || !before.updated(n) {
			continue
		}
		if after.up(n) {
			waiting = true
		} else if waiting {
			w.fail("web-%d is updated before a higher one", n)
		}
	}
}

// live advances the state of a random pod. sick pods fail or lose their readiness.
func (w *simulation) live(sick bool) {
	pods := list[*corev1.Pod](w, "pods")
	if len(pods) == 0 {
		return
	}
	p := pods[w.rand.IntN(len(pods))].DeepCopy()
	if p.DeletionTimestamp != nil {
		w.remove("pods", p.Name, 0)
		return
	}
	state, now := corev1.ConditionTrue, metav1.Now()
	switch {
	case p.Spec.NodeName == "":
		if err := w.admin.Bind(w.t.Context(), p, "n1"); err != nil {
			w.fail("bind %s: %v", p.Name, err)
		}
		return
	case podstate.Done(p), podstate.Ready(p) && !sick:
		return
	case sick && w.rand.IntN(2) == 0:
		p.Status.Phase, state = corev1.PodFailed, corev1.ConditionFalse
	case sick:
		state = corev1.ConditionFalse
	default:
		p.Status.Phase = corev1.PodRunning
	}
	w.log = append(w.log, fmt.Sprintf("%s is %s, ready %s", p.Name, p.Status.Phase, state))
	p.Status.Conditions = []corev1.PodCondition{{Type: corev1.PodReady, Status: state, LastTransitionTime: now}}
	if _, err := w.admin.UpdateStatus(w.t.Context(), p); err != nil {
		w.fail("report %s: %v", p.Name, err)
	}
}

func (w *simulation) remove(resource, name string, grace int64) {
	w.log = append(w.log, fmt.Sprintf("remove %s after %d s", name, grace))
	if err := w.admin.Delete(w.t.Context(), api.Key{Resource: resource, Namespace: "default", Name: name},
		metav1.DeleteOptions{GracePeriodSeconds: &grace}); err != nil && !errors.Is(err, apierr.ErrNotFound) {
		w.fail("delete %s: %v", name, err)
	}
}

// collect deletes the claims of former pods, as the garbage collector does, and removes the finalizer of deleted
// claims that no pod uses, as the volume controller does.
func (w *simulation) collect() {
	v := w.view()
	for _, c := range list[*corev1.PersistentVolumeClaim](w, claims) {
		if c.DeletionTimestamp != nil {
			if len(admission.UsersOf(w.store.Mem().Snapshot(), c)) == 0 {
				c = c.DeepCopy()
				c.Finalizers = nil
				if _, err := w.admin.Update(w.t.Context(), c); err != nil {
					w.fail("release %s: %v", c.Name, err)
				}
			}
			continue
		}
		for _, r := range c.OwnerReferences {
			if r.Kind == "Pod" && !slices.ContainsFunc(list[*corev1.Pod](w, "pods"), func(p *corev1.Pod) bool { return p.UID == r.UID }) {
				if v.set.Spec.PersistentVolumeClaimRetentionPolicy.WhenScaled != remove {
					w.fail("%s is deleted against the policy", c.Name)
				}
				w.remove(claims, c.Name, 0)
			}
		}
	}
}

// change changes the set as a user does.
func (w *simulation) change(how func(*appsv1.StatefulSet)) {
	set := w.set().DeepCopy()
	how(set)
	if _, err := w.admin.Update(w.t.Context(), set); err != nil {
		w.fail("change the set: %v", err)
	}
	w.log = append(w.log, fmt.Sprintf("change to %d of %s, %+v", *set.Spec.Replicas, image(&set.Spec.Template.Spec), set.Spec.Ordinals))
}

func (w *simulation) step() {
	switch n := w.rand.IntN(100); {
	case n < 45:
		_ = w.reconcile() // an injected error; the controller is called again
	case n < 85:
		w.live(false)
	case n < 88:
		w.live(true)
	case n < 91:
		w.collect()
	case n < 94:
		w.change(func(s *appsv1.StatefulSet) {
			s.Spec.Template.Spec.Containers[0].Image = fmt.Sprint("v", w.rand.IntN(4))
		})
	case n < 96:
		w.change(func(s *appsv1.StatefulSet) { n := int32(w.rand.IntN(6)); s.Spec.Replicas = &n })
	case n < 97:
		w.change(func(s *appsv1.StatefulSet) {
			s.Spec.Ordinals = &appsv1.StatefulSetOrdinals{Start: int32(w.rand.IntN(3))}
		})
	case n < 98:
		w.change(func(s *appsv1.StatefulSet) {
			if r := s.Spec.UpdateStrategy.RollingUpdate; r != nil {
				n := int32(w.rand.IntN(4))
				r.Partition = &n
			}
		})
	default:
		if pods := list[*corev1.Pod](w, "pods"); len(pods) > 0 {
			w.remove("pods", pods[w.rand.IntN(len(pods))].Name, 30)
		}
	}
	w.pass()
}

// finish lets everything settle and checks the result.
func (w *simulation) finish() {
	faults := w.faults
	w.faults = 0
	done := func() bool {
		v := w.view()
		s, n := v.set.Status, int32(v.to-v.from)
		if v.unfinished > 0 || len(v.pods) != int(n) || s.AvailableReplicas != n || s.Replicas != n ||
			s.ObservedGeneration != v.set.Generation {
			return false
		}
		for n := v.from; n < v.to; n++ {
			if v.set.Spec.UpdateStrategy.RollingUpdate != nil && v.updated(n) &&
				image(&v.pods[n].Spec) != image(&v.set.Spec.Template.Spec) {
				return false
			}
		}
		return true
	}
	for n, last := 0, uint64(0); !done() || last != w.store.Mem().Snapshot().Revision(); n++ {
		if n > 500 {
			w.fail("the set does not settle")
		}
		last = w.store.Mem().Snapshot().Revision()
		if err := w.reconcile(); err != nil {
			w.fail("reconcile: %v", err)
		}
		for range 4 {
			w.live(false)
		}
		w.collect()
		w.pass()
	}
	v := w.view()
	if r := list[*appsv1.ControllerRevision](w, "controllerrevisions.apps"); len(r) > int(*v.set.Spec.RevisionHistoryLimit)+2+len(v.pods) {
		w.fail("%d revisions are kept", len(r))
	}
	w.faults = faults
	w.pass()
}

// TestWalk lets the controller, the pods and the user of a StatefulSet take turns at random. After each
// write of the controller, the rules of the set's policies must hold; and whatever happened, the set
// must settle once the changes end. Writes fail at random in half of the walks.
func TestWalk(t *testing.T) {
	for name, options := range map[string][]option{
		"ordered":                       {},
		"ordered, in larger steps":      {maxUnavailable("2"), minReady(3)},
		"ordered, with claims":          {claimed(remove, remove)},
		"parallel":                      {parallel, minReady(3)},
		"parallel, in larger steps":     {parallel, maxUnavailable("3"), claimed(retain, remove)},
		"updated only by its user":      {onDelete, claimed(retain, retain)},
		"parallel, updated by its user": {parallel, onDelete},
	} {
		t.Run(name, func(t *testing.T) {
			walk.Plan{Seeds: 2, Replay: name == "parallel"}.Run(t, func(t *testing.T, r *walk.Walk) {
				set := web(3, options...)
				set.UID = ""
				for i := range set.Spec.VolumeClaimTemplates {
					set.Spec.VolumeClaimTemplates[i].Spec.Resources.Requests = corev1.ResourceList{"storage": resource.MustParse("1Gi")}
				}
				w := newSimulation(t, r, set)
				w.faults = int(r.Seed%2) * 10
				for range 3 {
					for range 150 {
						w.step()
					}
					w.finish()
				}
			})
		})
	}
}
