package settings

import (
	"net/netip"
	"slices"
	"strings"
)

// Networks is a list of networks and single IP addresses, separated by commas.
type Networks string

const (
	maxNetworks  = 64
	someNetworks = "up to 64 networks or addresses such as 192.168.1.0/24, 192.168.2.7 or fd00:1::/64, separated by commas"
)

// networks is like value for a list of networks, which may be empty.
func networks(field func(*Settings) *Networks) func(*Settings, setting, string) bool {
	return func(to *Settings, _ setting, text string) bool {
		n := strings.Count(text, ",") + 1
		valid := n <= maxNetworks && len(Networks(text).Prefixes()) == n
		if text != "" && !valid {
			return false
		}
		*field(to) = Networks(text)
		return true
	}
}

const nodePortAddressesName = "node-port-addresses"

// matchesNothing reports whether an entry is the unspecified address alone, which people mistake for all addresses.
func matchesNothing(p netip.Prefix) bool { return p.IsSingleIP() && p.Addr().IsUnspecified() }

// Prefixes returns the valid entries of the list.
func (l Networks) Prefixes() (out []netip.Prefix) {
	for text := range strings.SplitSeq(string(l), ",") {
		text = strings.TrimSpace(text)
		p, err := netip.ParsePrefix(text)
		if a, aerr := netip.ParseAddr(text); aerr == nil && a.Zone() == "" {
			p, err = a.Prefix(a.BitLen())
		}
		if err == nil && !p.Addr().Is4In6() {
			out = append(out, p.Masked())
		}
	}
	return out
}

// RefusesExternalIP returns why a Service may not name an address, which no node has, in externalIPs; empty if it may.
func (s Settings) RefusesExternalIP(a netip.Addr) string {
	switch {
	case s.LoadBalancerAddresses.Contains(a):
		return "may not be in the cluster's setting load-balancer-addresses: request it with type LoadBalancer and spec.loadBalancerIP"
	case !slices.ContainsFunc(s.ExternalIPs.Prefixes(), func(p netip.Prefix) bool { return p.Contains(a) }):
		return "must be the address of a node, or be listed in the setting external-ips of the ConfigMap kube-system/wherry"
	}
	return ""
}
