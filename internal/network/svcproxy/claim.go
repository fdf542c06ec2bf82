package svcproxy

import (
	"cmp"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	"github.com/wherry-project/wherry/internal/network/nft"
)

// Several services and pods may request the same address and port. The winner depends only on the
// objects and the node, never on the order in which they arrive, so that all nodes agree and a
// restart changes nothing:
//
//  1. A cluster IP belongs to its service, with every port.
//  2. No other object gets an address of the service range or of a pod, or one
//     that other machines cannot connect to (unusable).
//  3. On an address of the node, a program of the host keeps the ports on which
//     it listens, and a control plane member keeps its own (input.taken).
//  4. What the cluster has assigned wins over what a user has named, and a host
//     port over an external IP that is the node's address (rank).
//  5. Of the remaining objects, the oldest wins (older).

// rank orders the requests for a frontend. The lowest rank wins.
type rank uint8

const (
	rankCluster rank = iota
	rankBalancer
	rankNodePort
	rankNamed // an external IP, a host port, or a port at a secondary address
	// rankUnused is for an external IP that is the node's address. Any tenant may name that, also in a service that is older than all pods.
	rankUnused
)

// input holds everything that the rules of one address family depend on: the Config and the state of the host.
type input struct {
	Config
	family nft.Family
	pods   Services // the pods with host ports
	host   host
	left   map[string]bool // services that exceed the table's limit
	// unguarded has the services and pods that exceed maxGuardedPorts. Each kind has that limit for itself.
	unguarded map[id]bool
}

func newInput(f nft.Family, cfg Config, h host) *input {
	cfg.ServiceCIDRs = f.Prefixes(cfg.ServiceCIDRs)
	cfg.LocalPodCIDRs = f.Prefixes(cfg.LocalPodCIDRs)
	cfg.NodeAddresses = f.Addrs(cfg.NodeAddresses)
	h.addresses = f.Prefixes(h.addresses)
	in := &input{Config: cfg, family: f, pods: podsOf(cfg.HostPorts), host: h, left: leaveOut(cfg.Services, maxTotal)}
	in.unguarded = map[id]bool{}
	for _, all := range []Services{in.Services, in.pods} {
		for name := range leaveUnguarded(all) {
			in.unguarded[all.Get(name).id()] = true
		}
	}
	return in
}

func within(list []netip.Prefix, a netip.Addr) bool {
	return slices.ContainsFunc(list, func(p netip.Prefix) bool { return p.Contains(a) })
}

// podsOf groups host ports by pod.
func podsOf(list []HostPort) (out Services) {
	for _, h := range list {
		p := Service{Name: h.Name, Created: h.Created, pod: true}
		if before := out.Get(h.Name); before != nil {
			p = *before
		}
		p.Ports = append(p.Ports, Port{Protocol: h.Protocol, Port: h.Port, hostIP: h.Address, Endpoints: []netip.AddrPort{h.Endpoint}})
		out = out.With(p)
	}
	return out
}

// unusable returns why a cannot be an external address or serve node ports or host ports; empty
// if it can.
func (s *input) unusable(a netip.Addr) string {
	switch {
	case within(s.ServiceCIDRs, a):
		return "it is in the service range, whose addresses belong to their services"
	case within(s.PodCIDRs, a):
		return "it is in the pod range, whose addresses belong to pods"
	case a.IsUnspecified(), a.IsLoopback(), a.IsLinkLocalUnicast(), a.IsMulticast(), s.host.broadcast(a):
		return "it cannot be the address of a single machine"
	}
	return ""
}

// elsewhere reports whether another machine of the cluster has the address. That machine handles
// the connections to it.
func (s *input) elsewhere(a netip.Addr) bool {
	if s.host.local(a) {
		return false
	}
	return slices.Contains(s.Peers, a) || slices.ContainsFunc(s.ControlPlane, func(ap netip.AddrPort) bool { return ap.Addr() == a })
}

// taken reports whether a program of the host uses the frontend.
func (s *input) taken(f frontend) bool {
	if !s.host.local(f.addr) {
		return false
	}
	return s.host.listens(f) || s.reservedForMember(f)
}

// reservedForMember reports whether a frontend at one of the host's addresses is the port of a member on this host. The
// port counts even while the member does not listen, so that no service can take over the API's connections.
func (s *input) reservedForMember(f frontend) bool {
	if f.proto != TCP {
		return false
	}
	return slices.ContainsFunc(s.ControlPlane, func(member netip.AddrPort) bool {
		if member.Port() != f.port {
			return false
		}
		atOtherAddress := f.addr.IsLoopback() || slices.Contains(s.SecondaryAddresses, f.addr)
		return member.Addr() == f.addr || atOtherAddress && s.host.local(member.Addr())
	})
}

// checksHealth reports whether the node answers health checks at the frontend.
func (s *input) checksHealth(f frontend) bool {
	return f.proto == TCP && s.host.local(f.addr) && slices.ContainsFunc(s.HealthChecks, func(c HealthCheck) bool {
		return c.Port == f.port
	})
}

// older orders objects that request the same frontend. The first object gets the frontend.
func older(a, b *Service) int {
	return cmp.Or(cmp.Compare(a.Created, b.Created), strings.Compare(a.Name, b.Name), compareBool(a.pod, b.pod))
}

func compareBool(a, b bool) int {
	switch {
	case a == b:
		return 0
	case b:
		return -1
	}
	return 1
}

// id identifies a service or a pod.
type id struct {
	pod  bool
	name string
}

func (o *Service) id() id { return id{o.pod, o.Name} }

func (i id) String() string {
	if i.pod {
		return "pod " + i.name
	}
	return "service " + i.name
}

// find returns an object of the input, or nil.
func (s *input) find(i id) *Service {
	if i.pod {
		return s.pods.Get(i.name)
	}
	return s.Services.Get(i.name)
}

// objects returns all services and pods of the input.
func (s *input) objects() []*Service {
	return slices.AppendSeq(slices.Collect(s.Services.All()), s.pods.All())
}

func (f frontend) String() string {
	return fmt.Sprintf("%s/%v", net.JoinHostPort(f.addr.String(), strconv.Itoa(int(f.port))), f.proto)
}
