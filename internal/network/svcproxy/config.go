// Package svcproxy implements services: it translates services and their endpoints into one
// nftables table for each address family, named wherry-services.
// A service consists only of elements in maps and never has a
// chain or rule of its own. Therefore ten thousand services load in about 0.2 s, and a change
// updates only the elements concerned.
package svcproxy

import (
	"net/netip"
	"time"
)

// Protocol is an IP protocol number.
type Protocol uint8

// The protocols of service ports.
const (
	TCP  Protocol = 6
	UDP  Protocol = 17
	SCTP Protocol = 132
)

func (p Protocol) String() string {
	switch p {
	case TCP:
		return "tcp"
	case UDP:
		return "udp"
	case SCTP:
		return "sctp"
	}
	return "unknown"
}

// Config is everything that the service rules depend on. Apply retains it: the caller must not
// modify its slices afterwards.
type Config struct {
	// Services are applied fastest if they are derived from the Services of the previous Config.
	Services Services
	// HostPorts are ports of this node that lead to its pods.
	HostPorts []HostPort
	// HealthChecks are served over HTTP, for external load balancers.
	HealthChecks []HealthCheck
	// ServiceCIDRs contain the cluster IPs. Only their address families are served.
	// Connections to an address in them that is not a
	// service port are rejected.
	ServiceCIDRs []netip.Prefix
	// PodCIDRs hold the addresses of all pods of the cluster.
	PodCIDRs []netip.Prefix
	// LocalPodCIDRs are this node's pod ranges. Endpoints within them, or at
	// NodeAddresses, are on this node.
	LocalPodCIDRs []netip.Prefix
	// NodeAddresses are the advertised addresses of this node, which serve node ports. Its own programs can also use 127.0.0.1.
	NodeAddresses []netip.Addr
	// SecondaryAddresses are the node's other addresses that services may use.
	SecondaryAddresses []netip.Addr
	// Peers are the addresses of the cluster's other nodes. Connections to them are translated by
	// the node that has the address, since only that node knows which of its ports are in use.
	Peers []netip.Addr
	// ControlPlane has the addresses and ports of the control plane members. No service or host
	// port can use them, even while a member is down.
	ControlPlane []netip.AddrPort
	// Untranslated addresses are never translated, even if a service requests them. They include
	// the address of the cluster DNS, which is on the node's loopback interface.
	Untranslated []netip.Addr
}

// Service is a service with its ports and endpoints.
type Service struct {
	Name string // NAMESPACE/NAME
	// Created is the creation time in Unix seconds: of two services or pods that request the same
	// address and port with the same rank, the older one wins.
	Created int64
	// ClusterIPs is empty for a headless service, which needs no rules.
	ClusterIPs []netip.Addr
	// BalancerIPs are the addresses that a load balancer has assigned; ExternalIPs are addresses that the user has named.
	BalancerIPs []netip.Addr
	ExternalIPs []netip.Addr
	// SecondaryNodeIPs and SecondaryBalancerIPs are the Config.SecondaryAddresses that serve the node ports and the load balancer.
	SecondaryNodeIPs     []netip.Addr
	SecondaryBalancerIPs []netip.Addr
	Ports                []Port
	// Omitted says what the caller has left out of the service, and why. Proxy.Problems repeats it.
	Omitted []string
	// pod marks the host ports of a pod, which are represented as a service.
	pod bool
	// Affinity is the timeout of the session affinity ClientIP; 0 disables it. Every new
	// connection restarts the timeout.
	Affinity time.Duration
	// InternalLocal and ExternalLocal are set for the traffic policy Local: only endpoints on
	// this node are used, and external traffic keeps its source address. ExternalLocal does not apply
	// to connections of this node and its pods.
	InternalLocal bool
	ExternalLocal bool
}

// Port is a port of a service.
type Port struct {
	Protocol Protocol
	Port     uint16
	NodePort uint16 // 0 means none
	// Pending is set until the load balancer has assigned the port. The port is not served at BalancerIPs before.
	Pending bool
	// Contested means that another namespace's load balancer wants the port. It is not served at ExternalIPs that the node has.
	Contested bool
	// Endpoints lists the ready endpoints on all nodes, of both address families.
	Endpoints []netip.AddrPort
	// Preferred is the subset of Endpoints that this node uses. It is ignored if it is empty or a traffic policy is
	// Local.
	Preferred []netip.AddrPort
	// Terminating endpoints still serve, and are used if no ready endpoint is eligible. Without any
	// endpoints, connections are rejected.
	Terminating []netip.AddrPort
	// hostIP is the only address of a host port; an invalid one means all addresses.
	hostIP netip.Addr
}

// HostPort is a port of the node that leads to a pod on it.
type HostPort struct {
	Name     string // NAMESPACE/POD
	Created  int64  // of the pod, in Unix seconds
	Protocol Protocol
	Address  netip.Addr // invalid means every address of the node
	Port     uint16
	Endpoint netip.AddrPort
}
