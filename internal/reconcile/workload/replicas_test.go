package workload

import (
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/wherry-project/wherry/internal/testkit/faketime"
)

// now is the time at which the fake clock of synctest starts.
var now = time.Date(2000, 1, 1, 0, 0, 0, 0, time.UTC)

func set(replicas, minReady int32) *appsv1.ReplicaSet {
	return &appsv1.ReplicaSet{
		ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "web", UID: "web", Generation: 3},
		Spec: appsv1.ReplicaSetSpec{
			Replicas: &replicas, MinReadySeconds: minReady,
			Selector: &metav1.LabelSelector{MatchLabels: map[string]string{"app": "web"}},
			Template: corev1.PodTemplateSpec{ObjectMeta: metav1.ObjectMeta{Labels: map[string]string{"app": "web", "v": "1"},
				Annotations: map[string]string{"a": "b"}, Finalizers: []string{"example.com/f"}}},
		},
	}
}

type change func(*corev1.Pod)

// pod returns a pod that has been running and ready on a node for an hour, with
// changes applied.
func pod(name string, changes ...change) *corev1.Pod {
	p := &corev1.Pod{
		ObjectMeta: metav1.ObjectMeta{Name: name, UID: types.UID(name), Labels: map[string]string{"app": "web", "v": "1"},
			CreationTimestamp: metav1.Time{Time: now.Add(-2 * time.Hour)}},
		Spec:   corev1.PodSpec{NodeName: "n-" + name},
		Status: corev1.PodStatus{Phase: corev1.PodRunning},
	}
	ready(time.Hour)(p)
	for _, c := range changes {
		c(p)
	}
	return p
}

func ready(since time.Duration) change {
	return func(p *corev1.Pod) {
		p.Status.Conditions = []corev1.PodCondition{{Type: corev1.PodReady, Status: corev1.ConditionTrue,
			LastTransitionTime: metav1.Time{Time: now.Add(-since)}}}
	}
}
func unready(p *corev1.Pod) { p.Status.Conditions = nil }
func unbound(p *corev1.Pod) { p.Spec.NodeName = ""; unready(p) }
func pending(p *corev1.Pod) { p.Status.Phase = corev1.PodPending }
func unknown(p *corev1.Pod) { p.Status.Phase = corev1.PodUnknown }
func on(node string) change { return func(p *corev1.Pod) { p.Spec.NodeName = node } }
func cost(n string) change {
	return func(p *corev1.Pod) { p.Annotations = map[string]string{corev1.PodDeletionCost: n} }
}
func restarted(n int32) change {
	return func(p *corev1.Pod) { p.Status.ContainerStatuses = []corev1.ContainerStatus{{RestartCount: n}} }
}
func created(ago time.Duration) change {
	return func(p *corev1.Pod) { p.CreationTimestamp = metav1.Time{Time: now.Add(-ago)} }
}

// TestVictims checks the order of deletion: each pod must come before the next pod in the list.
func TestVictims(t *testing.T) {
	other := pod("other", on("full"))
	want := []*corev1.Pod{
		pod("unbound", unbound, pending),
		pod("pending", unready, pending),
		pod("unknown", unready, unknown),
		pod("unready", unready),
		pod("cheap", cost("-5")),
		pod("crowded", on("full")),
		pod("crowded too", on("full"), restarted(0)),
		pod("just ready", ready(time.Second)),
		pod("restarts", restarted(3)),
		pod("young", created(time.Minute)),
		pod("old"),
		pod("old too"),
		pod("dear", cost("7"), ready(time.Second)),
	}
	shuffled := []*corev1.Pod{want[7], want[3], want[12], want[0], want[11], want[5], want[9], want[2], want[6], want[10], want[1],
		want[8], want[4]}
	var got []string
	for _, p := range Victims(shuffled, append(shuffled[:len(shuffled):len(shuffled)], other), now) {
		got = append(got, p.Name)
	}
	var names []string
	for _, p := range want {
		names = append(names, p.Name)
	}
	if strings.Join(got, ", ") != strings.Join(names, ", ") {
		t.Errorf("got  %s\nwant %s", strings.Join(got, ", "), strings.Join(names, ", "))
	}
}

