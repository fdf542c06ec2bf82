package network

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/wherry-project/wherry/internal/network/firewalld"
	"github.com/wherry-project/wherry/internal/network/nft"
)

// A packet has to pass the filter chains of all programs, and a firewall such as ufw drops forwarded
// packets by default. Therefore the packets of the pod network get a mark, and a rule at the beginning
// of the firewall's chains accepts packets with the mark. Rules that an administrator puts before this
// rule still apply to pods. firewalld owns its chains and cannot match a mark, so it gets rules with addresses.

// firewalls are the chains of iptables and ip6tables, and so of ufw and Docker.
var firewalls = []nft.ForeignChain{
	{Family: nft.IPv4, Table: "filter", Chain: "FORWARD"},
	{Family: nft.IPv4, Table: "filter", Chain: "INPUT"},
	{Family: nft.IPv6, Table: "filter", Chain: "FORWARD"},
	{Family: nft.IPv6, Table: "filter", Chain: "INPUT"},
}

const (
	// PassMark is the bit in the mark of packets that pass firewalls.
	PassMark = 0x2000
	// passComment identifies the rules in the chains of firewalls.
	passComment = "wherry: the pod network"
	// PriorityPass is where packets get the mark: after the mangle chains, and before even an early filter chain.
	PriorityPass = nft.PriorityFilter - 140

	firewalldTable = "firewalld"
	firewalldLinks = podLinkPrefix + "+"
)

// foundFirewalls describes the firewalls of a machine.
type foundFirewalls struct {
	needMark  bool
	firewalld bool
	obstacles error // what the administrator has to change
}

// passFirewalls makes the chains of iptables accept packets with the mark, and examines the other firewalls.
func (n *Network) passFirewalls(ctx context.Context, used func(nft.Family) bool) (found foundFirewalls, err error) {
	filters, err := n.rules.Filters(ctx)
	if err != nil {
		return found, err
	}
	filters = slices.DeleteFunc(filters, func(f nft.Filter) bool { return !used(f.Family) })
	found.firewalld = slices.ContainsFunc(filters, isFirewalld)
	found.needMark = slices.ContainsFunc(filters, func(f nft.Filter) bool { return f.Base && !isFirewalld(f) })
	obstacles := []error{checkChains(ctx, n.rules, filters)}
	accept := nft.Rule{nft.HasMark(PassMark), nft.Do(nft.Verdict{Action: nft.Accept})}
	for _, f := range filters {
		if !slices.Contains(firewalls, f.ForeignChain) {
			continue
		}
		if _, err := n.rules.Insert(ctx, f.ForeignChain, passComment, accept); errors.Is(err, unix.EPERM) {
			obstacles = append(obstacles, fmt.Errorf("%w: remove the flag owner from that table", err))
		} else if err != nil {
			return found, err
		}
	}
	for _, family := range []nft.Family{nft.IPv4, nft.IPv6} {
		if used(family) {
			legacy, err := checkLegacy(ctx, n.opts.NetNS, family)
			found.needMark = found.needMark || legacy
			obstacles = append(obstacles, err)
		}
	}
	found.obstacles = errors.Join(obstacles...)
	return found, nil
}

func isFirewalld(f nft.Filter) bool { return f.Table == firewalldTable }

// firewalldRules accepts what markForwarded, markInput and the link for replicas mark. firewalld itself accepts answers, and
// connections that a Service has translated.
func firewalldRules(all Config, w wanted) firewalld.Config {
	out := firewalld.Config{Links: firewalldLinks}
	for _, family := range []nft.Family{nft.IPv4, nft.IPv6} {
		cfg := all.of(family)
		for _, pods := range podRanges(cfg) {
			out.Forward = append(out.Forward, firewalld.Rule{From: pods})
		}
		for _, own := range cfg.PodCIDRs {
			for _, node := range w.direct {
				if family.Has(node) {
					out.Forward = append(out.Forward, firewalld.Rule{From: host(node), To: own})
				}
			}
			for _, a := range cfg.LocalAddresses {
				for _, proto := range []string{"tcp", "udp"} {
					out.Input = append(out.Input, firewalld.Rule{From: own, To: host(a), Protocol: proto, Port: dnsPort})
				}
			}
		}
	}
	for _, node := range w.remote {
		out.Input = append(out.Input, firewalld.Rule{From: host(node), Protocol: "udp", Port: all.VXLANPort})
	}
	if link := all.ReplicaLink; link.IsValid() && len(all.Peers) > 0 {
		out.Input = append(out.Input, firewalld.Rule{To: host(link.Addr())}) // the link's own rules guard this address
		for _, node := range slices.Concat(w.direct, w.remote) {
			out.Input = append(out.Input, firewalld.Rule{From: host(node), Protocol: "udp", Port: link.Port()})
		}
	}
	return out
}

