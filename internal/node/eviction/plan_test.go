package eviction

import (
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
)

const mib = 1 << 20

// podOf returns a running pod with one container, main, that requests so many MiB of memory and of disk.
func podOf(name string, priority int32, request int64) *corev1.Pod {
	q := *resource.NewQuantity(request*mib, resource.BinarySI)
	return &corev1.Pod{
		ObjectMeta: metav1.ObjectMeta{Namespace: "demo", Name: name, UID: types.UID(name)},
		Spec: corev1.PodSpec{Priority: &priority, Containers: []corev1.Container{{Name: "main", Resources: corev1.ResourceRequirements{
			Requests: corev1.ResourceList{corev1.ResourceMemory: q, corev1.ResourceEphemeralStorage: q},
		}}}},
		Status: corev1.PodStatus{Phase: corev1.PodRunning, ContainerStatuses: []corev1.ContainerStatus{{Name: "main"}}},
	}
}

func using(name string, priority int32, request, used int64) usage {
	return usage{pod: podOf(name, priority, request), total: used * mib, containers: map[string]int64{"main": used * mib}}
}

// TestPlan lists the steps that plan takes while the shortage does not change.
func TestPlan(t *testing.T) {
	ended := using("ended", 9, 500, 20)
	ended.pod.Status.Phase = corev1.PodFailed
	mixed := []usage{
		using("within-high", 9, 500, 400), using("within-far", 0, 900, 300), using("within-near", 0, 310, 300),
		using("high", 9, 0, 900), using("large", 0, 700, 800), using("far-over", 0, 0, 200), using("critical", 2_000_000_000, 0, 5000),
	}
	for name, c := range map[string]struct {
		signal           signal
		available, trash int64 // MiB; the threshold is 1000
		pods             []usage
		want             string
	}{
		"memory":                  {memoryAvailable, 999, 0, mixed, "far-over large high within-near within-far within-high"},
		"disk":                    {diskAvailable, 999, 50, mixed, "far-over large high trash within-near within-far within-high"},
		"inodes have no requests": {inodesFree, 999, 0, mixed, "large within-far within-near far-over high within-high"},
		"process IDs":             {pidsAvailable, 999, 0, mixed, "large within-far within-near far-over high within-high"},
		"a teardown comes first":  {diskAvailable, 999, 50, []usage{using("hog", 0, 0, 200), ended}, "ended hog trash"},
		"frees nothing":           {diskAvailable, 0, 0, []usage{using("idle", -5, 0, 10), using("hog", 0, 0, 2000)}, "hog"},
		"the host is the cause":   {diskAvailable, 500, 0, []usage{using("a", 0, 0, 140), using("b", 0, 0, 140)}, ""},
		"the host and a pod":      {diskAvailable, 500, 0, []usage{using("a", -5, 0, 140), using("hog", 0, 0, 150)}, "hog"},
		"only trash":              {diskAvailable, 500, 20, []usage{using("a", 0, 0, 140)}, "trash"},
		"a pod and the trash":     {diskAvailable, 500, 460, []usage{using("a", 0, 0, 140)}, "a trash"},
	} {
		var steps []string
		pods, trash := slices.Clone(c.pods), c.trash*mib
		for {
			a := plan(c.signal, level{c.available * mib, 1000 * mib}, pods, trash)
			if a.purgeTrash {
				steps, trash = append(steps, "trash"), 0
			} else if a.evict != nil {
				steps, pods = append(steps, a.evict.Name), slices.DeleteFunc(pods, func(u usage) bool { return u.pod == a.evict })
			} else {
				break
			}
		}
		if got := strings.Join(steps, " "); got != c.want {
			t.Errorf("%s: %q, want %q", name, got, c.want)
		}
	}
}

func TestMessage(t *testing.T) {
	for s, want := range map[signal]string{
		memoryAvailable: "The node was low on resource: memory. Threshold quantity: 100Mi, available: 1025Ki. " +
			"Container main was using 300Mi, request is 64Mi, has larger consumption of memory. ",
		pidsAvailable: "The node was low on resource: pids. Threshold quantity: 104857600, available: 1049601. ",
	} {
		if got := plan(s, level{mib + 1025, 100 * mib}, []usage{using("a", 0, 64, 300)}, 0).message; got != want {
			t.Errorf("signal %v: message %q, want %q", s, got, want)
		}
	}
}
