// Package reach has the table of what answers at which address from which place, and a client and a server that try it.
// Tests apply the table to bare network namespaces, to testbeds and to virtual machines.
package reach

import (
	"fmt"
	"net/netip"
	"slices"
)

// The ports of the servers: in each node's pod, of a program on each node, and the pod's host port.
const (
	PodPort     = 80
	ProgramPort = 81
	HostPort    = 82
)

// Node has the addresses of a node and of its pod. Nodes count from 1, and the pod of node 1 answers "pod1".
type Node struct{ Addresses, Pod []netip.Addr }

// Service is a Service of the type LoadBalancer.
type Service struct {
	ClusterIPs, Pool []netip.Addr
	Port, NodePort   int
	Local            bool  // its externalTrafficPolicy
	On               []int // the nodes with an endpoint
	Servers          []string
}

// Place is where connections start.
type Place struct {
	Node int  // 0 for another machine
	Host bool // in the node's own network namespace
	// Expect checks, with TCP and UDP, that one of the servers answers at each address. Without servers, nothing may answer.
	Expect func(addresses []netip.Addr, port int, servers ...string)
}

// OnlyIf returns the servers, or nil.
func OnlyIf(reachable bool, servers ...string) []string {
	if reachable {
		return servers
	}
	return nil
}

// Loopback returns the loopback addresses with node ports and host ports.
func Loopback() []netip.Addr { return []netip.Addr{netip.MustParseAddr("127.0.0.1")} }

// ServedAt reports whether a node passes on the connections from a place.
func (s Service) ServedAt(node int, p Place) bool {
	return !s.Local || p.Node == node || slices.Contains(s.On, node)
}

// Service tries every address of a Service.
func (p Place) Service(nodes []Node, s Service) {
	p.Expect(s.ClusterIPs, s.Port, OnlyIf(p.Node > 0, s.Servers...)...)
	for range 4 { // the holder spreads connections over the nodes
		p.Expect(s.Pool, s.Port, s.Servers...)
	}
	for i, n := range nodes {
		p.Expect(n.Addresses, s.NodePort, OnlyIf(s.ServedAt(i+1, p), s.Servers...)...)
	}
	p.Expect(Loopback(), s.NodePort, OnlyIf(p.Host, s.Servers...)...)
}

// Pods tries the pods' own addresses and their host ports.
func (p Place) Pods(nodes []Node) {
	for i, n := range nodes {
		name := fmt.Sprint("pod", i+1)
		p.Expect(n.Pod, PodPort, OnlyIf(p.Node > 0, name)...)
		p.Expect(n.Addresses, HostPort, name)
	}
	p.Expect(Loopback(), HostPort, OnlyIf(p.Host, fmt.Sprint("pod", p.Node))...)
}

// Unserved tries the ports of the nodes at addresses that belong to a Service.
func (p Place) Unserved(addresses []netip.Addr, more ...int) {
	for _, port := range append(more, ProgramPort, HostPort) {
		p.Expect(addresses, port)
	}
}
