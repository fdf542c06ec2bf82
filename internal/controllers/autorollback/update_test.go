package autorollback

import (
	"strings"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/volumestate/rollback"
)

// TestNext checks the order of the ordinals. The tests of whole updates are in package controllers, since they need admission and
// the controllers of workloads and volumes.
func TestNext(t *testing.T) {
	const none = -1
	tests := []struct {
		name string
		// pods has a letter for each ordinal: o for the old and n for the new revision, in capitals if the pod is Ready, or - for no pod.
		pods      string
		started   []int
		partition int32
		want      int
	}{
		{name: "the highest goes first", pods: "OOO", want: 2},
		{name: "the next follows", pods: "OON", started: []int{2}, want: 1},
		{name: "the new pod is missing", pods: "OO-", started: []int{2}, want: none},
		{name: "the new pod is not Ready", pods: "OOn", started: []int{2}, want: none},
		{name: "a broken pod goes first", pods: "OoO", want: 1},
		{name: "a broken pod holds up the new pod", pods: "oO-", started: []int{2}, want: 0},
		{name: "the new pod may have broken the others", pods: "oOn", started: []int{2}, want: none},
		{name: "the partition is reached", pods: "OON", started: []int{2}, partition: 2, want: none},
		{name: "a pod below the partition is broken", pods: "oOO", partition: 1, want: none},
		{name: "no replicas", want: none},
	}
	for _, tt := range tests {
		set := &appsv1.StatefulSet{}
		set.Spec.Replicas = new(int32(len(tt.pods)))
		set.Spec.UpdateStrategy.RollingUpdate = &appsv1.RollingUpdateStatefulSetStrategy{Partition: &tt.partition}
		w, _ := rollback.Of(set)
		p := newPlanner(&observation{Workload: w})
		u := &rollback.Update{From: "o", To: "n", Phase: rollback.Running, Started: tt.started}
		p.next.record = rollback.Record{Data: true, Current: "o", Update: u}
		for ordinal, letter := range strings.Split(tt.pods, "") {
			pod := placedPod{&corev1.Pod{}, rollback.Place{Ordinal: ordinal, Revision: strings.ToLower(letter)}}
			if letter != pod.Revision {
				pod.Status.Conditions = []corev1.PodCondition{{Type: corev1.PodReady, Status: corev1.ConditionTrue}}
			}
			if letter != "-" {
				p.seen.own = append(p.seen.own, pod)
			}
		}
		got, ok := p.seen.nextOrdinal(p.next.record, u)
		if !ok {
			got = none
		}
		if got != tt.want {
			t.Errorf("%s: got %d, want %d", tt.name, got, tt.want)
		}
	}
}
