package autorollback

import (
	"context"
	"strings"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/podspec"
	"github.com/wherry-project/wherry/internal/base/wallclock"
	"github.com/wherry-project/wherry/internal/volumestate/rollback"
)

// rollout is a Deployment of four pods with the revisions a, b and c, each named for its image. The template is that of c.
type rollout struct {
	Writer
	d *appsv1.Deployment
	// available has a letter for each available pod.
	available string
	now       time.Time
	events    []string
}

// newRollout returns a rollout to c that has missed its deadline, while pods of a and b serve.
func newRollout() *rollout {
	r := &rollout{d: &appsv1.Deployment{}, available: "aaab", now: time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC)}
	r.d.Spec.Replicas = new(int32(4))
	r.d.Spec.Template = *templateWith("c")
	r.d.Annotations = map[string]string{
		podspec.AutoRollback:               "true",
		rollback.ChangeCause:               "c is better",
		corev1.LastAppliedConfigAnnotation: `{"spec":{"replicas":4,"template":{}}}`,
	}
	r.d.Status.Conditions = []appsv1.DeploymentCondition{{Type: appsv1.DeploymentProgressing, Reason: "ProgressDeadlineExceeded"}}
	return r
}

func templateWith(image string) *corev1.PodTemplateSpec {
	return &corev1.PodTemplateSpec{Spec: corev1.PodSpec{Containers: []corev1.Container{{Image: image}}}}
}

func (r *rollout) image() string { return r.d.Spec.Template.Spec.Containers[0].Image }

func (r *rollout) Update(_ context.Context, obj api.Object) (api.Object, error) {
	r.d = obj.(*appsv1.Deployment)
	return obj, nil
}

func (r *rollout) Event(_ api.Object, _, reason, message string) {
	r.events = append(r.events, reason+": "+message)
}

// record gives the Deployment a record, and the annotation of its failure.
func (r *rollout) record(record rollback.Record) {
	r.d.Annotations[rollback.RecordAnnotation] = record.String()
	if record.Failure != nil {
		r.d.Annotations[podspec.RolledBack] = record.Failure.Revision + " " + record.Current
	}
}

// after lets time pass, and then stores decisions until the Deployment is at rest.
func (r *rollout) after(t *testing.T, d time.Duration) {
	t.Helper()
	r.now = r.now.Add(d)
	for range 10 {
		w, _ := rollback.Of(r.d)
		o := &observation{Workload: w, now: r.now, dates: &wallclock.Dates{}, wanted: r.image(), revisions: map[string]revision{}}
		for i, name := range []string{"a", "b", "c"} {
			o.revisions[name] = revision{&appsv1.ReplicaSet{}, int64(i + 1), templateWith(name)}
		}
		for _, letter := range r.available {
			pod := &corev1.Pod{}
			pod.Status.Conditions = []corev1.PodCondition{{Type: corev1.PodReady, Status: corev1.ConditionTrue}}
			o.own = append(o.own, placedPod{pod, rollback.Place{Revision: string(letter)}})
		}
		c := &controller{write: r, events: r}
		stored, err := c.store(t.Context(), o, decide(o))
		if err != nil {
			t.Fatal(err)
		}
		if !stored {
			return
		}
	}
	t.Fatalf("the Deployment does not come to rest: %v", r.d.Annotations)
}

