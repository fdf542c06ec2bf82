//go:build linux

package netcheck

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"
	"sync"

	"golang.org/x/sys/unix"

	"github.com/wherry-project/wherry/internal/network"
)

// walk is one run of a plan on a node. To find the cause of a failure, it repeats the probe with one
// thing changed: a smaller packet, a lower layer, or the node in place of the pod.
type walk struct {
	Node
	plan      Plan
	host, pod origin
}

func (w *walk) run(ctx context.Context) []Result {
	var results []Result
	var probes []func() Verdict
	add := func(hop, to string, probe func() Verdict) {
		results = append(results, Result{Hop: hop, To: to})
		probes = append(probes, probe)
	}
	for _, a := range w.Addresses {
		add("own address", a.String(), func() Verdict { return w.ownAddress(ctx, a) })
	}
	for _, t := range w.plan.Targets {
		for _, a := range t.Addresses {
			if t.Node != w.Name && w.host.hasFamily(a) {
				add("node to node", fmt.Sprint(t.Node, " ", a), func() Verdict { return w.toNode(ctx, t, a) })
			}
		}
	}
	for _, t := range w.plan.Targets {
		for _, a := range t.Pod {
			add("pod to pod", fmt.Sprint(t.Node, " ", a.Addr()), func() Verdict { return w.toPod(ctx, t, a) })
		}
	}
	for _, a := range w.plan.Service {
		add("service", fmt.Sprint("kubernetes ", a), func() Verdict { return w.toService(ctx, a) })
	}
	for _, a := range w.DNS {
		add("DNS", a.Addr().String(), func() Verdict { return w.toDNS(ctx, a) })
	}
	switch {
	case w.plan.Outside != "":
		add("outside", w.plan.Outside, func() Verdict { return w.toServer(ctx) })
	case len(w.Upstreams) == 0:
		add("outside", "<none>", func() Verdict { return skipped("the node has no resolver: name a server with --outside") })
	default:
		for _, a := range w.Upstreams {
			add("outside", fmt.Sprint("resolver ", a), func() Verdict { return w.toResolver(ctx, a) })
		}
	}
	var all sync.WaitGroup
	for i, probe := range probes {
		all.Go(func() { results[i].Verdict = probe() })
	}
	all.Wait()
	return results
}

func (w *walk) ownAddress(ctx context.Context, a netip.Addr) Verdict {
	others, err := w.host.owners(ctx, a)
	switch {
	case err != nil:
		return skipped("%v", err)
	case len(others) > 0:
		return failed("duplicate address: the machine with the MAC address %s has it too", strings.Join(others, " and "))
	}
	return passed()
}

func (w *walk) toNode(ctx context.Context, t Target, a netip.Addr) Verdict {
	err := w.host.ping(ctx, a, smallPacket)
	if err == nil && len(t.Pod) > 0 { // such a node checks its address itself
		return fullSize(ctx, w.host, a)
	}
	owners, unknown := w.host.owners(ctx, a)
	switch {
	case len(owners) > 1:
		return failed("duplicate address: the MAC addresses %s answer for it", strings.Join(owners, " and "))
	case err == nil:
		return fullSize(ctx, w.host, a)
	case unknown == nil && len(owners) == 0:
		return failed("link: no machine on the segment has the address; %s is off or disconnected", t.Node)
	case slices.ContainsFunc(t.Pod, func(p netip.AddrPort) bool { return w.pod.connect(ctx, p) == nil }):
		return skipped("%s does not answer pings, but its pods are reachable", t.Node)
	case len(owners) == 1:
		return failed("firewall: %s is on the segment, but a ping fails (%v)", t.Node, err)
	}
	return failed("firewall or route: a ping fails (%v)", err)
}

func (w *walk) toPod(ctx context.Context, t Target, a netip.AddrPort) Verdict {
	err := w.pod.connect(ctx, a)
	switch {
	case err == nil:
		if err := w.pod.ping(ctx, a.Addr(), smallPacket); err != nil {
			return failed("firewall: TCP passes, but ICMP does not (%v)", err)
		}
		return fullSize(ctx, w.pod, a.Addr())
	case t.Node == w.Name:
		return failed("firewall: %s does not forward packets between its own pods (%v); %s", w.Name, err, chainRemedy("forward"))
	case !slices.ContainsFunc(t.Addresses, func(a netip.Addr) bool { return w.host.ping(ctx, a, smallPacket) == nil }):
		return failed("node to node: %s itself is not reachable", t.Node)
	}
	return failed("firewall: %s is reachable, but its pod is not (%v); allow forwarding on both nodes, "+
		"and the pod range or VXLAN (UDP 8472) between them; %s", t.Node, err, chainRemedy("forward"))
}

