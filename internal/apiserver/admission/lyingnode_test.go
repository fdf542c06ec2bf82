package admission

import (
	"reflect"
	"slices"
	"testing"

	corev1 "k8s.io/api/core/v1"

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

func TestNodeCannotWriteEventsAsAController(t *testing.T) {
	e := &corev1.Event{Source: corev1.EventSource{Component: "backup-scheduler", Host: "n1"}}
	if err := ownEvent(&Request{Node: "n1", Object: e}); err != nil || e.Source.Component != "kubelet" {
		t.Errorf("the source is %+v, and the error %v; want the component kubelet", e.Source, err)
	}
}
