package node

import (
	"context"
	"fmt"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/wherry-project/wherry/internal/runtime"
)

// RunningPods returns the pods with running containers, also if the API has deleted them. A pod has only
// its names and those of these containers.
func (n *Node) RunningPods(ctx context.Context) ([]*corev1.Pod, error) {
	list, err := n.parts.Runtime.List(ctx)
	if err != nil {
		return nil, fmt.Errorf("list running containers: %w", err)
	}
	var out []*corev1.Pod
	for _, sb := range list {
		p := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{
			Namespace: sb.Labels["namespace"],
			Name:      sb.Labels["name"],
			UID:       types.UID(sb.ID),
		}}
		for _, c := range sb.Containers {
			if c.State == runtime.Running {
				p.Spec.Containers = append(p.Spec.Containers, corev1.Container{Name: c.Name})
			}
		}
		if len(p.Spec.Containers) > 0 {
			out = append(out, p)
		}
	}
	return out, nil
}
