package job

import (
	"fmt"
	"strings"
	"testing"
	"time"

	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

func TestIndexes(t *testing.T) {
	x := parse("0,3-5,9-12", 11)
	if x.String() != "0,3-5,9,10" || x.size() != 6 {
		t.Errorf("%s has %d", x, x.size())
	}
	if y := x.with([]int{6, 1, 8, 4}); y.String() != "0,1,3-6,8-10" || x.size() != 6 {
		t.Errorf("%s, before %s", y, x)
	}
	for i, want := range []bool{true, false, false, true, true, true, false, false, false, true, true, false} {
		if x.has(i) != want {
			t.Errorf("%s has %d: %v", x, i, !want)
		}
	}
	missing := fmt.Sprint(x.missing(4, 9), x.missing(9, 9), x.missing(9, 13), indexes(nil).missing(2, 5))
	if missing != "[1 2 6 7] [1 2 6 7 8] [1 2 6 7 8 11 12] [0 1]" {
		t.Error(missing)
	}
	if n := x.common(parse("0-4,10-20", 99)); n != 4 {
		t.Errorf("%d in common", n)
	}
	if parse("", 5) != nil {
		t.Error("an empty text has indexes")
	}
}

// TestReplacementKnowsFailures checks that a replacement pod continues the failure
// counts of its index.
func TestReplacementKnowsFailures(t *testing.T) {
	j := jobOf(t, "{completionMode: Indexed, completions: 2, backoffLimitPerIndex: 3, "+
		"podFailurePolicy: {rules: [{action: Ignore, onPodConditions: [{type: DisruptionTarget}]}]}}", "{}")
	for _, tt := range []struct{ last, failed, ignored string }{
		{"", "0", ""}, {"a Failed #1", "1", ""}, {"a Failed #1 tries=2", "3", ""}, {"a Failed #1 tries=2 evicted", "2", "1"},
	} {
		n := newPod{index: 1}
		if tt.last != "" {
			n.last = podsOf(t, tt.last)[0]
		}
		p := &corev1.Pod{}
		n.complete(j, p)
		if f, i := p.Annotations[batchv1.JobIndexFailureCountAnnotation], p.Annotations[batchv1.JobIndexIgnoredFailureCountAnnotation]; f !=
			tt.failed || i != tt.ignored {
			t.Errorf("after %q: failed %s, ignored %s; want %s, %s", tt.last, f, i, tt.failed, tt.ignored)
		}
	}
}

// TestPodOfIndex checks that a long name keeps the index, and that a variable of
// the template is kept.
func TestPodOfIndex(t *testing.T) {
	j := jobOf(t, "{completionMode: Indexed, completions: 2}", "{}")
	j.Name = strings.Repeat("x", 61)
	own := corev1.EnvVar{Name: indexVariable, Value: "own"}
	p := &corev1.Pod{}
	p.Spec.InitContainers, p.Spec.Containers = make([]corev1.Container, 1), []corev1.Container{{Env: []corev1.EnvVar{own}}}
	newPod{index: 1}.complete(j, p)
	if p.GenerateName != strings.Repeat("x", 55)+"-1-" || p.Spec.Hostname != j.Name+"-1" {
		t.Errorf("%s on %s", p.GenerateName, p.Spec.Hostname)
	}
	if env := p.Spec.Containers[0].Env; len(env) != 1 || env[0] != own {
		t.Errorf("variables %+v", env)
	}
	if v := p.Spec.InitContainers[0].Env[0]; v.ValueFrom.FieldRef.FieldPath != "metadata.labels['batch.kubernetes.io/job-completion-index']" {
		t.Errorf("variable %+v", v)
	}
}

func TestEndTime(t *testing.T) {
	at := func(s int) metav1.Time { return metav1.Time{Time: epoch.Add(time.Duration(s) * time.Second)} }
	deleted, grace := at(30), int64(30)
	for name, tt := range map[string]struct {
		change func(*corev1.Pod)
		want   int
	}{
		"created": {func(*corev1.Pod) {}, 1},
		"not ready": {func(p *corev1.Pod) {
			p.Status.Conditions = []corev1.PodCondition{{Type: corev1.PodReady, Status: corev1.ConditionFalse, LastTransitionTime: at(2)}}
		}, 2},
		"deleted": {func(p *corev1.Pod) { p.DeletionTimestamp, p.DeletionGracePeriodSeconds = &deleted, &grace }, 0},
		"containers ended": {func(p *corev1.Pod) {
			p.Status.Phase, p.DeletionTimestamp = corev1.PodFailed, &deleted
			for i := range 3 {
				p.Status.ContainerStatuses = append(p.Status.ContainerStatuses, corev1.ContainerStatus{
					State: corev1.ContainerState{Terminated: &corev1.ContainerStateTerminated{FinishedAt: at(7 - i)}},
				})
			}
		}, 7},
	} {
		p := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{CreationTimestamp: at(1)}}
		tt.change(p)
		if got := endTime(p); !got.Equal(at(tt.want).Time) {
			t.Errorf("%s: endTime = %v, want %v", name, got, at(tt.want).Time)
		}
	}
}

// TestDeletedJobLetsPodsGo checks that a job that is being deleted changes no pods,
// but removes their finalizers.
func TestDeletedJobLetsPodsGo(t *testing.T) {
	j := jobOf(t, "{parallelism: 3, completions: 3}", "{}")
	j.DeletionTimestamp = &metav1.Time{Time: epoch}
	if got := say(j, plan(state{job: j, pods: podsOf(t, "a Running; b Succeeded"), now: epoch})); got != "count a b" {
		t.Error(got)
	}
}

// TestManyPodsAtOnce checks that the status lists a limited number of pods, and that
// all of them count for the decision.
func TestManyPodsAtOnce(t *testing.T) {
	j := jobOf(t, fmt.Sprintf("{completions: %d}", atOnce+1), "{}")
	var text strings.Builder
	for i := range atOnce + 1 {
		fmt.Fprintf(&text, "p%d Succeeded;", i)
	}
	do := plan(state{job: j, pods: podsOf(t, text.String()), now: epoch})
	if n := len(do.status.UncountedTerminatedPods.Succeeded); n != atOnce || len(do.counted) != atOnce ||
		condition(&do.status, batchv1.JobSuccessCriteriaMet) == nil {
		t.Errorf("%d are listed, %d counted: %+v", n, len(do.counted), do.status.Conditions)
	}
}
