package netsync

import (
	"context"
	"maps"
	"net/netip"
	"slices"
	"time"

	"github.com/wherry-project/wherry/internal/base/wake"
	"github.com/wherry-project/wherry/internal/network"
	"github.com/wherry-project/wherry/internal/network/netpolicy"
)

// Attach connects a pod to the pod network. When it succeeds, the network policies of all updates so far are in force for
// the pod, so no container ever runs without its policies.
func (s *Syncer) Attach(ctx context.Context, cfg network.PodConfig) (network.Pod, error) {
	p, err := s.cfg.Network.Attach(ctx, cfg)
	if err != nil {
		return p, err
	}
	s.mu.Lock()
	// The address may still be listed for its previous pod, because Detach frees it before deleting the entry.
	maps.DeleteFunc(s.addresses, func(_ string, list []netip.Addr) bool {
		return slices.ContainsFunc(list, func(a netip.Addr) bool { return slices.Contains(p.Addresses, a) })
	})
	s.addresses[p.ID] = p.Addresses
	s.mu.Unlock()
	return p, s.applyPolicies(ctx)
}

// Detach disconnects a pod from the pod network.
func (s *Syncer) Detach(ctx context.Context, id string) error {
	if err := s.cfg.Network.Detach(ctx, id); err != nil {
		return err
	}
	s.mu.Lock()
	delete(s.addresses, id)
	s.mu.Unlock()
	s.policiesChanged.Send()
	return nil
}

// applyPolicies applies the view's network policies to the attached pods. Until the node has an assignment, the rules of an
// earlier noded stay in force.
func (s *Syncer) applyPolicies(ctx context.Context) error {
	s.applying.Lock() // an older state must not replace a newer one
	defer s.applying.Unlock()
	s.mu.Lock()
	cfg, known := s.view.Policies(s.addresses), s.revision > 0
	cfg.Pods = append(cfg.Pods, s.isolateDeletedLocked()...)
	s.mu.Unlock()
	if !known {
		return nil
	}
	s.restricted = cfg.Pods
	return s.cfg.Policies.Apply(ctx, cfg)
}

// isolateDeletedLocked returns deny-all rules for pods that were force-deleted but are still attached. The node no longer
// receives their policies, so each direction that was restricted is closed to new connections.
func (s *Syncer) isolateDeletedLocked() (out []netpolicy.Pod) {
	deleted := maps.Clone(s.addresses)
	for p := range s.view.Pods() {
		delete(deleted, string(p.UID))
	}
	for _, addresses := range deleted {
		for _, p := range s.restricted {
			if slices.Contains(addresses, p.Address) {
				out = append(out, netpolicy.Pod{Address: p.Address, To: p.To[:0], From: p.From[:0]}) // nil stays nil
			}
		}
	}
	return out
}

// syncPolicies applies changes of network policies, and retries after errors.
func (s *Syncer) syncPolicies(ctx context.Context) {
	for tick := time.Tick(repairEvery); wake.Wait(ctx, s.policiesChanged, tick); {
		if err := s.applyPolicies(ctx); err != nil {
			s.cfg.Log.Error("apply network policies failed", "err", err)
			s.policiesChanged.Retry()
		}
	}
}
