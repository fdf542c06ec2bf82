package loadbalancer

import (
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	gatewayv1 "sigs.k8s.io/gateway-api/apis/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/routecompiler/gateways"
	"github.com/wherry-project/wherry/internal/routing"
)

const (
	// settle is the age at which a Service gets a new automatic address. Until then, the Services and Gateways that are applied
	// along with it can name their addresses. Timestamps are rounded down to seconds, so the wait may be a second shorter.
	settle = 3 * time.Second
	// quarantine is the time for which no other Gateway gets a released automatic address.
	quarantine = 10 * time.Minute
)

// reserved returns why a service does not get an address that it names; empty if it does.
func (p *pool) reserved(s *corev1.Service, ip netip.Addr) string {
	key := reservationKey(ip)
	switch r, exists := p.reservations[key]; {
	case !exists && isGateway(s) && len(p.reservations) >= maxReservations:
		return "cannot be reserved: " + recordFull()
	case r.Contested && r.Owner != gateways.Of(s) && !isHomeZone(s):
		return fmt.Sprintf("is reserved for Gateway %s: use another address or, if no router forwards to it, run: %s",
			r.Owner, releaseCommand(key))
	}
	return ""
}

func recordFull() string {
	return fmt.Sprintf("the record has %d addresses; release those of deleted Gateways with: %s",
		maxReservations, releaseCommand("ADDRESS"))
}

// reserve records that a service has an address.
func (p *pool) reserve(s *corev1.Service, ip netip.Addr) {
	key := reservationKey(ip)
	old, exists := p.reservations[key]
	named := requestOf(s).has(ip.String())
	fitsRecord := exists || len(p.reservations) < maxReservations
	switch owner := gateways.Of(s); {
	case owner != "":
		wasFixed := exists && !old.Automatic
		p.reservations[key] = reservation{Owner: owner, Automatic: !named && !wasFixed}
	case isIngressd(s) && named && fitsRecord:
		p.reservations[key] = reservation{Owner: routing.Name}
	case old.Automatic && !isHomeZone(s):
		delete(p.reservations, key)
	}
}

// contest records that a service is waiting for an address, if that is a Gateway's fixed address.
func (p *pool) contest(s *corev1.Service, ip netip.Addr) {
	key := reservationKey(ip)
	r, ok := p.reservations[key]
	fixedForAnother := ok && !r.Automatic && r.Owner != gateways.Of(s)
	if fixedForAnother && slices.ContainsFunc(p.users[ip], isGateway) {
		r.Contested = true
		p.reservations[key] = r
	}
}

// isReservedFor reports whether an address is reserved for the Gateway of a service. The service must be a Gateway's.
func (p *pool) isReservedFor(s *corev1.Service, ip netip.Addr) bool {
	return p.reservations[reservationKey(ip)].Owner == gateways.Of(s)
}

// regain gives a Gateway the automatic addresses that a Gateway of the same name has had.
func (p *pool) regain(s *corev1.Service, r *result) {
	if !isGateway(s) {
		return
	}
	for _, ip := range p.automatic {
		f := api.FamilyOf(ip)
		if !p.isReservedFor(s, ip) || !p.unused(ip) {
			continue
		}
		if needs(s, r, f) && acceptsAny(s, f) {
			p.give(s, r, ip)
		}
	}
}

// unused reports whether an address is neither assigned nor named by a Gateway.
func (p *pool) unused(ip netip.Addr) bool { return p.owners[ip] == "" && !p.named[ip] }

// lastResort returns the automatic address of a family that was released first. Without an address, it returns the time until
// a quarantine ends, or 0.
func (p *pool) lastResort(s *corev1.Service, f corev1.IPFamily) (netip.Addr, time.Duration) {
	for _, ip := range p.automatic {
		if api.FamilyOf(ip) != f || !p.unused(ip) {
			continue
		}
		left := quarantine - p.now.Sub(p.releasedAt(ip))
		if isGateway(s) && left > 0 {
			return netip.Addr{}, left
		}
		return ip, 0
	}
	return netip.Addr{}, 0
}

func (p *pool) releasedAt(ip netip.Addr) time.Time {
	if at := p.reservations[reservationKey(ip)].Released; !at.IsZero() && at.Before(p.now) {
		return at
	}
	return p.now
}

