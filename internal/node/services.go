package node

import (
	"cmp"
	"context"
	"errors"
	"net/netip"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/api/assignment"
	"github.com/wherry-project/wherry/internal/dns"
	"github.com/wherry-project/wherry/internal/network"
	"github.com/wherry-project/wherry/internal/network/announce"
	"github.com/wherry-project/wherry/internal/network/svcproxy"
)

// syncNetwork applies the pod network of the view, and retries after errors.
func (n *Node) syncNetwork(ctx context.Context) {
	again := time.NewTicker(repairEvery)
	defer again.Stop()
	for n.changed(ctx, n.netChanged, again.C) {
		n.mu.Lock()
		cfg, ok := n.view.Network(n.networkBase())
		n.mu.Unlock()
		if !ok {
			continue
		}
		if err := n.parts.Network.Apply(ctx, cfg); err != nil {
			n.log.Error("apply pod network failed", "err", err)
			n.again(ctx, n.netChanged)
			continue
		}
		n.startDNS(ctx)
		n.mu.Lock()
		first := !n.ready
		n.ready = true
		var start []*corev1.Pod
		if first {
			for _, p := range n.pods {
				start = append(start, p)
			}
		}
		for _, p := range start {
			n.workLocked(p)
		}
		n.mu.Unlock()
		if first {
			n.log.Info("pod network configured", "range", cfg.PodCIDRs, "peers", len(cfg.Peers))
			signal(n.nodeChanged)
		}
	}
}

// changed waits for a signal or for the next periodic check; it returns false when ctx ended.
func (n *Node) changed(ctx context.Context, c <-chan struct{}, due <-chan time.Time) bool {
	select {
	case <-ctx.Done():
		return false
	case <-c:
	case <-due:
	}
	return true
}

// again signals c after a delay.
func (n *Node) again(ctx context.Context, c chan struct{}) {
	n.group.Go(func() {
		t := time.NewTimer(time.Second)
		defer t.Stop()
		select {
		case <-ctx.Done():
		case <-t.C:
			signal(c)
		}
	})
}

func (n *Node) networkBase() network.Config {
	cfg := network.Config{Addresses: n.cfg.Addresses, Masquerade: true}
	cfg.ClusterCIDRs = prefixes(n.cluster.PodCIDR)
	cfg.ServiceCIDRs = n.serviceRangesLocked()
	if a, err := netip.ParseAddr(n.cluster.DNS); err == nil {
		cfg.LocalAddresses = []netip.Addr{a}
	}
	return cfg
}

func (n *Node) serviceRangesLocked() []netip.Prefix {
	return n.view.ServiceRanges(prefixes(n.cluster.ServiceCIDR), addressPorts(n.members))
}

// prefixes parses ranges that are separated by commas.
func prefixes(list string) (out []netip.Prefix) {
	for text := range strings.SplitSeq(list, ",") {
		if p, err := netip.ParsePrefix(text); err == nil {
			out = append(out, p)
		}
	}
	return out
}

// syncProxy applies the service rules of the view.
func (n *Node) syncProxy(ctx context.Context) {
	again := time.NewTicker(repairEvery)
	defer again.Stop()
	reported := map[svcproxy.Problem]bool{}
	var inUse []svcproxy.PortInUse
	for n.changed(ctx, n.proxyChanged, again.C) {
		n.mu.Lock()
		local := svcproxy.Config{
			ServiceCIDRs: n.serviceRangesLocked(), PodCIDRs: prefixes(n.cluster.PodCIDR),
			NodeAddresses: n.cfg.Addresses, ControlPlane: addressPorts(n.members), LocalPodCIDRs: n.view.PodRanges(),
		}
		if a, err := netip.ParseAddr(n.cluster.DNS); err == nil {
			local.Untranslated = []netip.Addr{a}
		}
		cfg := n.view.Proxy(local)
		held := announce.Config{Node: n.cfg.Addresses, Addresses: n.view.Addresses()}
		known, removed, revision := n.joined, n.removed, n.revision
		n.mu.Unlock()
		if !known {
			continue
		}
		var err error
		if removed {
			held.Addresses = nil
			err = n.parts.Proxy.Remove(ctx)
		} else {
			err = n.parts.Proxy.Apply(ctx, cfg)
		}
		if err != nil {
			n.log.Error("apply service rules failed", "err", err)
			n.again(ctx, n.proxyChanged)
			continue
		}
		n.link.ReportRules(revision)
		if err := n.parts.Announce.Apply(ctx, held); err != nil { // after the rules for its addresses
			n.log.Error("apply the addresses of services failed", "err", err)
			n.again(ctx, n.proxyChanged)
		}
		reported = n.reportProblems(reported)
		if now := n.parts.Proxy.PortsInUse(); !slices.Equal(now, inUse) {
			inUse = now
			signal(n.nodeChanged)
		}
	}
}

// settle is how long a pod continues after it has left its services, so that clients that have just
// connected can send their requests. An HTTP server in Go drops those that arrive after SIGTERM.
const settle = time.Second