// leaveFirewalls deletes the rules that passFirewalls has inserted, and the policies in firewalld.
func (n *Network) leaveFirewalls(ctx context.Context) error {
	filters, err := n.rules.Filters(ctx)
	errs := []error{err}
	if slices.ContainsFunc(filters, isFirewalld) {
		if err := firewalld.Remove(ctx, n.opts.SystemBus, firewalldLinks); err != nil {
			errs = append(errs, fmt.Errorf("remove the policies from firewalld: %w", err))
		}
	}
	for _, at := range firewalls {
		errs = append(errs, n.rules.DeleteInserted(ctx, at, passComment))
	}
	return errors.Join(errs...)
}

// unmark removes the mark from packets that arrive through VXLAN: they keep the mark of the packet that
// contained them.
func unmark() nft.Chain {
	return nft.Chain{
		Name:  "pass-arrived",
		Hook:  &nft.Hook{Type: "filter", At: nft.Prerouting, Priority: nft.PriorityRaw},
		Rules: []nft.Rule{{nft.Is(nft.InputLink, nft.IfName(vxlanName)), nft.ClearMark(PassMark)}},
	}
}

// markForwarded marks forwarded packets that pods send; packets to pods from other pods, from nodes
// and through node ports and external addresses; and the answers to all of them. Other machines cannot
// reach the addresses of pods and services unless the firewall allows it.
func markForwarded(cfg Config) nft.Chain {
	mark := nft.AddMark(PassMark)
	c := nft.Chain{
		Name:  "pass-forward",
		Hook:  &nft.Hook{Type: "filter", At: nft.Forward, Priority: PriorityPass},
		Rules: []nft.Rule{{nft.LinkLike(nft.InputLink, podLinkPrefix), mark}},
	}
	ranges := podRanges(cfg)
	for _, p := range ranges {
		toPod := nft.Within(nft.DestinationAddr, p)
		fromOutside := nft.Rule{toPod, nft.Translated()}
		for _, services := range cfg.ServiceCIDRs {
			fromOutside = append(fromOutside, nft.OriginallyOutside(services))
		}
		c.Rules = append(c.Rules,
			nft.Rule{toPod, nft.Established(), mark},
			append(fromOutside, mark),
			nft.Rule{toPod, nft.In("direct-nodes", nft.Fields(nft.SourceAddr)...), mark},
			nft.Rule{nft.Within(nft.SourceAddr, p), nft.Established(), mark},
		)
		for _, from := range ranges {
			c.Rules = append(c.Rules, nft.Rule{toPod, nft.Within(nft.SourceAddr, from), mark})
		}
	}
	return c
}

const dnsPort = 53

// markInput marks the pods' queries to the cluster's DNS, and the VXLAN packets of other nodes. Pods
// cannot reach other ports of the node unless the firewall allows it.
func markInput(cfg Config, tunnel bool) nft.Chain {
	mark := nft.AddMark(PassMark)
	c := nft.Chain{Name: "pass-input", Hook: &nft.Hook{Type: "filter", At: nft.Input, Priority: PriorityPass}}
	for _, a := range cfg.LocalAddresses {
		for _, proto := range []uint8{protoTCP, protoUDP} {
			c.Rules = append(c.Rules, nft.Rule{
				nft.LinkLike(nft.InputLink, podLinkPrefix), nft.Within(nft.DestinationAddr, host(a)),
				nft.Is(nft.L4Proto, nft.Proto(proto)), nft.Is(nft.DestinationPort, nft.Port(dnsPort)), mark,
			})
		}
	}
	if tunnel {
		c.Rules = append(c.Rules, nft.Rule{
			nft.Is(nft.L4Proto, nft.Proto(protoUDP)), nft.Is(nft.DestinationPort, nft.Port(cfg.VXLANPort)),
			nft.In("remote-nodes", nft.Fields(nft.SourceAddr)...), mark,
		})
	}
	return c
}