// chainRemedy returns the remedy for a hand-written firewall. noded itself finds only the chains that drop packets by default.
func chainRemedy(hook string) string {
	return fmt.Sprintf("in an nftables table of your own, begin the %s chain with `%s`", hook, network.PassRule())
}

// fullSize checks that the largest packets reach an address that answers small packets.
func fullSize(ctx context.Context, o origin, a netip.Addr) Verdict {
	mtu, err := o.mtu(ctx, a)
	if err != nil {
		return failed("find the MTU: %v", err)
	}
	if o.ping(ctx, a, mtu) == nil {
		return passed()
	}
	o.timeout /= 10
	good := smallPacket
	bad := mtu
	for bad-good > 1 {
		if size := (good + bad) / 2; o.ping(ctx, a, size) == nil {
			good = size
		} else {
			bad = size
		}
	}
	return failed("MTU: it is %d, but packets of more than %d bytes are lost; lower the MTU of the nodes' links", mtu, good)
}

func (w *walk) toService(ctx context.Context, a netip.AddrPort) Verdict {
	err := w.pod.connect(ctx, a)
	if err == nil {
		return passed()
	}
	for _, e := range w.plan.Endpoints {
		if v := w.leaving(e, func(o origin) error { return o.connect(ctx, e) }); v.Status == Failed {
			return v
		}
	}
	return failed("service rules: only the service's own address fails (%v); see `wherry net services --node %s`", err, w.Name)
}

func (w *walk) toDNS(ctx context.Context, server netip.AddrPort) Verdict {
	name := "kubernetes.default.svc." + w.Domain
	_, err := w.pod.resolve(ctx, server, name)
	if err == nil {
		return passed()
	}
	if _, err := w.host.resolve(ctx, server, name); err != nil {
		return failed("DNS server: it does not resolve %s (%v); see noded's log", name, err)
	}
	return failed("firewall: the DNS server answers the node, but not its pods (%v); %s", err, chainRemedy("input"))
}

func (w *walk) toResolver(ctx context.Context, server netip.AddrPort) Verdict {
	ask := func(o origin) error {
		if _, err := o.resolve(ctx, server, "netcheck.invalid"); !errors.Is(err, errNoName) {
			return err
		}
		return nil
	}
	if a := server.Addr(); a.IsGlobalUnicast() && w.pod.hasFamily(a) {
		return w.leaving(server, ask)
	}
	if err := ask(w.host); err != nil {
		return failed("resolver: it does not answer the node (%v)", err)
	}
	return skipped("it answers the node, and pods cannot use its address: name a server with --outside")
}

// toServer connects to one address of each family of Plan.Outside.
func (w *walk) toServer(ctx context.Context) Verdict {
	host, service, err := net.SplitHostPort(w.plan.Outside)
	if err != nil {
		return failed("%v", err)
	}
	port, err := net.DefaultResolver.LookupPort(ctx, "tcp", service)
	if err != nil {
		return failed("%v", err)
	}
	if len(w.DNS) == 0 {
		return skipped("the node has no DNS server yet")
	}
	addresses, err := w.pod.resolve(ctx, w.DNS[0], host)
	if err != nil {
		return failed("resolver: %s is not resolved (%v); the node forwards to %v", host, err, w.Upstreams)
	}
	v := failed("address family: pods have no address with which to reach %v", addresses)
	for _, own := range w.pod.addresses {
		if i := slices.IndexFunc(addresses, sameFamily(own)); i >= 0 {
			to := netip.AddrPortFrom(addresses[i], uint16(port))
			v = w.leaving(to, func(o origin) error { return o.connect(ctx, to) })
			if v.Status == Failed {
				break
			}
		}
	}
	return v
}

// leaving probes a destination outside the pod network from the pod and, if that fails, from the node.
func (w *walk) leaving(to netip.AddrPort, probe func(origin) error) Verdict {
	fromPod := probe(w.pod)
	if fromPod == nil {
		return passed()
	}
	switch err := probe(w.host); {
	case err == nil:
		return failed("firewall: the node reaches %v, but its pods do not (%v); %s", to, fromPod, chainRemedy("forward"))
	case errors.Is(err, unix.ENETUNREACH):
		return failed("route: the node has no route to %v", to.Addr())
	default:
		return failed("server or firewall: the node itself does not reach %v (%v)", to, err)
	}
}
