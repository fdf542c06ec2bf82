package node

import (
	"context"
	"fmt"
	"testing"

	"github.com/wherry-project/wherry/internal/runtime"
)

// listing is a runtime that can only list its sandboxes.
type listing struct {
	runtime.Runtime
	sandboxes []runtime.Sandbox
}

func (l listing) List(context.Context) ([]runtime.Sandbox, error) { return l.sandboxes, nil }

func TestRunningPods(t *testing.T) {
	ended := runtime.Container{Name: "a", State: runtime.Exited}
	n := &Node{parts: Parts{Runtime: listing{sandboxes: []runtime.Sandbox{
		{ID: "1", Containers: []runtime.Container{ended}},
		{ID: "2", Labels: map[string]string{"namespace": "demo", "name": "p"},
			Containers: []runtime.Container{ended, {Name: "b", State: runtime.Running}}},
	}}}}
	pods, err := n.RunningPods(t.Context())
	if err != nil || len(pods) != 1 {
		t.Fatalf("%v, %v", pods, err)
	}
	p := pods[0]
	if got := fmt.Sprintf("%s/%s %s %s", p.Namespace, p.Name, p.UID, p.Spec.Containers[0].Name); got != "demo/p 2 b" {
		t.Errorf("the pod is %s", got)
	}
}
