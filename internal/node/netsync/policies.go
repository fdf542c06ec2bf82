package netsync

import (
	"context"
	"maps"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/wherry-project/wherry/internal/base/wake"
	"github.com/wherry-project/wherry/internal/network"
	"github.com/wherry-project/wherry/internal/network/netpolicy"
)

// Attach connects a pod to the pod network. When it succeeds, the network policies of all updates so far are in force for
// the pod, so no container ever runs without its policies. A pod that no policy selects does not depend on the policies.
func (s *Syncer) Attach(ctx context.Context, cfg network.PodConfig) (network.Pod, error) {
	p, err := s.cfg.Network.Attach(ctx, cfg)
	if err != nil {
		return p, err
	}
	s.mu.Lock()
	if !slices.Equal(s.addresses[p.ID], p.Addresses) {
		s.unchecked = append(s.unchecked, p.Addresses...)
	}
	// The address may still be listed for its previous pod, because Detach frees it before deleting the entry.
	maps.DeleteFunc(s.addresses, func(_ string, list []netip.Addr) bool {
		return slices.ContainsFunc(list, func(a netip.Addr) bool { return slices.Contains(p.Addresses, a) })
	})
	s.addresses[p.ID] = p.Addresses
	s.outdateNamesLocked()
	s.mu.Unlock()
	s.resolvers.add(p)
	if err := s.startResolvers(ctx, func(uid string) bool { return uid == p.ID }); err != nil {
		return p, err
	}
	err = s.applyPolicies(ctx)
	if err != nil || len(s.cfg.Policies.Closed()) > 0 {
		s.policiesChanged.Send() // to retry and report
	}
	if err != nil && !s.isRestricted(p.Addresses) {
		return p, nil
	}
	return p, err
}

func (s *Syncer) isRestricted(addresses []netip.Addr) bool {
	s.applying.Lock()
	defer s.applying.Unlock()
	return slices.ContainsFunc(s.restricted, func(p netpolicy.Pod) bool { return slices.Contains(addresses, p.Address) })
}

// Detach disconnects a pod from the pod network.
func (s *Syncer) Detach(ctx context.Context, id string) error {
	s.mu.Lock()
	addresses := s.addresses[id]
	s.mu.Unlock()
	if err := s.cfg.Proxy.ForgetClients(ctx, addresses); err != nil {
		s.cfg.Log.Warn("delete session affinities of a pod failed", "pod", id, "err", err)
	}
	s.resolvers.remove(id)
	if err := s.cfg.Network.Detach(ctx, id); err != nil {
		return err
	}
	s.mu.Lock()
	delete(s.addresses, id)
	s.outdateNamesLocked()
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
	cfg := s.view.Policies(s.addresses)
	revision := s.revision
	cfg.Pods = append(cfg.Pods, s.isolateDeletedLocked()...)
	cfg.Attached = slices.Clone(s.unchecked)
	all := maps.Clone(s.served)
	s.mu.Unlock()
	if revision == 0 {
		return nil
	}
	all.add(cfg.Balancers)
	cfg.Balancers = slices.SortedFunc(maps.Values(all), func(a, b netpolicy.Balancer) int { return strings.Compare(a.Name, b.Name) })
	s.restricted = cfg.Pods
	err := s.cfg.Policies.Apply(ctx, cfg)
	s.progress.tried(&s.progress.policies, revision, err)
	if err != nil {
		return err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.unchecked = s.unchecked[len(cfg.Attached):]
	return nil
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
	var before reported
	for tick := time.Tick(repairEvery); wake.Wait(ctx, s.policiesChanged, tick); {
		if err := s.applyPolicies(ctx); err != nil {
			s.cfg.Log.Error("apply network policies failed", "err", err)
			s.policiesChanged.Retry()
		}
		before = s.report(before, s.policyProblems())
	}
}

// policyProblems returns the policies and source ranges that allow nothing because they could not be applied.
func (s *Syncer) policyProblems() (out []problem) {
	policy := func(name, why string) {
		out = append(out, problem{"networkpolicies.networking.k8s.io", name, "NetworkPolicyNotApplied",
			"NetworkPolicy " + name + " isolates its pods but allows no connections: " + why})
	}
	for o, why := range s.cfg.Policies.Closed() {
		if o.Balancer {
			out = append(out, problem{"services", o.Name, "ServiceRulesIncomplete",
				"the load balancer accepts no clients, because its source ranges cannot be applied: " + why})
		} else {
			policy(o.Name, why)
		}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	for name, why := range s.view.OversizedPolicies() {
		policy(name.String(), why)
	}
	return out
}
