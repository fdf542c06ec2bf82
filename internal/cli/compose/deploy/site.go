package deploy

import (
	"cmp"
	"context"
	"fmt"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/api/placement"
	"github.com/wherry-project/wherry/internal/settings"
)

// sitePlan is the part of a plan that decides where the services run.
type sitePlan struct {
	// home is the project's node. candidates has the nodes that can run the pods now, and node is the first candidate.
	home       string
	candidates []*corev1.Node
	node       *corev1.Node
	local      bool // the node is this machine
	// addressPool means that load balancers get addresses of their own, and foreignBalancers that Wherry provides no load balancers.
	addressPool, foreignBalancers bool
}

func planSite(ctx context.Context, r *request) (*sitePlan, error) {
	p := &sitePlan{}
	if err := p.chooseNodes(ctx, r); err != nil {
		return nil, err
	}
	p.local = r.Host.is(p.node)
	if !r.replicated() {
		return p, nil
	}
	cluster, _, err := r.clusterSettings(ctx)
	p.foreignBalancers = cluster.LoadBalancer == settings.LoadBalancerNone
	p.addressPool = cluster.LoadBalancerAddresses != ""
	return p, err
}

// chooseNodes chooses the project's node. While the node of a replicated project is away or has a NoExecute taint, another node
// stands in, and the pods' templates stay the same.
func (p *sitePlan) chooseNodes(ctx context.Context, r *request) (err error) {
	p.home = cmp.Or(r.options.Node, r.record.Node)
	p.node, err = r.nodes.choose(ctx, r.state, r.options.Node)
	standsIn := r.replicated() && r.record.Replicated && r.options.Node == ""
	if err != nil && !standsIn {
		return err
	}
	if !standsIn && r.options.Node == "" && !r.Host.is(p.node) {
		if err := checkTrusted(p.node); err != nil {
			return err
		}
	}
	architecture := r.record.Architecture
	// The first candidate gets the user's credentials, and chooses the images that the other nodes run.
	var plain placement.Needs
	evicted := standsIn && !plain.On(p.node).Stays()
	if err == nil && !evicted {
		architecture = p.node.Status.NodeInfo.Architecture
		p.home = p.node.Name
		p.candidates = []*corev1.Node{p.node}
	}
	if !r.replicated() {
		return nil
	}
	list, err := r.Kube.CoreV1().Nodes().List(ctx, metav1.ListOptions{})
	if err != nil {
		return err
	}
	for i := range list.Items {
		if n := &list.Items[i]; n.Name != p.home && takesPods(n) && n.Status.NodeInfo.Architecture == architecture {
			p.candidates = append(p.candidates, n)
		}
	}
	if len(p.candidates) == 0 {
		return fmt.Errorf("neither node %s nor another node with the architecture %s can run services: see `wherry status`",
			p.home, architecture)
	}
	p.node = p.candidates[0]
	return nil
}

// checkTrusted refuses a node with an administrator's NoExecute taint. The node would get the user's credentials and the data of
// new volumes, although it can run no service.
func checkTrusted(n *corev1.Node) error {
	if t := placement.ShunningTaint(n); t != nil {
		return fmt.Errorf("node %s has the taint %s, which evicts the services: remove the taint, or choose a node with `up --node`",
			n.Name, t.Key)
	}
	return nil
}

func (p *sitePlan) candidateNames() []string {
	var names []string
	for _, n := range p.candidates {
		names = append(names, n.Name)
	}
	return names
}
