// Package network implements a node's part of the pod network: the pods' routed veth pairs, the
// routes and the VXLAN device to the other nodes, masquerading of external traffic, and the
// cluster addresses that the node itself holds.
//
// Invariants: every pod has its own namespace, one veth and one address of each family; the node routes every
// packet of a pod (there is no bridge). The kernel's state alone shows what belongs to this
// package: links named whp* and wherry-vxlan, routes and routing rules of protocol 119, the nftables tables ip and ip6
// wherry-network, and pins in the run directory. Nothing else is changed.
package network

import (
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"slices"

	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/netns"
	"github.com/wherry-project/wherry/internal/network/link"
	"github.com/wherry-project/wherry/internal/network/nft"
)

// Options are the settings of a Network that do not depend on the cluster.
type Options struct {
	// RunDir holds the pins of the pods' namespaces, one file per pod. It must be on tmpfs, for
	// example /run/wherry/netns.
	RunDir string
	// NetNS is the path of the node's network namespace. Empty means the caller's own, which
	// noded uses.
	NetNS string
	// SystemBus is the socket of the D-Bus on which firewalld answers, if the node has it.
	SystemBus string
	// Log receives faults; nil discards them.
	Log *slog.Logger
}

// Encapsulation selects when traffic to another node is encapsulated in VXLAN.
type Encapsulation uint8

// The encapsulations.
const (
	EncapAuto   Encapsulation = iota // routes within a shared segment, VXLAN otherwise
	EncapAlways                      // VXLAN to every node
	EncapNever                       // only routes; a node outside the segment is an error
)

// Config is everything that the node's network depends on.
type Config struct {
	// PodCIDRs are this node's own pod ranges, at most one of each address family.
	PodCIDRs []netip.Prefix
	// ClusterCIDRs contain the pods of all nodes; traffic between them is never masqueraded.
	ClusterCIDRs []netip.Prefix
	// ServiceCIDRs contain the cluster IPs. The node gets a route for each range, so that it can
	// connect to services even without a default route.
	ServiceCIDRs []netip.Prefix
	// Addresses are the node's advertised addresses, at most one per IP family. VXLAN prefers the
	// IPv4 address, and also carries the pod traffic of a family in which a node has no address.
	Addresses []netip.Addr
	// Peers are the other nodes.
	Peers []Peer
	// Members are the addresses of the control plane.
	Members []netip.AddrPort
	// Clients are the machines, besides the nodes, that may send packets to pods and cluster IPs.
	Clients []netip.Prefix
	// LocalAddresses are added to the node's lo, for the cluster DNS. Only port 53 can be reached there.
	LocalAddresses []netip.Addr
	// ReplicaLink has the node's address on the link for replicated volumes, and the link's UDP port. Both pass firewalld.
	ReplicaLink netip.AddrPort
	// Masquerade replaces the source address of pods by the node's in connections to destinations
	// outside the cluster.
	Masquerade bool
	// Encapsulation defaults to EncapAuto.
	Encapsulation Encapsulation
	// MTU is the MTU of the pods' links. 0 means the MTU of the node's link, minus 50 for VXLAN (70
	// over IPv6) unless Encapsulation is EncapNever.
	MTU int
	// VXLANPort defaults to 8472, VNI to 4096.
	VXLANPort uint16
	VNI       uint32
}

// Peer is another node.
type Peer struct {
	Name      string
	Addresses []netip.Addr
	PodCIDRs  []netip.Prefix
	// MACs are the result of Network.MACs on that node. A peer without MACs is recognised by its addresses alone.
	MACs []link.MAC
}

// PodConfig describes a pod to attach.
type PodConfig struct {
	// ID identifies the pod permanently (its UID). It must be a valid file name of at most 100
	// bytes.
	ID string
	// Namespace is the pod's namespace in the API. For two minutes, no other namespace gets an address that the pod has released.
	Namespace string
	// NetNS is the path of an existing namespace to use. If it is empty, Attach creates one,
	// pinned in the run directory, and Detach deletes it.
	NetNS string
	// Owner, unless it is zero, makes a namespace that Attach creates belong to a new user namespace with these IDs.
	Owner netns.IDs
	// Addresses are the pod's required addresses. In a family without one, the pod gets the next
	// free address of the node's range.
	Addresses []netip.Addr
	// Reserved has the addresses that count as free only if no other address is.
	Reserved []netip.Addr
	// Withheld has addresses that the pod must not get, even if they are in Addresses. An attached pod keeps its addresses.
	Withheld []netip.Addr
}

