package network

import (
	"errors"
	"io/fs"
	"strings"

	"github.com/wherry-project/wherry/internal/network/link"
	"github.com/wherry-project/wherry/internal/network/nft"
)

// Pods need IP forwarding, which would also make the machine a router between its other networks, such as a LAN and a VPN. The kernel
// forwards at any value but 0, so the value records who wants it: Wherry writes 2, and then drops what is not the cluster's traffic.
// Administrators, Docker and libvirt write 1, before or after Wherry, and the machine then forwards as their rules say.
const (
	forwardNothing = "0"
	forwardAll     = "1"
	forwardPods    = "2"
)

func machineForwarding(f nft.Family, value string) link.Sysctl {
	if f == nft.IPv6 {
		return conf6("all", "forwarding", value)
	}
	return link.Sysctl{Name: "net/ipv4/ip_forward", Value: value}
}

// linkForwarding is the setting by which a network manager forwards the packets of a single link.
func linkForwarding(f nft.Family, name string) link.Sysctl {
	if f == nft.IPv6 {
		return conf6(name, "force_forwarding", forwardAll)
	}
	return conf4(name, "forwarding", forwardAll)
}

func isOwnLink(l link.Link) bool {
	return strings.HasPrefix(l.Name, podLinkPrefix) || l.Name == vxlanName
}

// forwarding is what the machine would forward without Wherry, in one family.
type forwarding struct {
	all     bool
	links   []string // the links whose packets are forwarded
	bridges []string
}

func (c sysctls) forwardingOf(f nft.Family, k kernelState) (out forwarding) {
	if c.isSet(machineForwarding(f, forwardAll)) {
		return forwarding{all: true}
	}
	for _, l := range k.links {
		if !isOwnLink(l) && c.isSet(linkForwarding(f, l.Name)) {
			out.links = append(out.links, l.Name)
		}
		if l.Kind == "bridge" {
			out.bridges = append(out.bridges, l.Name)
		}
	}
	return out
}

// switchForwarding changes the machine's forwarding if it has the value from.
func (c sysctls) switchForwarding(f nft.Family, k kernelState, from, to string) error {
	value, err := c.links.Sysctl(machineForwarding(f, from).Name)
	if errors.Is(err, fs.ErrNotExist) && to == forwardNothing {
		return nil // the kernel has no IPv6
	} else if err != nil || value != from {
		return err
	}
	// The kernel overwrites the settings of single links, and accepts redirects when it stops forwarding.
	list := []link.Sysctl{machineForwarding(f, to)}
	for _, name := range c.forwardingOf(f, k).links {
		list = append(list, linkForwarding(f, name))
	}
	if !c.isSet(machineForwarding(f, from)) {
		return nil // Docker starts at the same time as noded, and writes its 1 only once
	}
	return c.links.SetSysctls(append(list, conf4("all", "accept_redirects", "0"))...)
}

// onlyCluster drops the forwarded packets that neither the cluster nor the machine's owner has asked for. The chain from-outside
// has checked who may use the pods' addresses.
func onlyCluster(cfg Config, others forwarding) nft.Chain {
	accept := nft.Do(nft.Verdict{Action: nft.Accept})
	var rules []nft.Rule
	for _, p := range podRanges(cfg) {
		rules = append(rules, nft.Rule{nft.Within(nft.SourceAddr, p), accept}, nft.Rule{nft.Within(nft.DestinationAddr, p), accept})
	}
	rules = append(rules, nft.Rule{nft.Translated(), accept}) // a Service's endpoint may be another machine
	for _, name := range others.links {
		rules = append(rules, nft.Rule{nft.Is(nft.InputLink, nft.IfName(name)), accept})
	}
	for _, name := range others.bridges { // with br_netfilter, the frames within a bridge pass this chain too
		rules = append(rules, nft.Rule{nft.Is(nft.InputLink, nft.IfName(name)), nft.Is(nft.OutputLink, nft.IfName(name)), accept})
	}
	return nft.Chain{
		Name:  "only-cluster",
		Hook:  &nft.Hook{Type: "filter", At: nft.Forward, Priority: nft.PriorityFilter + 1}, // after the chains that refuse with an answer
		Rules: append(rules, nft.Rule{nft.Do(nft.Verdict{Action: nft.Drop})}),
	}
}
