package deploy

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"

	"github.com/wherry-project/wherry/internal/api/placement"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
)

// HostID identifies the machine that runs a command. Node is the name in its noded's certificate, which no other node can claim.
// BootID tells it from a machine that has since joined under that name.
type HostID struct{ Node, BootID string }

func (h HostID) is(n *corev1.Node) bool {
	return h.BootID != "" && h == HostID{n.Name, n.Status.NodeInfo.BootID}
}

func takesPods(n *corev1.Node) bool {
	var plain placement.Needs
	return placement.NodeReady(n) && !n.Spec.Unschedulable && plain.On(n).Starts()
}

// nodeChooser chooses the node of a project.
type nodeChooser struct {
	namespace string
	kube      kubernetes.Interface
	host      HostID // of this process
}

// choose returns the named node, or else the recorded node, the node of the namespace's claims, this machine, or the
// node with the most room for volumes.
func (c *nodeChooser) choose(ctx context.Context, s *state, named string) (*corev1.Node, error) {
	name := cmp.Or(named, s.record.Node)
	for _, claim := range slices.Sorted(maps.Keys(s.claims)) {
		if name != "" {
			break
		}
		pv, err := volumeOf(ctx, c.kube, s.claims[claim])
		if err != nil {
			return nil, err
		}
		if pv != nil {
			name = claims.LocalNode(pv)
		}
	}
	if name == "" {
		return c.best(ctx)
	}
	node, err := optional(c.kube.CoreV1().Nodes().Get(ctx, name, metav1.GetOptions{}))
	switch {
	case err != nil:
		return nil, err
	case node == nil:
		return nil, fmt.Errorf("the cluster has no node %s: choose one of `wherry get nodes` with --node", name)
	case !placement.NodeReady(node):
		return nil, fmt.Errorf("node %s is not ready: see `wherry why node/%[1]s`, or choose another with --node", name)
	default:
		return node, nil
	}
}

func (c *nodeChooser) best(ctx context.Context) (*corev1.Node, error) {
	list, err := c.kube.CoreV1().Nodes().List(ctx, metav1.ListOptions{})
	if err != nil {
		return nil, err
	}
	var usable []*corev1.Node
	for i := range list.Items {
		n := &list.Items[i]
		if c.host.is(n) { // also if it cannot run pods now: another node would not have the project's directory
			return n, nil
		}
		if takesPods(n) {
			usable = append(usable, n)
		}
	}
	if len(usable) == 0 {
		return nil, errors.New("no node is ready for containers: see `wherry status`")
	}
	used, err := c.volumeUsage(ctx)
	if err != nil {
		return nil, err
	}
	return slices.MaxFunc(usable, func(a, b *corev1.Node) int {
		roomA, _ := claims.LocalRoom(a, used[a.Name])
		roomB, _ := claims.LocalRoom(b, used[b.Name])
		return cmp.Compare(roomA, roomB)
	}), nil
}

// volumeUsage returns the bytes of each node's volumes, without the imports that a killed Up has left.
func (c *nodeChooser) volumeUsage(ctx context.Context) (map[string]int64, error) {
	list, err := c.kube.CoreV1().PersistentVolumes().List(ctx, metav1.ListOptions{})
	if err != nil {
		return nil, err
	}
	var counted []*corev1.PersistentVolume
	for i := range list.Items {
		if ref := list.Items[i].Spec.ClaimRef; ref == nil || ref.Namespace != c.namespace || ref.UID != "" {
			counted = append(counted, &list.Items[i])
		}
	}
	return claims.LocalUsage(slices.Values(counted)), nil
}
