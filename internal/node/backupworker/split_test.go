package backupworker

import (
	"maps"
	"slices"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/wherry-project/wherry/internal/testkit/faketime"
)

func TestPodsDuring(t *testing.T) {
	pod := func(uid types.UID, phase corev1.PodPhase) *corev1.Pod {
		return &corev1.Pod{ObjectMeta: metav1.ObjectMeta{UID: uid}, Status: corev1.PodStatus{Phase: phase}}
	}
	faketime.Test(t, func(t *testing.T) {
		began := time.Now()
		w := &Worker{Pods: func() []*corev1.Pod {
			pods := []*corev1.Pod{pod("ended before", corev1.PodSucceeded)}
			switch elapsed := time.Since(began); {
			case elapsed == 0:
				pods = append(pods, pod("deleted at once", corev1.PodRunning))
			case elapsed < time.Second:
				pods = append(pods, pod("came and went", corev1.PodRunning))
			case elapsed > time.Minute:
				pods = append(pods, pod("seen only after its end", corev1.PodSucceeded))
			}
			return pods
		}}

		got := slices.Sorted(maps.Keys(w.podsDuring(t.Context(), func() { time.Sleep(time.Minute + time.Millisecond) })))

		if want := []types.UID{"came and went", "deleted at once", "seen only after its end"}; !slices.Equal(got, want) {
			t.Errorf("got the pods %q, want %q", got, want)
		}
	})
}
