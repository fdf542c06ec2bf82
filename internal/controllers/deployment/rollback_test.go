package deployment

import (
	"fmt"
	"strings"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/api/podspec"
	"github.com/wherry-project/wherry/internal/volumestate/rollback"
)

// TestRollBack checks which revision replaces a template whose rollout has timed out, if any.
func TestRollBack(t *testing.T) {
	type in struct {
		d    *appsv1.Deployment
		sets []*appsv1.ReplicaSet // "c", the newest, has timed out
	}
	for _, c := range []struct {
		name   string
		change func(in *in)
		want   string // the image, and a part of the Event
	}{
		{"to the available pods", func(*in) {}, `a: Rolled back to revision 1 (ReplicaSet "web-`},
		{"not without the annotation", func(in *in) { in.d.Annotations = nil }, ""},
		{"not if it is off", func(in *in) { in.d.Annotations["wherry.dev/auto-rollback"] = "false" }, ""},
		{"not while paused", func(in *in) { in.d.Spec.Paused = true }, ""},
		{"not before the deadline", func(in *in) { in.d.Status.Conditions[0].Reason = reasonUpdated }, ""},
		{"not if another template timed out", func(in *in) {
			in.d.Status.Conditions[0].Message = timedOut(`ReplicaSet "web-other"`)
		}, ""},
		{"only the pods a second time", func(in *in) {
			in.d.Annotations[podspec.RolledBack] = in.sets[2].Name + " " + in.sets[0].Name
			in.d.Annotations[reappliedKey] = in.sets[2].Name
		}, "c: Returned to the pods of"},
		{"not at once when another attempt is asked for", func(in *in) { in.d.Annotations[reappliedKey] = in.sets[2].Name }, ""},
		{"not if there was nowhere to go", func(in *in) { in.d.Annotations[podspec.RolledBack] = in.sets[2].Name }, ""},
		{"not from the result of a rollback", func(in *in) { in.d.Annotations[podspec.RolledBack] = "web-bad " + in.sets[2].Name }, ""},
		{"after that of another template", func(in *in) { in.d.Annotations[podspec.RolledBack] = "web-bad " + in.sets[0].Name }, "a: "},
		{"to the last complete one", func(in *in) {
			in.sets[1].Annotations[completeKey], in.sets[1].Status.AvailableReplicas = "true", 0
		}, "b: Rolled back to revision 2"},
		{"nowhere", func(in *in) { in.sets[0].Status.AvailableReplicas, in.sets[1].Status.AvailableReplicas = 0, 0 }, "c: ReplicaSet"},
	} {
		t.Run(c.name, func(t *testing.T) {
			in := in{d: deploy(4, "25%", "25%", "c")}
			in.sets = []*appsv1.ReplicaSet{made(t, in.d, "a", 1, 3, 3), made(t, in.d, "b", 2, 1, 1), made(t, in.d, "c", 3, 2, 0)}
			in.d.Annotations = map[string]string{"wherry.dev/auto-rollback": "true", revisionKey: "3", rollback.ChangeCause: "c is better",
				corev1.LastAppliedConfigAnnotation: `{"spec":{"replicas":4,"template":{}}}`}
			in.d.Status.Conditions = []appsv1.DeploymentCondition{{
				Type: appsv1.DeploymentProgressing, Status: corev1.ConditionFalse, Reason: reasonTooLate,
				Message: timedOut(fmt.Sprintf("ReplicaSet %q", in.sets[2].Name)),
			}}
			c.change(&in)
			do, err := plan(state{deployment: in.d, sets: in.sets, now: epoch.Add(time.Hour)})
			if err != nil {
				t.Fatal(err)
			}
			got := ""
			if r := do.rollback; r != nil {
				image := "c"
				if r.template != nil {
					image = r.template.Spec.Containers[0].Image
					if last := do.annotations[corev1.LastAppliedConfigAnnotation]; !strings.Contains(last, `"image":"`+image+`"`) {
						t.Errorf("the next kubectl apply compares with %s", last)
					}
					if r.template.Labels[appsv1.DefaultDeploymentUniqueLabelKey] != "" || do.annotations[rollback.ChangeCause] != "" {
						t.Errorf("the template has the labels %v, the deployment the annotations %v", r.template.Labels, do.annotations)
					}
				}
				got = image + ": " + r.message
			}
			if !strings.HasPrefix(got, c.want) || c.want == "" && got != "" {
				t.Errorf("%q, want %q", got, c.want)
			}
		})
	}
}

// TestMarkComplete checks that the revision of a finished rollout is recognized later, also if its pods
// are gone by then.
func TestMarkComplete(t *testing.T) {
	for _, c := range []struct {
		reason string
		want   string
	}{{reasonDone, "true"}, {reasonUpdated, ""}} {
		d := deploy(2, "25%", "25%", "b")
		d.Annotations = map[string]string{"wherry.dev/auto-rollback": "true", revisionKey: "2"}
		d.Status.Conditions = []appsv1.DeploymentCondition{{Type: appsv1.DeploymentProgressing, Reason: c.reason}}
		do, err := plan(state{deployment: d, sets: []*appsv1.ReplicaSet{made(t, d, "b", 2, 2, 2)}, now: epoch})
		if err != nil {
			t.Fatal(err)
		}
		got := ""
		for _, rs := range do.update {
			got += rs.Annotations[completeKey]
		}
		if got != c.want {
			t.Errorf("%s: marked %q, want %q", c.reason, got, c.want)
		}
	}
}
