// Package netpolicy enforces network policies: it decides which connections the node's pods may open and
// accept. Connections between a pod and its own node are always allowed, as in Kubernetes. It also enforces
// the source ranges of load balancers.
package netpolicy

import (
	"net/netip"
	"slices"

	"github.com/wherry-project/wherry/internal/network/nft"
)

// Config is everything that the rules depend on.
type Config struct {
	// Pods are the node's pods that policies select. All other pods are unrestricted.
	Pods []Pod
	// Policies have unique names.
	Policies []Policy
	// Balancers are the Services whose load balancers accept only some clients.
	Balancers []Balancer
	// Attached has the addresses of a pod that has just been connected to the network. Connections that it got before
	// these rules were in force are ended, unless the rules allow them.
	Attached []netip.Addr
}

// Balancer is a Service of type LoadBalancer that only clients in Sources can use. Its cluster IPs are
// not restricted.
type Balancer struct {
	Name      string // unique
	Addresses []netip.Addr
	// Ports have a single number each.
	Ports   []Port
	Sources []netip.Prefix
	// Former has the frontends that the Service has given up, and that the service rules may still have.
	Former []Frontend
}

// Frontend is an address and a port of a load balancer.
type Frontend struct {
	Address  netip.Addr
	Protocol uint8
	Port     uint16
}

// Frontends returns all that the source ranges apply to: each port at each address, and the former frontends.
func (b Balancer) Frontends() []Frontend {
	list := slices.Clone(b.Former)
	for _, a := range b.Addresses {
		for _, p := range b.Ports {
			list = append(list, Frontend{a, p.Protocol, p.First})
		}
	}
	return list
}

// Pod is an address of a pod and the names of the policies that apply to it.
type Pod struct {
	Address netip.Addr
	// To names the policies for ingress, From the policies for egress. Each is nil if no policy restricts
	// that direction.
	To, From []string
}

// Policy allows connections to (To) and from (From) the pods that it selects.
type Policy struct {
	Name     string
	To, From []Rule
}

func (p Policy) rules(d direction) []Rule {
	if d == from {
		return p.From
	}
	return p.To
}

// Rule allows connections between selected pods and Peers at Ports.
type Rule struct {
	// AnyPeer allows every peer, and AnyPort every port. Otherwise, only connections with one of the Peers
	// or Blocks and to one of the Ports are allowed.
	AnyPeer, AnyPort bool
	Peers            []netip.Addr
	Blocks           []Block
	Ports            []Port
}

// Block is an address range with exceptions, like an ipBlock.
type Block = nft.Block

// Port is a range of ports of a protocol.
type Port struct {
	// Protocol is the IP protocol number.
	Protocol uint8
	// First and Last are the ends of the range. Both are 0 if all ports are allowed.
	First, Last uint16
	// Named, if not nil, replaces the range for a named port. It lists the address and port number of each
	// selected pod that has a port of that name.
	Named []netip.AddrPort
}
