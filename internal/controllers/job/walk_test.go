package job

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"sigs.k8s.io/yaml"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/kinds"
	"github.com/wherry-project/wherry/internal/api/podstate"
	"github.com/wherry-project/wherry/internal/apiserver"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/reconcile"
	"github.com/wherry-project/wherry/internal/store"
	"github.com/wherry-project/wherry/internal/testkit/faketime"
	"github.com/wherry-project/wherry/internal/testkit/testcluster"
	"github.com/wherry-project/wherry/internal/testkit/walk"
)

// jobWalk is a job in a real API server, with a controller that may fail at every
// write and be replaced at any time, and a node that runs its pods.
type jobWalk struct {
	t     *testing.T
	rand  *walk.Walk
	store *store.Local
	admin *apiserver.Direct
	write *testcluster.Flaky
	job   reconcile.Controller
	clean reconcile.Controller
	// ended holds the pods that had to be counted; successes counts the succeeded pods of each index.
	ended     map[types.UID]bool
	successes map[int]int
	active    int
	// interrupted is true if a write of the job controller's last reconcile failed.
	interrupted bool
	// needed holds the pods that were active before their index was completed.
	needed map[types.UID]bool
}

func newJobWalk(t *testing.T, r *walk.Walk, spec string) *jobWalk {
	codec := api.NewCodec(kinds.Table(), 8<<20)
	st := store.NewLocal(codec)
	srv := testcluster.New(t, apiserver.Config{Store: r.Store(st), Codec: codec, Roles: reconcile.Roles(Identity)})
	w := &jobWalk{t: t, rand: r, store: st, admin: srv.As(testcluster.Admin), ended: map[types.UID]bool{}, successes: map[int]int{}}
	w.needed = map[types.UID]bool{}
	w.write = &testcluster.Flaky{Writer: srv.As(Identity.User), Rand: r.Rand}
	w.lead()
	j := &batchv1.Job{}
	if err := yaml.UnmarshalStrict([]byte(fmt.Sprintf(`{metadata: {namespace: default, name: work}, spec: %s}`, spec)), j); err != nil {
		t.Fatal(err)
	}
	j.Spec.Template.Spec = corev1.PodSpec{
		NodeName: "n1", RestartPolicy: corev1.RestartPolicyNever, Containers: []corev1.Container{{Name: "c", Image: "c"}},
	}
	if _, err := w.admin.Create(t.Context(), j); err != nil {
		t.Fatal(err)
	}
	return w
}

// lead starts new controllers, as a new leader does.
func (w *jobWalk) lead() { w.job, w.clean = New(w.write, w.write), Orphans(w.write) }

func (w *jobWalk) get() *batchv1.Job {
	w.t.Helper()
	j, err := store.Get[*batchv1.Job](w.store.Mem().Snapshot(), api.Key{Resource: resource, Namespace: "default", Name: "work"})
	if err != nil {
		w.t.Fatal(err)
	}
	return j
}

func (w *jobWalk) pods() []*corev1.Pod {
	w.t.Helper()
	pods, err := store.List[*corev1.Pod](w.store.Mem().Snapshot(), "pods", "default")
	if err != nil {
		w.t.Fatal(err)
	}
	return pods
}

// reconcile runs a controller once. Only injected errors are allowed.
func (w *jobWalk) reconcile(c reconcile.Controller, name string) {
	w.t.Helper()
	_, err := c.Reconcile(w.rand.Context(w.t.Context()), w.store.Mem().Snapshot(), reconcile.Key{Namespace: "default", Name: name})
	if err != nil && !errors.Is(err, testcluster.ErrInjected) && !errors.Is(err, apierr.ErrConflict) {
		w.t.Fatalf("%s: %v", c.Name, err)
	}
	if c.Name == Identity.Name {
		w.interrupted = err != nil
	}
}