// Pod is an attached pod, as returned by Attach and List.
type Pod struct {
	ID    string
	NetNS string // path of the namespace; empty if the caller provided it and the process has restarted
	// Addresses are in the order of the node's ranges. The list is empty if List found an
	// incompletely attached pod: Attach completes it, Detach removes it.
	Addresses []netip.Addr
	// Link is the node's end of the veth pair.
	Link string
}

const (
	// defaultVXLANPort is the UDP port of VXLAN on nodes, for pod traffic between different networks.
	//
	//reference:port
	defaultVXLANPort = 8472
	defaultVNI       = 4096
	vxlanOverhead    = 50
	vxlanOverhead6   = 70
)

func (c Config) withDefaults() Config {
	if c.VXLANPort == 0 {
		c.VXLANPort = defaultVXLANPort
	}
	if c.VNI == 0 {
		c.VNI = defaultVNI
	}
	return c
}

// Validate returns an error if c is invalid.
func (c Config) Validate() error {
	if len(nft.IPv4.Prefixes(c.PodCIDRs)) > 1 || len(nft.IPv6.Prefixes(c.PodCIDRs)) > 1 {
		return apierr.BadRequest("podCIDRs: %v: a node has one pod range of each address family", c.PodCIDRs)
	}
	for _, p := range c.PodCIDRs {
		if err := validPrefix("podCIDRs", p); err != nil {
			return err
		}
		if most := p.Addr().BitLen() - 2; p.Bits() > most {
			return apierr.BadRequest("podCIDRs: %v: too small, use a /%d or larger", p, most)
		}
	}
	for _, p := range c.ClusterCIDRs {
		if err := validPrefix("clusterCIDRs", p); err != nil {
			return err
		}
	}
	for _, p := range c.ServiceCIDRs {
		if err := validPrefix("serviceCIDRs", p); err != nil {
			return err
		}
	}
	if len(c.Addresses) == 0 {
		return apierr.BadRequest("addresses: the node needs an address")
	}
	if err := errors.Join(validAddrs("addresses", c.Addresses), validAddrs("localAddresses", c.LocalAddresses)); err != nil {
		return err
	}
	return c.validatePeers()
}

func (c Config) validatePeers() error {
	seen := make(map[netip.Prefix]string, len(c.Peers))
	for _, p := range c.Peers {
		field := fmt.Sprintf("peers[%s]", p.Name)
		if err := validAddrs(field+".addresses", p.Addresses); err != nil {
			return err
		}
		for _, r := range p.PodCIDRs {
			if err := validPrefix(field+".podCIDRs", r); err != nil {
				return err
			}
			if other, ok := seen[r]; ok {
				return apierr.BadRequest("%s.podCIDRs: %v is also the range of node %q", field, r, other)
			}
			seen[r] = p.Name
		}
	}
	return nil
}

func validPrefix(field string, p netip.Prefix) error {
	if !p.IsValid() || p != p.Masked() {
		return apierr.BadRequest("%s: %v is not a network prefix", field, p)
	}
	return nil
}

func validAddrs(field string, list []netip.Addr) error {
	for _, a := range list {
		if !a.IsValid() || a.Is4In6() {
			return apierr.BadRequest("%s: %v is not an IPv4 or IPv6 address", field, a)
		}
	}
	return nil
}

// of returns c with only the ranges and local addresses of one family.
func (c Config) of(f nft.Family) Config {
	c.PodCIDRs = f.Prefixes(c.PodCIDRs)
	c.ClusterCIDRs = f.Prefixes(c.ClusterCIDRs)
	c.ServiceCIDRs = f.Prefixes(c.ServiceCIDRs)
	c.LocalAddresses = f.Addrs(c.LocalAddresses)
	c.Clients = f.Prefixes(c.Clients)
	c.Peers = slices.Clone(c.Peers)
	for i := range c.Peers {
		c.Peers[i].PodCIDRs = f.Prefixes(c.Peers[i].PodCIDRs)
	}
	return c
}

// sameFamily returns the first address in list that has the family of a, or the zero value.
func sameFamily(list []netip.Addr, a netip.Addr) netip.Addr {
	if i := slices.IndexFunc(list, nft.FamilyOf(a).Has); i >= 0 {
		return list[i]
	}
	return netip.Addr{}
}
