package netsync

import (
	"context"
	"reflect"
	"slices"

	"github.com/wherry-project/wherry/internal/network/netpolicy"
	"github.com/wherry-project/wherry/internal/network/svcproxy"
)

// The source ranges of load balancers are in the table of the network policies, which has its own transactions. So that a
// load balancer is never open to all, its ranges are committed before its service rules, and are removed after them.

// balancers maps the names of Services to their source ranges.
type balancers map[string]netpolicy.Balancer

func balancersOf(list []netpolicy.Balancer) balancers {
	out := make(balancers, len(list))
	for _, b := range list {
		out[b.Name] = b
	}
	return out
}

// add adds load balancers. A load balancer that is in bs already gets the new ranges, and also keeps its former frontends.
func (bs balancers) add(list []netpolicy.Balancer) {
	for _, b := range list {
		if old, ok := bs[b.Name]; ok {
			b.Former = frontendsGivenUp(old, b)
		}
		bs[b.Name] = b
	}
}

func frontendsGivenUp(old, next netpolicy.Balancer) (former []netpolicy.Frontend) {
	present := map[netpolicy.Frontend]bool{}
	for _, f := range next.Frontends() {
		present[f] = true
	}
	for _, f := range old.Frontends() {
		if !present[f] {
			former = append(former, f)
		}
	}
	return former
}

// restrict commits the source ranges of the load balancers in want, unless they are in inForce and the kernel still has them. It
// returns the successor of inForce. If the commit fails, restrict removes the addresses of the unprotected load balancers from cfg.
func (s *Syncer) restrict(ctx context.Context, cfg *svcproxy.Config, want []netpolicy.Balancer, inForce balancers) balancers {
	next := balancersOf(want)
	if len(want) == 0 {
		return next
	}
	// After `nft flush ruleset`, the service rules must not return before the source ranges.
	if intact, err := s.cfg.Policies.Intact(ctx, want); err != nil || !intact {
		inForce = nil
	}
	missing := slices.DeleteFunc(slices.Clone(want), func(b netpolicy.Balancer) bool { return reflect.DeepEqual(b, inForce[b.Name]) })
	if len(missing) == 0 {
		return next
	}
	err := s.applyPolicies(ctx)
	if err == nil {
		return next
	}
	s.cfg.Log.Error("apply source ranges of load balancers failed", "err", err)
	s.proxyChanged.Retry()
	for _, b := range missing {
		delete(next, b.Name)
		if service := cfg.Services.Get(b.Name); service != nil {
			closed := *service
			closed.BalancerIPs = nil
			closed.SecondaryBalancerIPs = nil
			cfg.Services = cfg.Services.With(closed)
		}
	}
	return next
}

// release lets the source ranges go that the committed service rules no longer need.
func (s *Syncer) release(needed []netpolicy.Balancer) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if next := balancersOf(needed); !reflect.DeepEqual(next, s.served) {
		s.served = next
		s.policiesChanged.Send()
	}
}
