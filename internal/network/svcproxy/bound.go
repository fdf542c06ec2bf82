package svcproxy

import (
	"slices"
	"time"

	"github.com/wherry-project/wherry/internal/network/nft"
)

const (
	// maxElements limits how many elements one object adds to the table. Its ports, external
	// addresses and endpoints multiply: without a limit, an object of a few kilobytes could delay
	// the rules of all other objects.
	maxElements = 1 << 15
	// maxTotal limits the table's size, and so the node's memory and the single message to the
	// kernel that creates the table.
	maxTotal = 1 << 19
	// maxGuardedPorts limits the ports for which dropPublishedSource applies. Each port makes the node drop one of 64,000 first
	// datagrams, also those of other namespaces.
	maxGuardedPorts = 256
	// Each timeout of session affinity needs its own chains. Unless the timeout is the default, which services
	// share, a port counts as chainSize further elements.
	defaultAffinity, chainSize = 3 * time.Hour, 128
)

// size returns the maximum number of elements for a service.
func (s *Service) size() int {
	n := 0
	for i := range s.Ports {
		frontends := len(s.ClusterIPs) + len(s.ExternalIPs) + 2*len(s.BalancerIPs) + len(s.SecondaryBalancerIPs)
		if s.Ports[i].NodePort != 0 {
			frontends += 2 + len(s.SecondaryNodeIPs) // with 127.0.0.1
		}
		if s.ExternalLocal {
			frontends *= 2 // for connections from inside
		}
		n += frontends * (1 + len(s.Ports[i].Endpoints) + len(s.Ports[i].Terminating))
		if s.Affinity != 0 && s.Affinity != defaultAffinity {
			n += chainSize
		}
	}
	return min(n, maxElements)
}

// leaveOut returns the services to leave out so that the rest needs at most limit elements. Of equal services, the
// youngest is left out first.
func leaveOut(all Services, limit int) map[string]bool {
	if all.elements <= limit {
		return nil
	}
	var parts []nft.Part
	for _, s := range slices.SortedFunc(all.All(), older) {
		parts = append(parts, nft.Part{Name: s.Name, Size: s.size()})
	}
	return nft.Excess(parts, limit)
}

// publishedUDPPorts returns the number of UDP ports that a service or a pod requests at addresses other than cluster IPs.
func (s *Service) publishedUDPPorts() int {
	hasAddress := s.pod || len(s.ExternalIPs)+len(s.BalancerIPs)+len(s.SecondaryBalancerIPs) > 0
	n := 0
	for i := range s.Ports {
		if s.Ports[i].Protocol != UDP {
			continue
		}
		if hasAddress {
			n++
		}
		if s.Ports[i].NodePort != 0 {
			n++
		}
	}
	return n
}

// leaveUnguarded returns the services to leave out so that the rest has at most maxGuardedPorts published UDP ports.
func leaveUnguarded(all Services) map[string]bool {
	if all.udpPorts <= maxGuardedPorts {
		return nil
	}
	var parts []nft.Part
	for _, s := range slices.SortedFunc(all.All(), older) {
		if n := s.publishedUDPPorts(); n > 0 {
			parts = append(parts, nft.Part{Name: s.Name, Size: n})
		}
	}
	return nft.Excess(parts, maxGuardedPorts)
}