// expire dates the automatic addresses that their Gateways no longer have, and drops the reservations that are not needed.
func (p *pool) expire() {
	current := map[string]bool{}
	for _, ip := range p.automatic {
		key := reservationKey(ip)
		r := p.reservations[key]
		if r.Automatic && !slices.ContainsFunc(p.users[ip], isGateway) {
			r.Released = p.releasedAt(ip)
			p.reservations[key] = r
		}
		current[key] = len(p.reservations) < maxReservations/2 || p.now.Sub(r.Released) < quarantine
	}
	maps.DeleteFunc(p.reservations, func(key string, r reservation) bool {
		return r.Automatic && !r.Released.IsZero() && !current[key]
	})
}

// planNodes is plan with the rule for Gateways: the nodes' addresses go to one Gateway, and its ports stay reserved for it.
func planNodes(services []*corev1.Service, nodes []node, serves func(*corev1.Service, string) bool, all reservations) map[api.Key]result {
	candidates := slices.SortedFunc(slices.Values(services), older)
	candidates = slices.DeleteFunc(candidates, func(s *corev1.Service) bool { return !managed(s) || !isGateway(s) })
	r := all[nodesKey]
	if r.Owner == "" {
		i := slices.IndexFunc(candidates, func(s *corev1.Service) bool { return len(held(s)) > 0 })
		if i < 0 {
			results := plan(services, nodes, serves, r)
			i = slices.IndexFunc(candidates, func(s *corev1.Service) bool { return len(results[keyOf(s)].addresses) > 0 })
			if i < 0 {
				return results
			}
		}
		r.Owner = gateways.Of(candidates[i])
	}
	results := plan(services, nodes, serves, r)
	for _, s := range candidates {
		for _, p := range results[keyOf(s)].held {
			if !slices.Contains(r.Ports, p.Number) {
				r.Ports = append(r.Ports, p.Number)
			}
		}
	}
	r.Ports = r.Ports[:min(len(r.Ports), maxReservedPorts)]
	all[nodesKey] = r
	return results
}

// refusal returns why the reservation of the nodes' addresses keeps them from a service; empty if it does not.
func (r reservation) refusal(s *corev1.Service) string {
	if r.Owner == "" || r.Owner == gateways.Of(s) {
		return ""
	}
	remedy := "set load-balancer-addresses in the cluster's settings to give each its own address"
	if isIngressd(s) {
		remedy += ", or set ingress-gateway to " + r.Owner
	}
	remedy += ". If that Gateway is gone and no router forwards to it, run: " + releaseCommand(nodesKey)
	if isGateway(s) {
		return fmt.Sprintf("the nodes' addresses are reserved for Gateway %s: %s", r.Owner, remedy)
	}
	for _, p := range s.Spec.Ports {
		if p.Protocol == corev1.ProtocolTCP && slices.Contains(r.Ports, p.Port) {
			return fmt.Sprintf("port %s is reserved for Gateway %s: %s", portName(p.Protocol, p.Port), r.Owner, remedy)
		}
	}
	return ""
}

// withhold takes from a result the addresses that a service does not have yet.
func withhold(s *corev1.Service, r result, why error) result {
	planned := len(r.addresses)
	r.addresses = slices.DeleteFunc(r.addresses, func(a string) bool {
		return !slices.ContainsFunc(s.Status.LoadBalancer.Ingress, func(in corev1.LoadBalancerIngress) bool { return in.IP == a })
	})
	if len(r.addresses) < planned {
		r.held = held(s)
		r.withheld = why.Error()
	}
	return r
}

// setAddressCondition records in the status of a Gateway's Service whether it has its addresses, and reports whether the
// status has changed. A Service that only waits to settle has no condition, since nothing is wrong with it.
func setAddressCondition(s *corev1.Service, status *corev1.ServiceStatus, r result) bool {
	onlySettling := len(r.addresses) == 0 && len(r.problems) == 0 && r.withheld == ""
	if !isGateway(s) || onlySettling {
		return meta.RemoveStatusCondition(&status.Conditions, gateways.AddressCondition)
	}
	c := metav1.Condition{
		Type:    gateways.AddressCondition,
		Status:  metav1.ConditionFalse,
		Reason:  string(gatewayv1.GatewayReasonAddressNotAssigned),
		Message: strings.Join(r.problems, "; "),
	}
	switch {
	case r.withheld != "":
		c.Message = r.withheld
	case len(r.addresses) < len(requestOf(s).texts):
		c.Reason = string(gatewayv1.GatewayReasonAddressNotUsable)
	case len(r.addresses) > 0:
		c.Status = metav1.ConditionTrue
		c.Reason = "Assigned"
		c.Message = ""
	}
	c.Message = fmt.Sprintf("%.1000s", c.Message)
	return meta.SetStatusCondition(&status.Conditions, c)
}