// live advances the state of one pod. Pods fail with the given probability in percent.
func (w *jobWalk) live(p *corev1.Pod, fails int) {
	key := api.Key{Resource: "pods", Namespace: p.Namespace, Name: p.Name}
	now := metav1.Now()
	ready := corev1.PodCondition{Type: corev1.PodReady, Status: corev1.ConditionTrue}
	st := &corev1.PodStatus{Phase: corev1.PodRunning, Conditions: []corev1.PodCondition{ready}}
	switch {
	case podstate.Done(p) && p.DeletionTimestamp != nil:
		zero := int64(0)
		if err := w.admin.Delete(w.t.Context(), key, metav1.DeleteOptions{GracePeriodSeconds: &zero}); err != nil {
			w.t.Fatal(err)
		}
		return
	case podstate.Done(p):
		return
	case p.Status.Phase == corev1.PodRunning || p.DeletionTimestamp != nil:
		end := corev1.ContainerStateTerminated{FinishedAt: now}
		st.Phase = corev1.PodSucceeded
		if w.rand.IntN(100) < fails {
			st.Phase, end.ExitCode = corev1.PodFailed, 1
		}
		st.Conditions[0].Status = corev1.ConditionFalse
		st.ContainerStatuses = []corev1.ContainerStatus{{Name: "c", State: corev1.ContainerState{Terminated: &end}}}
		if st.Phase == corev1.PodSucceeded && tracked(p) && p.DeletionTimestamp == nil {
			w.successes[indexOf(p)]++
		}
	}
	if err := w.admin.ReportPod(w.t.Context(), p.Namespace, p.Name, string(p.UID), st); err != nil {
		w.t.Fatal(err)
	}
}

// change updates the job as a user does.
func (w *jobWalk) change(how func(*batchv1.JobSpec)) {
	j := w.get().DeepCopy()
	how(&j.Spec)
	if _, err := w.admin.Update(w.t.Context(), j); err != nil {
		w.t.Fatal(err)
	}
}

// step performs one random action and then checks the invariants.
func (w *jobWalk) step() {
	pods := w.pods()
	what := "reconcile"
	switch n := w.rand.IntN(100); {
	case n < 45:
		w.reconcile(w.job, "work")
	case n < 47:
		what = "leader"
		w.lead()
	case n < 49:
		what = "parallelism"
		w.change(func(s *batchv1.JobSpec) { s.Parallelism = new(int32(w.rand.IntN(5))) })
	case n < 50 && batchFinished(w.get()) == "":
		what = "suspend"
		w.change(func(s *batchv1.JobSpec) { s.Suspend = new(!*s.Suspend) })
	case len(pods) == 0:
	case n < 55:
		what = "clean"
		w.reconcile(w.clean, pods[w.rand.IntN(len(pods))].Name)
	case n < 58:
		what = "delete"
		p := pods[w.rand.IntN(len(pods))]
		if err := w.admin.Delete(w.t.Context(), api.Key{Resource: "pods", Namespace: p.Namespace, Name: p.Name},
			metav1.DeleteOptions{}); err != nil {
			w.t.Fatal(err)
		}
	default:
		what = "live"
		w.live(pods[w.rand.IntN(len(pods))], 15)
	}
	w.check(what)
	time.Sleep(time.Duration(w.rand.IntN(5)) * time.Second)
}

func batchFinished(j *batchv1.Job) batchv1.JobConditionType {
	for _, c := range j.Status.Conditions {
		if (c.Type == batchv1.JobComplete || c.Type == batchv1.JobFailed) && c.Status == corev1.ConditionTrue {
			return c.Type
		}
	}
	return ""
}

// check checks what must hold at any time.
func (w *jobWalk) check(what string) {
	w.t.Helper()
	j := w.get()
	s := &j.Status
	listed := map[types.UID]bool{}
	if u := s.UncountedTerminatedPods; u != nil {
		for _, uid := range append(u.Succeeded, u.Failed...) {
			listed[uid] = true
		}
	}
	total := int(s.Failed) + len(listed)
	if !indexed(&j.Spec) {
		total += int(s.Succeeded)
	}
	active, busy := 0, map[int]int{}
	for _, p := range w.pods() {
		if podstate.Active(p) {
			active++
			busy[indexOf(p)]++
		}
		if !tracked(p) || !podstate.Done(p) && p.DeletionTimestamp == nil {
			continue
		}
		if indexed(&j.Spec) && p.Status.Phase == corev1.PodSucceeded && !listed[p.UID] {
			delete(w.ended, p.UID) // its index counts
			continue
		}
		w.ended[p.UID] = true
		if !listed[p.UID] {
			total++
		}
	}
	if most := int(*j.Spec.Parallelism); active > max(most, w.active) {
		w.t.Fatalf("after %s: %d active pods, at most %d allowed", what, active, most)
	}
	w.active = active
	if total != len(w.ended) {
		w.t.Fatalf("after %s: %d pods have ended, %d are counted or still there: %+v", what, len(w.ended), total, s)
	}
	if !indexed(&j.Spec) {
		return
	}
	done := parse(s.CompletedIndexes, int(*j.Spec.Completions))
	for i, n := range busy {
		if n > 1 {
			w.t.Fatalf("after %s: index %d has %d active pods", what, i, n)
		}
	}
	for _, p := range w.pods() {
		switch {
		case !podstate.Active(p):
		case !done.has(indexOf(p)):
			w.needed[p.UID] = true
		case !w.needed[p.UID] || !w.interrupted: // see TestDeletedPodSucceeds
			w.t.Fatalf("after %s: %s is active, but the indexes %s are completed", what, p.Name, done)
		}
	}
	for i, n := range w.successes {
		if n > 1 {
			w.t.Fatalf("after %s: index %d succeeded %d times", what, i, n)
		}
	}
}

