package transfers

import (
	"cmp"
	"context"
	"errors"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/api/placement"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
	"github.com/wherry-project/wherry/internal/volumestate/secondaries"
)

// Demand is what one or more volumes need of their node.
type Demand struct {
	Bytes      int64
	Replicated bool
	// Undeletes names the data in the node's trash that the volume gets, and whose space it has already.
	Undeletes string
	// Pods must be able to run on the node.
	Pods []*corev1.Pod
	// Topologies are the allowedTopologies of the claim's class. Like a taint, they do not apply to a node that a person names.
	Topologies []corev1.TopologySelectorTerm
}

// DemandOf returns the demand of an existing volume.
func DemandOf(pv *corev1.PersistentVolume) Demand {
	return Demand{Bytes: pv.Spec.Capacity.Storage().Value(), Replicated: claims.Replicated(pv)}
}

// Check returns a refusal unless a node is ready and meets the demand. used is the node's entry in claims.LocalUsage.
func (d Demand) Check(n *corev1.Node, used int64) error {
	subject := "nodes/" + n.Name
	free, _ := claims.LocalRoom(n, used)
	free += claims.UnclaimedOn(n).HeldBy(d.Undeletes)
	switch why := secondaries.PodRefusal(n, d.Pods); {
	case !placement.NodeReady(n):
		return Refuse(WrongNode, "node %s is not ready", n.Name).About(subject)
	case d.Bytes > 0 && free < d.Bytes:
		return Refuse(NoRoom, "node %s has only %s free for volumes, and the volume needs %s%s",
			n.Name, claims.FormatRoom(free), claims.FormatRoom(d.Bytes), claims.ProtectedHint(n, free, d.Bytes)).About(subject)
	case len(d.Pods) > 0 && n.Spec.Unschedulable:
		return Refuse(WrongNode, "node %[1]s is cordoned (`wherry uncordon %[1]s`)", n.Name).About(subject)
	case why != "":
		return Refuse(WrongNode, "%s", why).About(subject)
	case d.Replicated:
		return HoldsReplicas(n)
	}
	return nil
}

// Choose returns the first preferred node that meets the demand, or else the suitable node with the most free space. It takes no
// cordoned node. used is the result of claims.LocalUsage.
func (d Demand) Choose(nodes []*corev1.Node, used map[string]int64, preferred ...string) (string, error) {
	suitable := slices.DeleteFunc(slices.Clone(nodes), func(n *corev1.Node) bool {
		return n.Spec.Unschedulable || !claims.InTopology(d.Topologies, n) || d.Check(n, used[n.Name]) != nil
	})
	for _, name := range preferred {
		if slices.ContainsFunc(suitable, func(n *corev1.Node) bool { return n.Name == name }) {
			return name, nil
		}
	}
	if len(d.Pods) == 0 { // nothing says that the data may go to a tainted node, and a node can report any free space
		var plain placement.Needs
		suitable = slices.DeleteFunc(suitable, func(n *corev1.Node) bool {
			if len(nodes) == 1 {
				return placement.Shunned(n)
			}
			return !plain.On(n).Starts()
		})
	}
	if len(suitable) == 0 {
		return "", d.errNoNode()
	}
	return slices.MaxFunc(suitable, func(a, b *corev1.Node) int {
		roomA, _ := claims.LocalRoom(a, used[a.Name])
		roomB, _ := claims.LocalRoom(b, used[b.Name])
		return cmp.Compare(roomA, roomB)
	}).Name, nil
}

func (d Demand) errNoNode() error {
	size := claims.FormatRoom(d.Bytes)
	switch {
	case len(d.Pods) > 0:
		return Refuse(NoRoom, "no node that suits pod %s has %s free for volumes", d.Pods[0].Name, size)
	case len(d.Topologies) > 0:
		return Refuse(NoRoom, "no node in the allowedTopologies of the claim's class is ready, untainted and able to hold %s: "+
			"give a node the labels that `wherry get storageclass -o yaml` shows", size)
	case d.Replicated:
		return Refuse(NoRoom, "no node that is ready and untainted has %s free and can hold replicated volumes: "+
			"`wherry doctor` on a node says what that node lacks", size)
	default:
		return Refuse(NoRoom, "no node that is ready and untainted has %s free for volumes", size)
	}
}

