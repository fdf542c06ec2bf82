package netsync

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/wherry-project/wherry/internal/base/faults"
	"github.com/wherry-project/wherry/internal/base/wake"
	"github.com/wherry-project/wherry/internal/network"
	"github.com/wherry-project/wherry/internal/network/netcheck"
	"github.com/wherry-project/wherry/internal/network/replicalink"
)

// syncNetwork applies the pod network of the view, and retries after errors.
func (s *Syncer) syncNetwork(ctx context.Context) {
	ready := false
	var before reported
	for tick := time.Tick(repairEvery); wake.Wait(ctx, s.netChanged, tick); {
		s.repairReplicas(ctx)
		s.mu.Lock()
		cfg, ok := s.view.Network(network.Config{
			Addresses: s.cfg.Addresses, Masquerade: true, ClusterCIDRs: prefixes(s.cluster.PodCIDR),
			ServiceCIDRs: s.serviceRangesLocked(), LocalAddresses: s.dnsAddressesLocked(), Members: addressPorts(s.members),
		})
		revision := s.revision
		unrouted := s.view.UnroutedNodes()
		s.mu.Unlock()
		before = s.report(before, nodeProblems(unrouted))
		faults.Set(s.cfg.Log, "the pod ranges of other nodes are not routed", unroutedError(unrouted))
		if !ok {
			s.progress.tried(&s.progress.network, revision, nil)
			continue
		}
		// Also without volumes: a noded that starts does not know them yet, and must not interrupt their replication.
		cfg.ReplicaLink = netip.AddrPortFrom(replicalink.Address(s.cfg.Node), replicalink.Port)
		err := s.cfg.Network.Apply(ctx, cfg)
		s.progress.tried(&s.progress.network, revision, err)
		if err != nil {
			s.cfg.Log.Error("apply pod network failed", "err", err)
			s.netChanged.Retry()
			continue
		}
		// The pods of an earlier noded need their servers again. That also tells the node's server which pods are internal.
		if err := s.startResolvers(ctx, func(string) bool { return true }); err != nil {
			s.cfg.Log.Error("start DNS servers of containers failed", "err", err)
			s.netChanged.Retry()
		}
		s.startDNS(ctx)
		if !ready {
			ready = true
			s.cfg.Ready()
			s.cfg.Log.Info("pod network configured", "range", cfg.PodCIDRs, "peers", len(cfg.Peers))
		}
	}
}

func unroutedError(unrouted map[string]string) error {
	var errs []error
	for _, name := range slices.Sorted(maps.Keys(unrouted)) {
		errs = append(errs, fmt.Errorf("%s: %s", name, unrouted[name]))
	}
	return errors.Join(errs...)
}

func nodeProblems(unrouted map[string]string) (out []problem) {
	for name, why := range unrouted {
		out = append(out, problem{"nodes", "/" + name, "PodRangeNotRouted", why})
	}
	return out
}

func (s *Syncer) serviceRangesLocked() []netip.Prefix {
	return s.view.ServiceRanges(prefixes(s.cluster.ServiceCIDR), addressPorts(s.members))
}

// prefixes parses a comma-separated list of CIDRs.
func prefixes(list string) (out []netip.Prefix) {
	for text := range strings.SplitSeq(list, ",") {
		if p, err := netip.ParsePrefix(text); err == nil {
			out = append(out, p)
		}
	}
	return out
}

// addressPorts parses a list of IP:port, and skips entries with host names.
func addressPorts(list []string) []netip.AddrPort {
	var out []netip.AddrPort
	for _, s := range list {
		if ap, err := netip.ParseAddrPort(s); err == nil {
			out = append(out, ap)
		}
	}
	return out
}

// NetCheck returns what a network check needs to know about this node.
func (s *Syncer) NetCheck() netcheck.Node {
	s.mu.Lock()
	defer s.mu.Unlock()
	return netcheck.Node{
		Name: s.cfg.Node, Addresses: s.cfg.Addresses, Network: s, Domain: s.cluster.Domain, Upstreams: s.cfg.upstreams(),
		DNS: s.dnsListenLocked(),
	}
}
