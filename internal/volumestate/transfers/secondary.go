package transfers

import (
	"context"
	"fmt"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/volumestate/claims"
	"github.com/wherry-project/wherry/internal/volumestate/secondaries"
)

// CheckSecondary returns an error unless a node can take a second replica. If given is empty, any node will do.
func (c *Client) CheckSecondary(ctx context.Context, request secondaries.Request, given string) error {
	nodes, used, err := c.room(ctx)
	if err != nil {
		return err
	}
	var why string
	switch i := slices.IndexFunc(nodes, func(n *corev1.Node) bool { return n.Name == given }); {
	case given == "":
		_, why = request.Choose(nodes, used)
	case i < 0:
		why = fmt.Sprintf("there is no node %s (`wherry get nodes` lists the nodes)", given)
	default:
		why = request.Refusal(nodes[i], used[given])
	}
	if why != "" {
		return Refuse(WrongNode, "%s", why)
	}
	return nil
}

// SecondaryRequest describes the second replica of a target's volume, which pods use.
func (c *Client) SecondaryRequest(ctx context.Context, t Target, pods []*corev1.Pod) (secondaries.Request, error) {
	class, err := c.ClassOf(ctx, t.Claim)
	return secondaries.Request{
		Primary:    claims.Home(t.Volume),
		Size:       claims.Bytes(t.Volume.Spec.Capacity.Storage()),
		Pods:       pods,
		Topologies: class.AllowedTopologies,
	}, err
}
