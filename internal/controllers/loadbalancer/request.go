package loadbalancer

import (
	"net/netip"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
)

// request is the addresses that a service asks for, as the user wrote them.
type request struct {
	field string // for messages
	texts []string
}

// maxRequested is one address of each family, and one more to report.
const maxRequested = 3

// requestOf reads MetalLB's annotations, which charts use and which can name an address of each family, or else spec.loadBalancerIP.
func requestOf(s *corev1.Service) request {
	r := writtenRequest(s)
	if isGateway(s) { // the user has not written this Service
		r.field = "address"
	}
	return r
}

func writtenRequest(s *corev1.Service) request {
	for _, key := range []string{"metallb.io/loadBalancerIPs", "metallb.universe.tf/loadBalancerIPs"} {
		if texts := strings.Fields(strings.ReplaceAll(s.Annotations[key], ",", " ")); len(texts) > 0 {
			return request{"annotation " + key, texts[:min(len(texts), maxRequested)]}
		}
	}
	if s.Spec.LoadBalancerIP == "" {
		return request{}
	}
	return request{"spec.loadBalancerIP", []string{s.Spec.LoadBalancerIP}}
}

// has reports whether an address, in its canonical form, is requested.
func (r request) has(address string) bool {
	return slices.ContainsFunc(r.texts, func(text string) bool {
		ip, err := netip.ParseAddr(text)
		return err == nil && ip.String() == address
	})
}
