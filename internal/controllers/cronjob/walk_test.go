package cronjob

import (
	"errors"
	"fmt"
	"testing"
	"time"

	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/kinds"
	"github.com/wherry-project/wherry/internal/api/kinds/batch"
	"github.com/wherry-project/wherry/internal/apiserver"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/reconcile"
	"github.com/wherry-project/wherry/internal/store"
	"github.com/wherry-project/wherry/internal/testkit/testcluster"
	"github.com/wherry-project/wherry/internal/testkit/walk"
)

// cronJobWalk is a cron job in a real API server, whose controller may fail at every
// write. Its jobs end at random.
type cronJobWalk struct {
	t     *testing.T
	rand  *walk.Walk
	store *store.Local
	admin *apiserver.Direct
	write *testcluster.Flaky
	cron  reconcile.Controller
	// runs maps the name of each job that ever existed to its UID.
	runs map[string]types.UID
}

func newCronJobWalk(t *testing.T, r *walk.Walk, policy batchv1.ConcurrencyPolicy) *cronJobWalk {
	codec := api.NewCodec(kinds.Table(), 8<<20)
	st := store.NewLocal(codec)
	srv := testcluster.New(t, apiserver.Config{Store: r.Store(st), Codec: codec, Roles: reconcile.Roles(Identity)})
	w := &cronJobWalk{t: t, rand: r, store: st, admin: srv.As(testcluster.Admin), runs: map[string]types.UID{}}
	w.write = &testcluster.Flaky{Writer: srv.As(Identity.User), Rand: r.Rand}
	w.cron = New(w.write, w.write)
	c := cronOf(t, "schedule: '* * * * *'")
	c.UID, c.CreationTimestamp, c.Spec.ConcurrencyPolicy = "", metav1.Time{}, policy
	c.Spec.JobTemplate.Spec.Template.Spec = corev1.PodSpec{
		RestartPolicy: corev1.RestartPolicyNever, Containers: []corev1.Container{{Name: "c", Image: "c"}},
	}
	if _, err := w.admin.Create(t.Context(), c); err != nil {
		t.Fatal(err)
	}
	return w
}

func (w *cronJobWalk) get() *batchv1.CronJob {
	w.t.Helper()
	c, err := store.Get[*batchv1.CronJob](w.store.Mem().Snapshot(), api.Key{Resource: resource, Namespace: "default", Name: "tick"})
	if err != nil {
		w.t.Fatal(err)
	}
	return c
}

func (w *cronJobWalk) jobs() []*batchv1.Job {
	w.t.Helper()
	all, err := store.List[*batchv1.Job](w.store.Mem().Snapshot(), jobs, "default")
	if err != nil {
		w.t.Fatal(err)
	}
	return all
}

func (w *cronJobWalk) reconcile() {
	w.t.Helper()
	_, err := w.cron.Reconcile(w.rand.Context(w.t.Context()), w.store.Mem().Snapshot(), reconcile.Key{Namespace: "default", Name: "tick"})
	if err != nil && !errors.Is(err, testcluster.ErrInjected) && !errors.Is(err, apierr.ErrConflict) {
		w.t.Fatal(err)
	}
}

// end finishes a job, in the steps that the API server demands.
func (w *cronJobWalk) end(j *batchv1.Job) {
	if batch.Finished(j) != nil {
		return
	}
	now := metav1.Now()
	target, result := batchv1.JobSuccessCriteriaMet, batchv1.JobComplete
	if w.rand.IntN(3) == 0 {
		target, result = batchv1.JobFailureTarget, batchv1.JobFailed
	}
	j = j.DeepCopy()
	j.Status.StartTime = &now
	if result == batchv1.JobComplete {
		j.Status.CompletionTime = &now
	}
	for _, t := range []batchv1.JobConditionType{target, result} {
		j.Status.Conditions = append(j.Status.Conditions,
			batchv1.JobCondition{Type: t, Status: corev1.ConditionTrue, LastTransitionTime: now})
	}
	if _, err := w.admin.UpdateStatus(w.t.Context(), j); err != nil {
		w.t.Fatal(err)
	}
}

// check checks that no run was started twice, and that runs overlap only if that is
// allowed.
func (w *cronJobWalk) check(what string) {
	w.t.Helper()
	running := 0
	for _, j := range w.jobs() {
		if old := w.runs[j.Name]; old != "" && old != j.UID {
			w.t.Fatalf("after %s: %s was started twice", what, j.Name)
		}
		w.runs[j.Name] = j.UID
		if batch.Finished(j) == nil {
			running++
		}
	}
	if running > 1 && w.get().Spec.ConcurrencyPolicy != batchv1.AllowConcurrent {
		w.t.Fatalf("after %s: %d jobs run", what, running)
	}
}

func (w *cronJobWalk) step() {
	all, what := w.jobs(), "reconcile"
	switch n := w.rand.IntN(100); {
	case n < 50:
		w.reconcile()
	case n < 55:
		what = "suspend"
		c := w.get().DeepCopy()
		c.Spec.Suspend = new(!*c.Spec.Suspend)
		if _, err := w.admin.Update(w.t.Context(), c); err != nil {
			w.t.Fatal(err)
		}
	case len(all) == 0:
	case n < 60:
		what = "delete"
		j, last := all[w.rand.IntN(len(all))], w.get().Status.LastScheduleTime
		if at, _ := runOf(w.get(), j); last == nil || at.After(last.Time) {
			break // the controller would start it again
		}
		background := metav1.DeletePropagationBackground
		if err := w.admin.Delete(w.t.Context(), api.Key{Resource: jobs, Namespace: j.Namespace, Name: j.Name},
			metav1.DeleteOptions{PropagationPolicy: &background}); err != nil {
			w.t.Fatal(err)
		}
	default:
		what = "end"
		w.end(all[w.rand.IntN(len(all))])
	}
	w.check(what)
	time.Sleep(time.Duration(w.rand.IntN(60)) * time.Second)
}

// finish checks that the next run starts once nothing blocks it, and that the history is limited.
func (w *cronJobWalk) finish() {
	w.write.Percent = 0
	c := w.get().DeepCopy()
	c.Spec.Suspend = new(false)
	if _, err := w.admin.Update(w.t.Context(), c); err != nil {
		w.t.Fatal(err)
	}
	time.Sleep(time.Minute)
	for _, j := range w.jobs() {
		w.end(j)
	}
	w.reconcile()
	w.reconcile()
	w.check("the last reconcile")
	c = w.get()
	if len(c.Status.Active) != 1 || time.Since(c.Status.LastScheduleTime.Time) >= time.Minute {
		w.t.Fatalf("no new run: %+v", c.Status)
	}
	if n := len(w.jobs()); n > 1+3+1 {
		w.t.Fatalf("%d jobs were not deleted", n)
	}
}

// TestWalk runs cron jobs whose jobs end and are deleted at random moments, while
// writes fail.
func TestWalk(t *testing.T) {
	for _, policy := range []batchv1.ConcurrencyPolicy{batchv1.AllowConcurrent, batchv1.ForbidConcurrent, batchv1.ReplaceConcurrent} {
		for _, rate := range []int{0, 20} {
			t.Run(fmt.Sprintf("%s with %d%% errors", policy, rate), func(t *testing.T) {
				walk.Plan{Seeds: 2, Replay: rate > 0 && policy == batchv1.ReplaceConcurrent}.Run(t, func(t *testing.T, r *walk.Walk) {
					w := newCronJobWalk(t, r, policy)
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
