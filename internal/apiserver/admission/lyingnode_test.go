package admission

import (
	"reflect"
	"slices"
	"testing"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/wherry-project/wherry/internal/testkit/lyingnode"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
)

// The readers are tested with package lyingnode, so it must not miss a field of a node's status.
func TestLiesCoverTheStatusOfANode(t *testing.T) {
	victim := &corev1.Node{}
	victim.Status.Addresses = []corev1.NodeAddress{{Type: corev1.NodeInternalIP, Address: "192.0.2.1"}}
	victim.Annotations = map[string]string{claims.ReplicaKey: "key"}
	w, _ := findNodeWrite("nodes/status", Update)
	for _, path := range w.Fields {
		covers := func(lie lyingnode.Lie) bool {
			value, _ := fieldAt(reflect.ValueOf(lie.Node(&corev1.Node{}, victim)).Elem(), path)
			return value.IsValid() && !value.IsZero()
		}
		if !slices.ContainsFunc(lyingnode.All(), covers) {
			t.Errorf("no lie sets %s", path)
		}
	}
}

func podWithAllocatedPages(size string) *corev1.Pod {
	pages := corev1.ResourceList{"hugepages-2Mi": resource.MustParse(size)}
	p := &corev1.Pod{}
	p.Spec.Containers = []corev1.Container{{Name: "main"}}
	p.Status.ContainerStatuses = []corev1.ContainerStatus{
		{Name: "main", AllocatedResources: pages, Resources: &corev1.ResourceRequirements{}},
	}
	return p
}

func TestNodeCannotReportNegativeQuantities(t *testing.T) {
	w, _ := findNodeWrite("pods/status", Update)
	if err := w.limitValues(podWithAllocatedPages("0"), nil); err != nil {
		t.Errorf("the quantity 0 is refused: %v", err)
	}
	if err := w.limitValues(podWithAllocatedPages("-1"), nil); err == nil {
		t.Error("the quantity -1 is accepted")
	}
}

func TestNegativeUsagePreventsNoDeletion(t *testing.T) {
	const name = "requests.hugepages-2Mi"
	q := &corev1.ResourceQuota{}
	q.Spec.Hard = corev1.ResourceList{name: number(0)}
	pod := podWithAllocatedPages("-1")
	before := uses(q, "pods", pod)
	if total := plus(0, before[name]); total != 0 {
		t.Errorf("a recount gives %d, want 0", total)
	}
	if add, err := charge(&Request{Old: pod}, q, map[string]int64{name: 0}, nil, before); err != nil || len(add) > 0 {
		t.Errorf("the deletion adds %v, with the error %v; want neither", add, err)
	}
}

func TestNodeCannotWriteEventsAsAController(t *testing.T) {
	e := &corev1.Event{Source: corev1.EventSource{Component: "backup-scheduler", Host: "n1"}}
	if err := ownEvent(&Request{Node: "n1", Object: e}); err != nil || e.Source.Component != "kubelet" {
		t.Errorf("the source is %+v, and the error %v; want the component kubelet", e.Source, err)
	}
}
