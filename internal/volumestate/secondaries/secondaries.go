// Package secondaries chooses the node for the second replica of a replicated volume. The scheduler, the controllers and the service
// Volumes share these rules.
package secondaries

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/wherry-project/wherry/internal/api/placement"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
)

// maxRefusals limits the nodes that a message names.
const maxRefusals = 3

// Request describes a replica that needs a node.
type Request struct {
	// Primary is the node with the other replica. It may be empty.
	Primary string
	// Size is the space that the node must have, in bytes.
	Size int64
	// Pods use the volume, so their selectors and tolerations must allow the node. Without pods, the node must have no taints.
	Pods []*corev1.Pod
	// Topologies are the allowedTopologies of the volume's class.
	Topologies []corev1.TopologySelectorTerm
	// Prefer lists the nodes that come first if they are suitable, such as the nodes of the pods' other claims.
	Prefer []string
	// Fits may be nil.
	Fits Fits
}

// Fits remembers what keeps pods from nodes, so that the requests for many volumes read a large pod only once for each node.
// The pods and the nodes must not change meanwhile. A nil map remembers nothing.
type Fits map[podOnNode]placement.Fit

type podOnNode struct {
	pod  *corev1.Pod
	node *corev1.Node
}

func (f Fits) of(p *corev1.Pod, n *corev1.Node) placement.Fit {
	if fit, known := f[podOnNode{p, n}]; known {
		return fit
	}
	needs := placement.NeedsOf(&p.Spec)
	fit := needs.On(n)
	if f != nil {
		f[podOnNode{p, n}] = fit
	}
	return fit
}

// Refusal returns why a node cannot take the replica, with the remedy, or "". used is the node's entry in claims.LocalUsage.
func (r Request) Refusal(n *corev1.Node, used int64) string {
	room, known := claims.LocalRoom(n, used)
	switch {
	case n.Name == r.Primary:
		return fmt.Sprintf("node %s has the other copy", n.Name)
	case !claims.InTopology(r.Topologies, n):
		return fmt.Sprintf("node %s is not in the allowedTopologies of the class", n.Name)
	case !placement.NodeReady(n):
		return fmt.Sprintf("node %s is not ready", n.Name)
	case claims.ReplicaRefusal(n) != "":
		return fmt.Sprintf("node %s cannot hold replicated volumes (%s)", n.Name, claims.ReplicaRefusal(n))
	case n.Spec.Unschedulable:
		return fmt.Sprintf("node %[1]s is cordoned (`wherry uncordon %[1]s`)", n.Name)
	case known && room < r.Size:
		return fmt.Sprintf("node %s has %s of free space for volumes, but needs %s (free space there, or request less)",
			n.Name, claims.FormatRoom(room), resource.NewQuantity(r.Size, resource.BinarySI))
	}
	if taint := placement.Untolerated(n, nil); taint != nil && len(r.Pods) == 0 {
		return fmt.Sprintf("node %s has the taint %s", n.Name, taint.Key)
	}
	return r.Fits.refusal(n, r.Pods)
}

// PodRefusal returns why the taints or labels of a node keep one of the pods away, with the remedy, or "".
func PodRefusal(n *corev1.Node, pods []*corev1.Pod) string { return Fits(nil).refusal(n, pods) }

func (f Fits) refusal(n *corev1.Node, pods []*corev1.Pod) string {
	for _, p := range pods {
		fit := f.of(p, n)
		if taint := fit.Taint; taint != nil {
			return fmt.Sprintf("node %s has the taint %s (pod %s needs a toleration)", n.Name, taint.Key, p.Name)
		}
		if fit.Excluded {
			return fmt.Sprintf("node %s does not match the node selector or affinity of pod %s (let the pod run there too)", n.Name, p.Name)
		}
	}
	return ""
}

// Choose returns the first suitable node of Prefer, or else the suitable node with the most free space. If no node is suitable,
// it returns the reasons. used is the result of claims.LocalUsage.
func (r Request) Choose(nodes []*corev1.Node, used map[string]int64) (node, why string) {
	var suitable []*corev1.Node
	var refusals []string
	for _, n := range nodes {
		if refusal := r.Refusal(n, used[n.Name]); refusal == "" {
			suitable = append(suitable, n)
		} else if n.Name != r.Primary {
			refusals = append(refusals, refusal)
		}
	}
	if len(suitable) == 0 {
		return "", explain(refusals)
	}
	best := slices.MinFunc(suitable, func(a, b *corev1.Node) int {
		roomA, _ := claims.LocalRoom(a, used[a.Name])
		roomB, _ := claims.LocalRoom(b, used[b.Name])
		return cmp.Or(cmp.Compare(r.rank(a), r.rank(b)), cmp.Compare(roomB, roomA), cmp.Compare(a.Name, b.Name))
	})
	return best.Name, ""
}

// Shortage returns why no two nodes can hold the replicas of a new volume, or "". It ignores Primary.
func (r Request) Shortage(nodes []*corev1.Node, used map[string]int64) string {
	r.Primary = ""
	first, why := r.Choose(nodes, used)
	if why != "" {
		return why
	}
	r.Primary = first
	_, why = r.Choose(nodes, used)
	return why
}

func (r Request) rank(n *corev1.Node) int {
	if i := slices.Index(r.Prefer, n.Name); i >= 0 {
		return i
	}
	return len(r.Prefer)
}

func explain(refusals []string) string {
	if len(refusals) == 0 {
		return "the cluster has no other node (add a node)"
	}
	slices.Sort(refusals)
	if more := len(refusals) - maxRefusals; more > 0 {
		refusals = append(refusals[:maxRefusals], fmt.Sprintf("and %d more", more))
	}
	return strings.Join(refusals, "; ")
}
