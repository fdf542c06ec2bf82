package scheduler

import (
	"testing"

	corev1 "k8s.io/api/core/v1"
)

func TestNamesOfResourcesLeaveWithTheirPods(t *testing.T) {
	var used amounts
	request := amounts{other: map[corev1.ResourceName]int64{"example.com/a": 1, "example.com/none": 0}}
	used.add(request, 1)
	used.add(request, -1)
	if len(used.other) > 0 {
		t.Errorf("without pods, the node uses %v", used.other)
	}
}
