package transfers

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/api"
)

func podSpec(claimNames ...string) corev1.PodSpec {
	var spec corev1.PodSpec
	for _, name := range claimNames {
		source := corev1.VolumeSource{PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{ClaimName: name}}
		spec.Volumes = append(spec.Volumes, corev1.Volume{Name: name, VolumeSource: source})
	}
	return spec
}

func TestTogether(t *testing.T) {
	pods := []*corev1.Pod{
		{Spec: podSpec("a", "b")},
		{Spec: podSpec("b", "c")},
		{Spec: podSpec("c", "ended"), Status: corev1.PodStatus{Phase: corev1.PodSucceeded}},
		{Spec: podSpec("web", "former")},
	}
	web := &appsv1.Deployment{}
	web.Spec.Template.Spec = podSpec("web", "uploads")
	report := &batchv1.CronJob{}
	report.Spec.JobTemplate.Spec.Template.Spec = podSpec("uploads", "reports")
	set := func(name string, shared ...string) *appsv1.StatefulSet {
		s := &appsv1.StatefulSet{ObjectMeta: metav1.ObjectMeta{Name: name}, Spec: appsv1.StatefulSetSpec{Replicas: new(int32(2))}}
		s.Spec.Template.Spec = podSpec(shared...)
		for _, template := range []string{"data", "wal"} {
			s.Spec.VolumeClaimTemplates = append(s.Spec.VolumeClaimTemplates,
				corev1.PersistentVolumeClaim{ObjectMeta: metav1.ObjectMeta{Name: template}})
		}
		return s
	}
	workloads := []api.Object{web, report, set("db"), set("mq", "shared")}
	for _, tt := range []struct{ name, want string }{
		{"an unused claim", "alone"},
		{"pods that share a claim", "a b c"},
		{"templates outrank pods", "web uploads reports"},
		{"one replica of a StatefulSet", "wal-db-1 data-db-1"},
		{"a replica that is scaled away", "data-db-7 wal-db-7"},
		{"replicas that share a claim", "shared data-mq-0 wal-mq-0 data-mq-1 wal-mq-1"},
	} {
		want := strings.Fields(tt.want)
		if got, err := Together(want[0], pods, workloads); err != nil || !slices.Equal(got.Claims, want) {
			t.Errorf("%s: got %q, %v; want %q", tt.name, got.Claims, err, want)
		}
	}
}

func TestTogetherIsLimited(t *testing.T) {
	set := func(replicas int32, templates int) []api.Object {
		s := &appsv1.StatefulSet{ObjectMeta: metav1.ObjectMeta{Name: "db"}, Spec: appsv1.StatefulSetSpec{Replicas: &replicas}}
		s.Spec.Template.Spec = podSpec("shared")
		for i := range templates {
			s.Spec.VolumeClaimTemplates = append(s.Spec.VolumeClaimTemplates,
				corev1.PersistentVolumeClaim{ObjectMeta: metav1.ObjectMeta{Name: fmt.Sprint("t", i)}})
		}
		return []api.Object{s}
	}
	if g, err := Together("shared", nil, set(3, 10)); err != nil || len(g.Pods) != 3 || len(g.Claims) != 31 {
		t.Errorf("got %d pods, %d claims and %v; want 3 pods and 31 claims", len(g.Pods), len(g.Claims), err)
	}
	_, err := Together("shared", nil, set(100, 1000))
	if _, refused := errors.AsType[*Refusal](err); !refused {
		t.Errorf("100,000 claims: got %v, want a refusal", err)
	}
}
