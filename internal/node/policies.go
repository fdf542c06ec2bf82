package node

import (
	"context"
	"maps"
	"net/netip"
	"slices"
	"time"

	"github.com/wherry-project/wherry/internal/network"
	"github.com/wherry-project/wherry/internal/network/netpolicy"
)

// Policies manages the rules of network policies.
type Policies interface {
	Apply(ctx context.Context, cfg netpolicy.Config) error
	Watch(ctx context.Context, changed func()) error
}

// guardedNetwork is the pod network with network policies: they apply to a pod before any of its programs runs.
type guardedNetwork struct {
	Network
	n *Node
}

// Attach implements podworker.Network.
func (g guardedNetwork) Attach(ctx context.Context, cfg network.PodConfig) (network.Pod, error) {
	p, err := g.Network.Attach(ctx, cfg)
	if err != nil {
		return p, err
	}
	g.n.mu.Lock()
	// Detach frees an address before it deletes the entry.
	maps.DeleteFunc(g.n.addresses, func(_ string, list []netip.Addr) bool {
		return slices.ContainsFunc(list, func(a netip.Addr) bool { return slices.Contains(p.Addresses, a) })
	})
	g.n.addresses[p.ID] = p.Addresses
	g.n.mu.Unlock()
	return p, g.n.applyPolicies(ctx)
}

// Detach implements podworker.Network.
func (g guardedNetwork) Detach(ctx context.Context, id string) error {
	if err := g.Network.Detach(ctx, id); err != nil {
		return err
	}
	g.n.mu.Lock()
	delete(g.n.addresses, id)
	g.n.mu.Unlock()
	signal(g.n.policiesChanged)
	return nil
}

// applyPolicies applies the view's network policies to the attached pods. Until the node has an assignment, the rules of an
// earlier noded stay in force.
func (n *Node) applyPolicies(ctx context.Context) error {
	n.applying.Lock() // an older state must not replace a newer one
	defer n.applying.Unlock()
	n.mu.Lock()
	cfg, known := n.view.Policies(n.addresses), n.revision > 0
	cfg.Pods = append(cfg.Pods, n.isolateDeletedLocked()...)
	n.mu.Unlock()
	if !known {
		return nil
	}
	n.restricted = cfg.Pods
	return n.parts.Policies.Apply(ctx, cfg)
}

// isolateDeletedLocked returns the restricted pods that were deleted by force and still run. The node no longer gets their
// policies, so they get no new connections in the directions that were restricted.
func (n *Node) isolateDeletedLocked() (out []netpolicy.Pod) {
	for uid, addresses := range n.addresses {
		if n.pods[uid] != nil {
			continue
		}
		for _, p := range n.restricted {
			if slices.Contains(addresses, p.Address) {
				out = append(out, netpolicy.Pod{Address: p.Address, To: p.To[:0], From: p.From[:0]}) // nil stays nil
			}
		}
	}
	return out
}

// syncPolicies applies changes of network policies, and retries after errors.
func (n *Node) syncPolicies(ctx context.Context) {
	again := time.NewTicker(repairEvery)
	defer again.Stop()
	for n.changed(ctx, n.policiesChanged, again.C) {
		if err := n.applyPolicies(ctx); err != nil {
			n.log.Error("apply network policies failed", "err", err)
			n.again(ctx, n.policiesChanged)
		}
	}
}
