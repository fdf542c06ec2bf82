package network

import (
	"errors"
	"io/fs"
	"slices"

	"github.com/wherry-project/wherry/internal/network/link"
	"github.com/wherry-project/wherry/internal/network/nft"
)

func conf4(name, key, value string) link.Sysctl {
	return link.Sysctl{Name: "net/ipv4/conf/" + name + "/" + key, Value: value}
}

func conf6(name, key, value string) link.Sysctl {
	return link.Sysctl{Name: "net/ipv6/conf/" + name + "/" + key, Value: value}
}

// noRedirects stops the node from sending ICMP redirects to a pod that connects to itself through
// a service. There is no shorter route, and the redirects would use up the pod's ICMP rate limit,
// so that rejected connections would time out.
func noRedirects(name string) link.Sysctl { return conf4(name, "send_redirects", "0") }

// routeLoopback lets programs of the node reach node ports and host ports at 127.0.0.1: without the setting, the kernel drops
// their translated packets. The setting also admits other machines' packets to 127.0.0.1 (CVE-2020-8558), so it may be on
// only while the rules of fromOutside exist.
func routeLoopback(value string) link.Sysctl { return conf4("all", "route_localnet", value) }

// sysctls changes the settings that concern the whole machine.
type sysctls struct{ links *link.Handle }

// forward makes the node a router for its pods. The rules must be in force.
func (c sysctls) forward(k kernelState, ipv6 bool) error {
	if err := c.switchForwarding(nft.IPv4, k, forwardNothing, forwardPods); err != nil {
		return err
	}
	// A link sends redirects if its own setting or that of "all" is on: other links keep their
	// own setting.
	err := c.links.SetSysctls(noRedirects("all"), routeLoopback("1"))
	if err != nil || !ipv6 {
		return err
	}
	// A router ignores router advertisements unless accept_ra is 2, so the node would lose its default route.
	for _, l := range k.links {
		if isOwnLink(l) || !c.isSet(conf6(l.Name, "accept_ra", "1")) || !c.isSet(conf6(l.Name, "forwarding", "0")) {
			continue
		}
		if err := c.links.SetSysctls(conf6(l.Name, "accept_ra", "2")); err != nil {
			return err
		}
	}
	return c.switchForwarding(nft.IPv6, k, forwardNothing, forwardPods)
}

// stopForwarding undoes the settings of forward that are safe only with the rules.
func (c sysctls) stopForwarding(k kernelState) error {
	return errors.Join(
		c.links.SetSysctls(routeLoopback("0")),
		c.switchForwarding(nft.IPv4, k, forwardPods, forwardNothing),
		c.switchForwarding(nft.IPv6, k, forwardPods, forwardNothing),
	)
}

// keepHalfClosed makes connection tracking remember a half-closed TCP connection for an hour. After the default minute, its
// answers would no longer be translated. A value that the administrator has set stays.
func (c sysctls) keepHalfClosed() error {
	const name = "net/netfilter/nf_conntrack_tcp_timeout_close_wait"
	if !c.isSet(link.Sysctl{Name: name, Value: "60"}) {
		return nil
	}
	return c.links.SetSysctls(link.Sysctl{Name: name, Value: "3600"})
}

// isSet reports whether a setting exists and has this value.
func (c sysctls) isSet(s link.Sysctl) bool {
	value, err := c.links.Sysctl(s.Name)
	return err == nil && value == s.Value
}

// harden stops a pod link or the VXLAN device from learning anything from its other end. All neighbours on
// these links are permanent, so ARP requests are ignored and no link-local address is needed. Router
// advertisements are ignored, since a pod could use them to become the node's router. In a cluster without
// IPv6, no rules filter IPv6, so it is disabled. The settings in also share the visit to the namespace.
func harden(links *link.Handle, name string, ipv6 bool, also ...link.Sysctl) error {
	list := append(slices.Clip(also), noRedirects(name), conf4(name, "arp_ignore", "8")) // all requests
	if ipv6 {
		list = append(list, conf6(name, "accept_ra", "0"), conf6(name, "accept_redirects", "0"),
			conf6(name, "addr_gen_mode", "1"), conf6(name, "disable_ipv6", "0"))
	} else {
		list = append(list, conf6(name, "disable_ipv6", "1"))
	}
	if err := links.SetSysctls(list...); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil // the kernel has no IPv6, or the link has gone
}