// TestScale checks which pods are created and deleted for a number of replicas.
func TestScale(t *testing.T) {
	two := []*corev1.Pod{pod("a"), pod("b", unready)}
	done, ending := pod("done"), pod("ending")
	done.Status.Phase, ending.DeletionTimestamp = corev1.PodFailed, &metav1.Time{Time: now}
	for _, tt := range []struct {
		name   string
		n      int
		pods   []*corev1.Pod
		create int
		remove string
	}{
		{"nothing yet", 3, nil, 3, ""},
		{"some", 3, two, 1, ""},
		{"right", 2, two, 0, ""},
		{"one too many", 1, two, 0, "b"},
		{"none wanted", 0, two, 0, "a b"},
		{"done and terminating ones do not count", 1, []*corev1.Pod{done, ending}, 1, ""},
		{"many, in parts", 5000, nil, 500, ""},
	} {
		s, w := syncOf(set(0, 0), tt.pods...)
		if err := s.Scale(t.Context(), tt.n); err != nil {
			t.Errorf("%s: %v", tt.name, err)
		}
		slices.Sort(w.deleted)
		if w.created != tt.create || strings.Join(w.deleted, " ") != tt.remove {
			t.Errorf("%s: created %d, deleted %v; want %d, %q",
				tt.name, w.created, w.deleted, tt.create, tt.remove)
		}
		if got := len(s.Active()); got != min(tt.n, 500) {
			t.Errorf("%s: %d pods are active afterwards", tt.name, got)
		}
	}
	going := set(3, 0)
	going.DeletionTimestamp = &metav1.Time{Time: now}
	s, w := syncOf(going)
	if err := s.Scale(t.Context(), 3); err != nil || w.created != 0 {
		t.Errorf("an object that is being deleted created %d pods: %v", w.created, err)
	}
}

// TestReplicaStatus checks the numbers, the time of the next change, and the
// condition ReplicaFailure.
func TestReplicaStatus(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		other := pod("c", ready(2*time.Second))
		other.Labels = map[string]string{"app": "web"}
		ending, done := pod("ending"), pod("done")
		ending.DeletionTimestamp, done.Status.Phase = &metav1.Time{Time: now}, corev1.PodSucceeded
		s, _ := syncOf(set(5, 10), pod("a"), pod("b", unready), other, pod("d", ready(7*time.Second)), ending, done)
		got, requeueAfter := s.ReplicaStatus(appsv1.ReplicaSetStatus{}, 10, nil)
		if got.Replicas != 4 || got.FullyLabeledReplicas != 3 || got.ReadyReplicas != 3 || got.AvailableReplicas != 1 ||
			*got.TerminatingReplicas != 1 || got.ObservedGeneration != 3 {
			t.Errorf("%+v", got)
		}
		if requeueAfter != 3*time.Second {
			t.Errorf("changes after %v", requeueAfter)
		}
		refused := func(text string) error { return errors.Join(&Failure{Reason: "FailedCreate", Err: errors.New(text)}) }
		first, _ := s.ReplicaStatus(got, 10, refused("no"))
		if len(first.Conditions) != 1 || first.Conditions[0].Reason != "FailedCreate" || first.Conditions[0].Message != "no" {
			t.Fatalf("%+v", first.Conditions)
		}
		time.Sleep(time.Hour)
		if second, _ := s.ReplicaStatus(first, 10, refused("still no")); !equality.Semantic.DeepEqual(second.Conditions, first.Conditions) {
			t.Errorf("the same failure changed the condition to %+v", second.Conditions)
		}
		if after, _ := s.ReplicaStatus(first, 10, nil); len(after.Conditions) != 0 {
			t.Error("the condition was not removed after the failure")
		}
	})
}
