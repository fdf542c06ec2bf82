package link

import (
	"context"
	"fmt"
	"net/netip"
	"os"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netns"
	"golang.org/x/sys/unix"
)

// Route is a unicast or blackhole route of the main table.
type Route struct {
	Destination netip.Prefix // 0.0.0.0/0 or ::/0 is the default route
	Link        int          // index; 0: a blackhole, which drops packets without an answer
	Gateway     netip.Addr   // invalid: destinations are on the link itself
	Source      netip.Addr   // preferred source address; invalid: the kernel's choice
	// OnLink means that the gateway is reachable through Link even if no route says so.
	OnLink   bool
	Protocol uint8 // the program that created the route
	MTU      int
	Metric   int // 0: the default
}

// RouteTable is the main routing table of a namespace.
type RouteTable struct {
	nl *netlink.Handle
	ns *os.File
}

// AnyProtocol makes List return the routes of all protocols.
const AnyProtocol = 0

// List returns the routes of the main table with the given protocol.
func (t RouteTable) List(protocol uint8) ([]Route, error) {
	filter := &netlink.Route{Table: unix.RT_TABLE_MAIN}
	mask := netlink.RT_FILTER_TABLE
	if protocol != AnyProtocol {
		filter.Protocol = netlink.RouteProtocol(protocol)
		mask |= netlink.RT_FILTER_PROTOCOL
	}
	out, err := complete(func() (out []Route, err error) {
		err = t.nl.RouteListFilteredIter(netlink.FAMILY_ALL, filter, mask, func(r netlink.Route) bool {
			knownType := r.Type == unix.RTN_UNICAST || r.Type == unix.RTN_BLACKHOLE
			if knownType && len(r.MultiPath) == 0 { // a Route cannot describe the others
				out = append(out, routeFrom(r))
			}
			return true
		})
		return out, err
	})
	if err != nil {
		return nil, fmt.Errorf("list routes: %w", err)
	}
	return out, nil
}

// Watch runs until ctx ends and calls changed when a route of the main table is added or deleted. The kernel does
// not report the IPv4 routes that it deletes together with a link's address. If reports are lost, Watch fails.
func (t RouteTable) Watch(ctx context.Context, changed func(r Route, added bool)) error {
	subscription, cancel := context.WithCancel(ctx)
	defer cancel()
	var last error
	ns := netns.NsHandle(t.ns.Fd())
	updates := make(chan netlink.RouteUpdate)
	opts := netlink.RouteSubscribeOptions{Namespace: &ns, ErrorCallback: func(err error) { last = err }}
	if err := netlink.RouteSubscribeWithOptions(updates, subscription.Done(), opts); err != nil {
		return fmt.Errorf("subscribe to changes of routes: %w", err)
	}
	for u := range updates {
		if u.Table == unix.RT_TABLE_MAIN {
			changed(routeFrom(u.Route), u.Type == unix.RTM_NEWROUTE)
		}
	}
	if ctx.Err() != nil {
		return nil
	}
	return fmt.Errorf("wait for changes of routes: %w", last)
}

// IsLocal reports whether packets to an address, which must have a route, are delivered to this host. For a new
// IPv6 address, the kernel sets up local delivery asynchronously.
func (t RouteTable) IsLocal(a netip.Addr) (bool, error) {
	found, err := t.nl.RouteGet(ipOf(a))
	if err != nil {
		return false, fmt.Errorf("look up the route to %v: %w", a, err)
	}
	return len(found) > 0 && found[0].Type == unix.RTN_LOCAL, nil
}

// Add adds a route, replacing any route with the same destination and metric.
func (t RouteTable) Add(r Route) error {
	if err := t.nl.RouteReplace(routeMessage(r)); err != nil {
		return fmt.Errorf("add route to %v: %w", r.Destination, err)
	}
	return nil
}

// Delete deletes a route.
func (t RouteTable) Delete(r Route) error {
	if err := t.nl.RouteDel(routeMessage(r)); err != nil && !gone(err) {
		return fmt.Errorf("delete route to %v: %w", r.Destination, err)
	}
	return nil
}

func routeMessage(r Route) *netlink.Route {
	m := &netlink.Route{
		Dst: ipNet(r.Destination), LinkIndex: r.Link, Gw: ipOf(r.Gateway), Src: ipOf(r.Source),
		Protocol: netlink.RouteProtocol(r.Protocol), MTU: r.MTU, Priority: r.Metric,
		Table: unix.RT_TABLE_MAIN,
	}
	switch {
	case r.Link == 0:
		m.Type = unix.RTN_BLACKHOLE
	case !r.Gateway.IsValid():
		m.Scope = unix.RT_SCOPE_LINK
	}
	if r.OnLink {
		m.Flags = int(netlink.FLAG_ONLINK)
	}
	return m
}

func routeFrom(m netlink.Route) Route {
	r := Route{
		Destination: prefixOf(m.Dst), Link: m.LinkIndex, Gateway: addrOf(m.Gw), Source: addrOf(m.Src),
		OnLink: m.Flags&int(netlink.FLAG_ONLINK) != 0, Protocol: uint8(m.Protocol), MTU: m.MTU, Metric: m.Priority,
	}
	if m.Type == unix.RTN_BLACKHOLE {
		r.Link = 0 // IPv6 reports lo
	}
	all := netip.IPv4Unspecified()
	if m.Family == unix.AF_INET6 {
		all = netip.IPv6Unspecified()
		if r.Metric == defaultMetric6 {
			r.Metric = 0
		}
	}
	if !r.Destination.IsValid() {
		r.Destination = netip.PrefixFrom(all, 0)
	}
	return r
}

// defaultMetric6 is the metric of IPv6 routes that were added without one.
const defaultMetric6 = 1024
