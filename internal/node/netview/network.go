package netview

import (
	"iter"
	"maps"
	"net"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	corev1 "k8s.io/api/core/v1"
	netutils "k8s.io/utils/net"

	"github.com/wherry-project/wherry/internal/network"
	"github.com/wherry-project/wherry/internal/network/link"
	"github.com/wherry-project/wherry/internal/network/replicalink"
	"github.com/wherry-project/wherry/internal/nodeapi/assignment"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
)

// Network returns the configuration of the pod network, or false until this node has a pod range.
// Base has the settings that do not come from the nodes.
func (v *View) Network(base network.Config) (network.Config, bool) {
	cfg := base
	self := v.Self()
	if self == nil {
		return cfg, false
	}
	cfg.PodCIDRs = prefixes(self)
	cfg.Clients = v.settings.PodNetworkClients.Prefixes()
	cfg.Peers, _ = v.nodes.networkPeers()
	return cfg, len(cfg.PodCIDRs) > 0
}

// UnroutedNodes returns the nodes of which Network leaves out a pod range, each with the reason.
func (v *View) UnroutedNodes() map[string]string {
	_, unrouted := v.nodes.networkPeers()
	return unrouted
}

// macs returns the valid MAC addresses that a node has reported.
func macs(n *corev1.Node) (out []link.MAC) {
	for text := range strings.SplitSeq(n.Annotations[assignment.MACAddresses], ",") {
		if mac, err := net.ParseMAC(text); err == nil && len(mac) == len(link.MAC{}) {
			out = append(out, link.MAC(mac))
		}
	}
	return out
}

// ReplicaPeers returns what the peers of replicated volumes have announced, by name.
func (v *View) ReplicaPeers(volumes []replicalink.Volume) map[string]replicalink.Node {
	peers := map[string]replicalink.Node{}
	for _, volume := range volumes {
		if n := v.nodes.byName[volume.Peer]; n != nil {
			peers[n.Name] = replicalink.Node{Addresses: internalIPs(n), Key: n.Annotations[claims.ReplicaKey]}
		}
	}
	return peers
}

// PodRanges returns the pod ranges of this node, or nil until ranges are assigned.
func (v *View) PodRanges() []netip.Prefix { return v.nodes.podRanges() }

// ServiceRanges returns the cluster's initial service ranges, plus the ranges of further ServiceCIDRs in the same
// families. It omits a range that contains the address of a node or member, which would become unreachable.
func (v *View) ServiceRanges(first []netip.Prefix, members []netip.AddrPort) []netip.Prefix {
	out := slices.Clone(first)
	for _, name := range slices.Sorted(maps.Keys(v.ranges)) {
		for _, r := range v.ranges[name] {
			served := slices.ContainsFunc(first, func(p netip.Prefix) bool { return p.Addr().Is4() == r.Addr().Is4() })
			if served && !slices.Contains(out, r) && !v.coversNodeOrMember(r, members) {
				out = append(out, r)
			}
		}
	}
	return out
}

// coversNodeOrMember reports whether a range contains the address of a node or a member.
func (v *View) coversNodeOrMember(r netip.Prefix, members []netip.AddrPort) bool {
	covered := func(m netip.AddrPort) bool { return r.Contains(m.Addr()) }
	return v.nodes.anyIn(r) || slices.ContainsFunc(v.slices.controlPlane(members), covered)
}

func prefixes(n *corev1.Node) []netip.Prefix {
	list := n.Spec.PodCIDRs
	if len(list) == 0 && n.Spec.PodCIDR != "" {
		list = []string{n.Spec.PodCIDR}
	}
	return parsePrefixes(list)
}

// parsePrefixes parses the list and skips entries that are not prefixes. Like the API, it accepts leading zeros.
func parsePrefixes(list []string) []netip.Prefix {
	var out []netip.Prefix
	for _, s := range list {
		_, n, err := netutils.ParseCIDRSloppy(s)
		if err != nil {
			continue
		}
		if a, ok := netip.AddrFromSlice(n.IP); ok {
			bits, _ := n.Mask.Size()
			out = append(out, netip.PrefixFrom(a, bits))
		}
	}
	return out
}

// ServiceEnv returns the environment variables for the API server and, if links is set, for the services in the pod's namespace.
// The sequence does not read the view, and generates the variables only as they are needed: a namespace can have millions.
func (v *View) ServiceEnv(namespace string, links bool) iter.Seq[corev1.EnvVar] {
	var services []*corev1.Service
	for n, s := range v.services.byName {
		linked := links && n.Namespace == namespace
		isAPI := n == Name{"default", "kubernetes"}
		hasAddress := s.Spec.ClusterIP != "" && s.Spec.ClusterIP != corev1.ClusterIPNone && len(s.Spec.Ports) > 0
		if (linked || isAPI) && hasAddress {
			services = append(services, s)
		}
	}
	slices.SortFunc(services, func(a, b *corev1.Service) int { return compare(Name{a.Namespace, a.Name}, Name{b.Namespace, b.Name}) })
	return func(yield func(corev1.EnvVar) bool) {
		for _, s := range services {
			for _, variable := range serviceVars(s) {
				if !yield(variable) {
					return
				}
			}
		}
	}
}

func serviceVars(s *corev1.Service) []corev1.EnvVar {
	prefix := strings.ToUpper(strings.ReplaceAll(s.Name, "-", "_"))
	ip := s.Spec.ClusterIP
	firstPort := strconv.Itoa(int(s.Spec.Ports[0].Port))
	out := []corev1.EnvVar{{Name: prefix + "_SERVICE_HOST", Value: ip}, {Name: prefix + "_SERVICE_PORT", Value: firstPort}}
	for _, p := range s.Spec.Ports {
		if p.Name != "" {
			out = append(out, corev1.EnvVar{Name: prefix + "_SERVICE_PORT_" + strings.ToUpper(strings.ReplaceAll(p.Name, "-", "_")),
				Value: strconv.Itoa(int(p.Port))})
		}
	}
	for i, p := range s.Spec.Ports {
		port := strconv.Itoa(int(p.Port))
		proto := strings.ToLower(string(p.Protocol))
		url := proto + "://" + net.JoinHostPort(ip, port)
		if i == 0 {
			out = append(out, corev1.EnvVar{Name: prefix + "_PORT", Value: url})
		}
		portPrefix := prefix + "_PORT_" + port + "_" + strings.ToUpper(proto)
		out = append(out, corev1.EnvVar{Name: portPrefix, Value: url}, corev1.EnvVar{Name: portPrefix + "_PROTO", Value: proto},
			corev1.EnvVar{Name: portPrefix + "_PORT", Value: port}, corev1.EnvVar{Name: portPrefix + "_ADDR", Value: ip})
	}
	return out
}
