package svcproxy

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"
	"strings"
)

// PortInUse is a port of the node that leads to a program of the host or to a pod's host port.
type PortInUse struct {
	Protocol Protocol
	Port     uint16
}

// String returns the port as PORT/PROTOCOL, such as 80/TCP.
func (p PortInUse) String() string {
	return fmt.Sprintf("%d/%s", p.Port, strings.ToUpper(p.Protocol.String()))
}

// ephemeral is the first port of Linux' ephemeral range. Ephemeral ports change all the time, so they are
// reported only if a service has them: its source ranges could shut out the clients of a program such as WireGuard.
const ephemeral = 32768

// PortsInUse returns the ports of the node's addresses that no load balancer can use, sorted, as of the last
// Apply.
func (p *Proxy) PortsInUse() []PortInUse {
	p.mu.Lock()
	defer p.mu.Unlock()
	var out []PortInUse
	for _, s := range p.active() {
		out = append(out, s.portsInUse()...)
	}
	return sortedPorts(out)
}

func sortedPorts(list []PortInUse) []PortInUse {
	slices.SortFunc(list, func(a, b PortInUse) int {
		return cmp.Or(cmp.Compare(a.Port, b.Port), cmp.Compare(a.Protocol, b.Protocol))
	})
	return slices.Compact(list)
}

func (s *state) portsInUse() (out []PortInUse) {
	wanted := map[PortInUse]bool{}
	for service := range s.Services.All() {
		for _, p := range service.Ports {
			if p.Port >= ephemeral {
				wanted[PortInUse{p.Protocol, p.Port}] = true
			}
		}
	}
	for f := range s.host.listening {
		wildcard := !f.addr.IsValid()
		atNodeAddress := wildcard || slices.Contains(s.NodeAddresses, f.addr)
		matters := f.port < ephemeral || wanted[PortInUse{f.proto, f.port}]
		if matters && atNodeAddress {
			out = append(out, PortInUse{f.proto, f.port})
		}
	}
	for pod := range s.pods.All() {
		for _, port := range pod.Ports {
			serves := func(a netip.Addr) bool {
				owner, ok := s.owners[frontend{a, port.Protocol, port.Port}]
				if !ok {
					return false
				}
				if owner.pod {
					return true
				}
				// A younger load balancer can have the port if it was assigned while the pod had no address, as after a reboot.
				// The report makes the load balancer leave this node.
				wantsAddress := !port.hostIP.IsValid() || port.hostIP == a
				return wantsAddress && older(pod, s.find(owner)) < 0
			}
			if slices.ContainsFunc(s.NodeAddresses, serves) {
				out = append(out, PortInUse{port.Protocol, port.Port})
			}
		}
	}
	return out
}

// Address is an address of the machine.
type Address struct {
	IP netip.Addr
	// InUse has the sorted ports of the programs and host ports that name this address.
	InUse []PortInUse
}

// Equal reports whether the addresses and their ports are the same.
func (a Address) Equal(b Address) bool { return a.IP == b.IP && slices.Equal(a.InUse, b.InUse) }

// Addresses returns the machine's addresses, as of the last Apply or of Open.
func (p *Proxy) Addresses() (out []Address) {
	p.mu.Lock()
	defer p.mu.Unlock()
	ports := map[netip.Addr][]PortInUse{}
	for f := range p.host.listening {
		ports[f.addr] = append(ports[f.addr], PortInUse{f.proto, f.port})
	}
	for _, s := range p.active() {
		for _, h := range s.HostPorts {
			if s.owners[frontend{h.Address, h.Protocol, h.Port}].pod {
				ports[h.Address] = append(ports[h.Address], PortInUse{h.Protocol, h.Port})
			}
		}
	}
	for _, a := range p.host.own {
		out = append(out, Address{IP: a, InUse: sortedPorts(ports[a])})
	}
	return out
}