// TestRollBack checks which revision replaces a template whose rollout has timed out, if any.
func TestRollBack(t *testing.T) {
	const rolledBack = "DeploymentRollback: Revision c has exceeded the progress deadline. Rolled back to revision "
	failed := func(revision string) *rollback.Failure {
		return &rollback.Failure{Revision: revision, Cause: rollback.Overdue}
	}
	tests := []struct {
		name   string
		change func(*rollout)
		// early means that the deadline has not passed since the controller first saw the template.
		early            bool
		image, wantEvent string
	}{
		{name: "to the available pods", change: func(*rollout) {}, image: "a", wantEvent: rolledBack + "a"},
		{name: "also if most pods are new", change: func(r *rollout) { r.available = "accc" }, image: "a", wantEvent: rolledBack + "a"},
		{name: "not without the annotation", change: func(r *rollout) { r.d.Annotations = nil }, image: "c"},
		{name: "not if it is off", change: func(r *rollout) { r.d.Annotations[podspec.AutoRollback] = "false" }, image: "c"},
		{name: "not while paused", change: func(r *rollout) { r.d.Spec.Paused = true }, image: "c"},
		{name: "not before the status says so", change: func(r *rollout) { r.d.Status.Conditions[0].Reason = "Other" }, image: "c"},
		{name: "not by an outdated status", change: func(r *rollout) { r.d.Generation++ }, image: "c"},
		{name: "not if another template timed out", change: func(*rollout) {}, early: true, image: "c"},
		{
			name:   "only the pods a second time",
			change: func(r *rollout) { r.record(rollback.Record{Current: "a", Failure: failed("c")}) },
			image:  "c", wantEvent: rolledBack + "a. The template stays, since it has failed twice",
		},
		{
			name: "not at once when another attempt is asked for",
			change: func(r *rollout) {
				r.record(rollback.Record{Current: "a", Pinned: true, Failure: &rollback.Failure{Revision: "c", Final: true, Applied: true}})
				delete(r.d.Annotations, podspec.RolledBack)
			},
			early: true, image: "c",
		},
		{
			name:   "not from the result of a rollback",
			change: func(r *rollout) { r.record(rollback.Record{Current: "c", Failure: failed("b")}) },
			image:  "c",
		},
		{
			name:   "after that of another template",
			change: func(r *rollout) { r.record(rollback.Record{Current: "a", Failure: failed("b")}) },
			image:  "a", wantEvent: rolledBack + "a",
		},
		{
			name: "to the last complete revision",
			change: func(r *rollout) {
				r.record(rollback.Record{Current: "b"})
				r.available = "aaa"
			},
			image: "b", wantEvent: rolledBack + "b",
		},
		{
			name: "nowhere, and only once", change: func(r *rollout) { r.available = "" }, image: "c",
			wantEvent: "RollbackRefused: Revision c has exceeded the progress deadline, but there is no good revision to return to",
		},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			r := newRollout()
			tt.change(r)
			r.after(t, 0)
			r.after(t, 9*time.Minute)
			if !tt.early {
				r.after(t, time.Hour)
				r.after(t, time.Hour)
			}
			if events := strings.Join(r.events, "\n"); r.image() != tt.image || events != tt.wantEvent {
				t.Errorf("the image is %s with the Events %q, want %s and %q", r.image(), events, tt.image, tt.wantEvent)
			}
			if tt.image == "c" {
				return
			}
			if last := r.d.Annotations[corev1.LastAppliedConfigAnnotation]; !strings.Contains(last, `"image":"`+tt.image+`"`) {
				t.Errorf("the next kubectl apply compares with %s", last)
			}
			if cause := r.d.Annotations[rollback.ChangeCause]; cause != "" {
				t.Errorf("the restored template has the change cause %q", cause)
			}
		})
	}
}

// TestCompleteRevisionIsRemembered checks that only a finished rollout becomes the way back, also if its pods are gone by then,
// and if the next template arrives at the moment of its end.
func TestCompleteRevisionIsRemembered(t *testing.T) {
	for available, want := range map[string]string{"bbbb": "b", "abbb": "a"} {
		r := newRollout()
		r.d.Spec.Template = *templateWith("b")
		r.after(t, 0)
		r.available = available
		r.d.Spec.Template = *templateWith("c")
		r.after(t, time.Second)
		r.available = ""
		r.after(t, time.Hour)
		if r.image() != want {
			t.Errorf("after the pods %s, the image has returned to %s, want %s", available, r.image(), want)
		}
	}
}

// TestRevertedSecondAttemptEndsTheReport reverts the manifest while a tool's second attempt runs.
func TestRevertedSecondAttemptEndsTheReport(t *testing.T) {
	r := newRollout()
	r.record(rollback.Record{Current: "a", Failure: &rollback.Failure{Revision: "c", Cause: rollback.Overdue}})
	r.after(t, 0)
	r.d.Spec.Template = *templateWith("a")
	r.after(t, time.Second)
	if rollback.RecordOf(r.d).Failure != nil || r.d.Annotations[podspec.RolledBack] != "" {
		t.Errorf("the rollback is still recorded: %v", r.d.Annotations)
	}
}
