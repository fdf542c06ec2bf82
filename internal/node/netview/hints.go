package netview

import (
	"net/netip"
	"slices"

	discoveryv1 "k8s.io/api/discovery/v1"
)

// hints collects the ready endpoints that are meant for a node or its zone. As in kube-proxy, a kind of
// hint is used only if every endpoint has a hint of that kind.
type hints struct {
	node, zone       string
	forNode, forZone []netip.AddrPort
	noNode, noZone   bool // an endpoint lacks this kind
}

func (h *hints) add(endpoint netip.AddrPort, has *discoveryv1.EndpointHints) {
	if has == nil {
		has = &discoveryv1.EndpointHints{}
	}
	h.noNode = h.noNode || len(has.ForNodes) == 0
	h.noZone = h.noZone || len(has.ForZones) == 0
	if slices.Contains(has.ForNodes, discoveryv1.ForNode{Name: h.node}) {
		h.forNode = append(h.forNode, endpoint)
	}
	if slices.Contains(has.ForZones, discoveryv1.ForZone{Name: h.zone}) {
		h.forZone = append(h.forZone, endpoint)
	}
}

func (h *hints) preferred() []netip.AddrPort {
	switch {
	case !h.noNode && len(h.forNode) > 0:
		return h.forNode
	case !h.noZone:
		return h.forZone
	}
	return nil
}