// HoldsReplicas returns an error unless a node can hold replicas of volumes.
func HoldsReplicas(n *corev1.Node) error {
	if why := claims.ReplicaRefusal(n); why != "" {
		return Refuse(WrongNode, "node %s cannot hold replicated volumes: %s", n.Name, why).About("nodes/" + n.Name)
	}
	return nil
}

// room returns the nodes, and the total size of the local volumes on each, in bytes.
func (c *Client) room(ctx context.Context) ([]*corev1.Node, map[string]int64, error) {
	pvs, err := c.Volumes(ctx)
	if err != nil {
		return nil, nil, err
	}
	nodes, err := list[*corev1.Node](ctx, c, core("nodes", "", ""))
	return nodes, claims.LocalUsage(slices.Values(pvs)), err
}

// CheckNode returns an error unless a node meets a demand.
func (c *Client) CheckNode(ctx context.Context, name string, need Demand) error {
	n, err := c.Node(ctx, name)
	if err != nil {
		return err
	}
	_, used, err := c.room(ctx)
	if err != nil {
		return err
	}
	return need.Check(n, used[name])
}

// CheckClass returns a refusal unless the class of a target's claim allows the target's node.
func CheckClass(ctx context.Context, c *Client, t Target) error {
	class, err := c.ClassOf(ctx, t.Claim)
	if err != nil || len(class.AllowedTopologies) == 0 {
		return err
	}
	n, err := c.Node(ctx, t.Node)
	if err != nil || claims.InTopology(class.AllowedTopologies, n) {
		return err
	}
	return Refuse(WrongNode, "node %s is not in the allowedTopologies of the class %s: choose another node, or label this node",
		n.Name, class.Name).About("nodes/" + n.Name)
}

// Place returns the node for a new volume of a claim: given if it is set, else the node of the other claims of the same pods, else
// preferred, else the node with the most free space. If no node suits the whole pod, the data still get a node, with a warning.
func (c *Client) Place(ctx context.Context, pvc *corev1.PersistentVolumeClaim, given, preferred string, need Demand) (string, error) {
	if given != "" {
		return given, c.CheckNode(ctx, given, need)
	}
	class, err := c.ClassOf(ctx, pvc)
	if err != nil {
		return "", err
	}
	need.Topologies = class.AllowedTopologies
	nodes, used, err := c.room(ctx)
	if err != nil {
		return "", err
	}
	claim := pvc.Name
	total, homes, err := c.demandOfPods(ctx, claim, need)
	if err != nil {
		return "", err
	}
	node, unsuited := total.Choose(nodes, used, append(homes, preferred)...)
	if unsuited != nil {
		if node, err = need.Choose(nodes, used, append(homes, preferred)...); err != nil {
			return "", err
		}
		c.Warn("claim %s goes to node %s, where its pods may be unable to run: %v", claim, node, unsuited)
	} else if len(homes) > 0 && !slices.Contains(homes, node) {
		c.Warn("node %s has other claims of the same pods, but does not suit claim %s: `wherry -n %s volume move %[2]s %[4]s` "+
			"brings them together", homes[0], claim, c.Namespace, node)
	}
	return node, nil
}

// demandOfPods adds to a claim's demand the rules of its pods, and the size of their other claims that need a node too. homes are
// the nodes of the remaining claims.
func (c *Client) demandOfPods(ctx context.Context, claim string, need Demand) (_ Demand, homes []string, err error) {
	group, err := c.Group(ctx, claim)
	if _, tooLarge := errors.AsType[*Refusal](err); tooLarge { // the data must still get a node
		c.Warn("the node is chosen without regard to the pods: %v", err)
		return need, nil, nil
	}
	if err != nil {
		return need, nil, err
	}
	siblings, err := c.Siblings(ctx, group)
	if err != nil {
		return need, nil, err
	}
	need.Pods = group.Pods
	for _, name := range group.Claims[1:] {
		if !slices.ContainsFunc(siblings, func(t Target) bool { return t.Claim.Name == name }) {
			need.Bytes += c.Planned[name]
		}
	}
	for _, other := range siblings {
		node := claims.LocalNode(other.Volume)
		switch lost, err := c.Lost(ctx, node); {
		case err != nil:
			return need, nil, err
		case lost:
			need.Bytes += DemandOf(other.Volume).Bytes
		default:
			homes = append(homes, node)
		}
	}
	return need, homes, nil
}