// leaveServices waits until no node sends new connections for a Service to a pod that ends. The
// control plane is asked only if a Service has the pod.
func (n *Node) leaveServices(ctx context.Context, pod *corev1.Pod) {
	n.mu.Lock()
	has := n.view.HasEndpoint(n.localLocked(pod))
	n.mu.Unlock()
	if !has {
		return
	}
	if err := n.link.LeaveServices(ctx, pod); err == nil {
		select {
		case <-time.After(settle):
		case <-ctx.Done():
		}
	} else if !errors.Is(ctx.Err(), context.Canceled) {
		n.log.Info("pod ends before all nodes have removed it from its services", "pod", pod.Namespace+"/"+pod.Name, "err", err)
	}
}

// forgetPause is the minimum pause between two searches through the tracked connections, as a multiple
// of the time that the last one took: with a million connections, a search takes a second.
const forgetPause = 20

// forgetPods makes the kernel forget the connections to pods of services that have ended.
func (n *Node) forgetPods(ctx context.Context) {
	for n.changed(ctx, n.podsEnded, nil) {
		n.mu.Lock()
		ended, pods := n.view.Ended(), prefixes(n.cluster.PodCIDR)
		n.mu.Unlock()
		// Pods on the host's network share its address.
		ended = slices.DeleteFunc(ended, func(a netip.Addr) bool {
			return !slices.ContainsFunc(pods, func(p netip.Prefix) bool { return p.Contains(a) })
		})
		if len(ended) == 0 {
			continue
		}
		begun := time.Now()
		if err := n.parts.Proxy.ForgetPods(ended); err != nil {
			n.log.Warn("forget connections to ended pods failed", "err", err)
		}
		n.changed(ctx, nil, time.After(forgetPause*time.Since(begun)))
	}
}

// addressPorts returns the entries of the list that are IP addresses, not names.
func addressPorts(list []string) []netip.AddrPort {
	var out []netip.AddrPort
	for _, s := range list {
		if ap, err := netip.ParseAddrPort(s); err == nil {
			out = append(out, ap)
		}
	}
	return out
}

// watchRules runs watch until ctx ends and signals changed whenever the rules in the kernel
// have to be checked.
func (n *Node) watchRules(ctx context.Context, what string, watch func(context.Context, func()) error, changed chan struct{}) {
	again := time.NewTicker(time.Second)
	defer again.Stop()
	for {
		err := watch(ctx, func() { signal(changed) })
		if ctx.Err() != nil {
			return
		}
		n.log.Error("watch rules failed", "rules", what, "err", err)
		if !n.changed(ctx, nil, again.C) {
			return
		}
		signal(changed) // for changes that were missed meanwhile
	}
}

// reportProblems creates an Event for each problem of the service rules, once, as soon as its
// service or pod is known. The keys of reported are the problems that were logged; the value says
// whether the Event was created.
func (n *Node) reportProblems(reported map[svcproxy.Problem]bool) map[svcproxy.Problem]bool {
	now := map[svcproxy.Problem]bool{}
	for _, p := range n.parts.Proxy.Problems() {
		done, logged := reported[p]
		if now[p] = done; done {
			continue
		}
		if !logged {
			n.log.Warn("service rules incomplete", "service", p.Service, "pod", p.Pod, "what", p.What)
		}
		ns, name, _ := strings.Cut(cmp.Or(p.Service, p.Pod), "/")
		n.mu.Lock()
		s, hasService := assignment.Get[*corev1.Service](n.objects, ns, name)
		pod, hasPod := assignment.Get[*corev1.Pod](n.objects, ns, name)
		n.mu.Unlock()
		switch {
		case p.Pod != "" && hasPod:
			n.events.Event(pod, corev1.EventTypeWarning, "HostPortNotServed", p.What)
			now[p] = true
		case p.Pod == "" && hasService:
			n.events.Event(s, corev1.EventTypeWarning, "ServiceRulesIncomplete", p.What)
			now[p] = true
		}
	}
	return now
}

// startDNS starts the node's DNS server once its address is known.
func (n *Node) startDNS(ctx context.Context) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.dns != nil {
		n.dns.SetUpstreams(n.upstreams()) // DHCP may have changed the node's resolvers
		return
	}
	a, err := netip.ParseAddr(n.cluster.DNS)
	if err != nil {
		return
	}
	s, err := dns.Open(dns.Config{Domain: n.cluster.Domain, Listen: []netip.AddrPort{netip.AddrPortFrom(a, cmp.Or(n.cfg.DNSPort, 53))}})
	if err != nil {
		n.log.Error("start DNS server failed", "err", err)
		n.again(ctx, n.netChanged)
		return
	}
	if own := s.SetUpstreams(n.upstreams()); len(own) > 0 {
		n.log.Warn("resolvers ignored: they are this DNS server itself", "resolvers", own)
	}
	s.SetRecords(n.view.Records())
	n.dns = s
	n.group.Go(func() {
		if err := s.Run(ctx); err != nil {
			n.log.Error("DNS server stopped", "err", err)
			n.mu.Lock()
			n.dns = nil
			n.mu.Unlock()
			n.again(ctx, n.netChanged)
		}
	})
}