// finish lets all pods succeed and checks how the job ends.
func (w *jobWalk) finish() {
	w.write.Percent = 0
	if batchFinished(w.get()) == "" {
		w.change(func(s *batchv1.JobSpec) { s.Suspend, s.Parallelism = new(false), new(int32(3)) })
	}
	for n := 0; n < 300 && (n < 5 || batchFinished(w.get()) == ""); n++ {
		w.reconcile(w.job, "work")
		w.check("the last reconcile")
		for _, p := range w.pods() {
			w.live(p, 0)
			w.check("the last pods")
		}
		time.Sleep(time.Minute)
	}
	j := w.get()
	switch batchFinished(j) {
	case batchv1.JobComplete:
		if j.Status.Succeeded != *j.Spec.Completions || j.Status.CompletionTime == nil {
			w.t.Fatalf("complete with %+v", j.Status)
		}
	case "":
		w.t.Fatalf("does not finish: %+v", j.Status)
	}
	for _, p := range w.pods() {
		w.reconcile(w.clean, p.Name)
		if !podstate.Done(p) {
			w.t.Errorf("%s still runs", p.Name)
		}
	}
	for _, p := range w.pods() {
		if tracked(p) {
			w.t.Errorf("%s can never be deleted", p.Name)
		}
	}
}

// TestWalk runs jobs whose pods succeed, fail and are deleted at random moments,
// while users change the job, writes fail and leaders change. After every step each
// pod that has ended must be counted once, and no limit may be exceeded.
func TestWalk(t *testing.T) {
	for _, spec := range []string{
		"{completions: 12, parallelism: 4, backoffLimit: 1000}",
		"{completions: 12, parallelism: 4, backoffLimit: 5}",
		"{completions: 12, parallelism: 4, backoffLimit: 1000, completionMode: Indexed}",
		"{completions: 12, parallelism: 4, backoffLimitPerIndex: 2, completionMode: Indexed}",
	} {
		for _, rate := range []int{0, 15} {
			t.Run(fmt.Sprintf("%s with %d%% errors", spec, rate), func(t *testing.T) {
				walk.Plan{Seeds: 2, Replay: rate > 0 && strings.Contains(spec, "PerIndex")}.Run(t, func(t *testing.T, r *walk.Walk) {
					w := newJobWalk(t, r, spec)
					w.write.Percent = rate
					for range 400 {
						w.step()
					}
					w.finish()
				})
			})
		}
	}
}

// noDeletes refuses all deletions.
type noDeletes struct{ reconcile.Writer }

func (noDeletes) Delete(context.Context, api.Key, metav1.DeleteOptions) error {
	return testcluster.ErrInjected
}

// TestDeletedPodSucceeds lets a deleted pod complete its index after it was replaced.
// The replacement runs until the controller has managed to delete it.
func TestDeletedPodSucceeds(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		w := newJobWalk(t, walk.New(t, 0), "{completions: 2, parallelism: 1, backoffLimitPerIndex: 2, completionMode: Indexed}")
		expect := func(completed string, active int) {
			t.Helper()
			w.reconcile(w.job, "work")
			w.check("reconcile")
			if got := w.get().Status.CompletedIndexes; got != completed || w.active != active {
				t.Fatalf("completed %q with %d active pods, want %q with %d", got, w.active, completed, active)
			}
		}
		expect("", 1)
		first := w.pods()[0]
		key := api.Key{Resource: "pods", Namespace: first.Namespace, Name: first.Name}
		if err := w.admin.Delete(t.Context(), key, metav1.DeleteOptions{}); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Minute) // the back-off
		expect("", 1)
		for _, p := range w.pods() {
			if p.UID == first.UID {
				w.live(p, 0)
			}
		}
		w.check("live")
		working := w.write.Writer
		w.write.Writer = noDeletes{working}
		expect("0", 1)
		w.write.Writer = working
		expect("0", 0)
	})
}
