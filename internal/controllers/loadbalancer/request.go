package loadbalancer

import (
	"net/netip"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/nodeapi/assignment"
	"github.com/wherry-project/wherry/internal/routecompiler/gateways"
	"github.com/wherry-project/wherry/internal/store"
)

// request is the addresses that a service asks for, as the user wrote them.
type request struct {
	field string // for messages
	texts []string
}

// maxRequested is one address of each family, and one more to report.
const maxRequested = 3

func requestOf(s *corev1.Service) request {
	field, texts := assignment.RequestedAddresses(s)
	if isGateway(s) { // the user has not written this Service
		field = "address"
	}
	return request{field, texts[:min(len(texts), maxRequested)]}
}

// namedByGateways returns the fixed addresses of all Gateways, including those that have no Service yet.
func namedByGateways(s *store.Snapshot) (named []netip.Addr) {
	for r := range s.Scan(gateways.Gateways, "", api.Key{}) {
		if obj, ok := s.Lookup(r.Key).(*api.Dynamic); ok {
			named = append(named, gateways.NamedAddresses(obj)...)
		}
	}
	return named
}

// has reports whether an address, in its canonical form, is requested.
func (r request) has(address string) bool {
	return slices.ContainsFunc(r.texts, func(text string) bool {
		ip, err := netip.ParseAddr(text)
		return err == nil && ip.String() == address
	})
}
