package network

import (
	"context"
	"errors"
	"os"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/wherry-project/wherry/internal/netns"
	"github.com/wherry-project/wherry/internal/network/nft"
)

// A packet has to pass the filter chains of all programs, and a firewall such as ufw drops forwarded
// packets by default. Therefore the packets of the pod network get a mark, and a rule at the beginning
// of the firewall's chains accepts packets with the mark. Rules that an administrator puts before this
// rule still apply to pods.

// firewalls are the chains of known firewalls: iptables, and with it ufw and Docker; firewalld; ip6tables.
var firewalls = []nft.ForeignChain{
	{Family: nft.IPv4, Table: "filter", Chain: "FORWARD"},
	{Family: nft.IPv4, Table: "filter", Chain: "INPUT"},
	{Family: nft.Inet, Table: "firewalld", Chain: "filter_FORWARD"},
	{Family: nft.Inet, Table: "firewalld", Chain: "filter_INPUT"},
	{Family: nft.IPv6, Table: "filter", Chain: "FORWARD"},
	{Family: nft.IPv6, Table: "filter", Chain: "INPUT"},
}

const (
	// PassMark is the bit in the mark of packets that pass firewalls.
	PassMark = 0x2000
	// passComment identifies the rules in the chains of firewalls.
	passComment = "wherry: the pod network"
	// priorityPass is before the filter chains.
	priorityPass = nft.PriorityFilter - 1
)

// passFirewalls makes all firewalls accept packets with the mark, and reports whether it found a firewall.
func (n *Network) passFirewalls(ctx context.Context, used func(nft.Family) bool) (found bool, err error) {
	var problem string
	for _, at := range firewalls {
		if !used(at.Family) {
			continue
		}
		exists, err := n.rules.Insert(ctx, at, passComment, nft.Rule{nft.HasMark(PassMark), nft.Do(nft.Verdict{Action: nft.Accept})})
		if errors.Is(err, unix.EPERM) {
			problem = "firewalld owns its rules and may block pods: set NftablesTableOwner=no in firewalld.conf, " +
				"or add the pods' addresses to the zone trusted"
			continue
		} else if err != nil {
			return false, err
		}
		found = found || exists
	}
	if problem == "" && n.legacyFilter() {
		problem = "iptables-legacy has filter rules, which may block pods: use iptables-nft, or accept the pods' addresses in FORWARD"
	}
	if problem != "" && problem != n.problem && n.opts.Log != nil {
		n.opts.Log.Warn(problem)
	}
	n.problem = problem
	return found, nil
}

// legacyFilter reports whether there are rules of iptables-legacy that filter packets.
func (n *Network) legacyFilter() bool {
	var names []byte
	err := netns.Do(n.opts.NetNS, func() (err error) {
		names, err = os.ReadFile("/proc/thread-self/net/ip_tables_names")
		return err
	})
	return err == nil && slices.Contains(strings.Fields(string(names)), "filter") // usually, the file is missing
}

// leaveFirewalls deletes the rules that passFirewalls has inserted.
func (n *Network) leaveFirewalls(ctx context.Context) error {
	var errs []error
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
		Hook:  &nft.Hook{Type: "filter", At: nft.Forward, Priority: priorityPass},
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
	c := nft.Chain{Name: "pass-input", Hook: &nft.Hook{Type: "filter", At: nft.Input, Priority: priorityPass}}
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
