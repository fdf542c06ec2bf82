package gateways

import (
	"cmp"
	"maps"
	"net/netip"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	gatewayv1 "sigs.k8s.io/gateway-api/apis/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/support"
	"github.com/wherry-project/wherry/internal/routecompiler/gateways/routes"
	"github.com/wherry-project/wherry/internal/routing"
)

// Resolved is a Gateway of one of Wherry's classes, with its listeners and the state of its Service.
type Resolved struct {
	Gateway
	Object *api.Dynamic // nil if Class is set
	Source routing.Source
	// NeedsService means that the Gateway is valid, or keeps the Service from when it was valid.
	NeedsService bool
	// Sockets is sorted by port. It is empty if the Gateway is invalid.
	Sockets []*Socket
	// Declared has the listeners of the Gateway's own namespace by port, also the conflicted and the refused. The most specific is first.
	Declared map[int32][]*Listener
	// Assigned has the addresses that the Service has got. Reachable also has its cluster IPs and the fixed addresses.
	Assigned, Reachable []netip.Addr
	// BackendKeyPair is the Secret with the client certificate for backends, or the zero Key.
	BackendKeyPair api.Key

	own        *parent
	sets       []*parent    // the allowed ListenerSets
	refusal    routes.Fault // why the Gateway is not accepted
	unusable   routes.Fault // why its addresses cannot be asked for
	pending    routes.Fault // what its Service lacks
	denied     bool         // whether pending is the load balancer's answer
	unresolved routes.Fault
}

// Socket is a port of a Gateway.
type Socket struct {
	Number uint16
	// Namespace is that of the Gateway or, if it lacks the port, of the oldest ListenerSet that has it.
	Namespace string
	// PodPort is 0 while the Service lacks the port.
	PodPort uint16
	// Listeners has those that take names, the most specific first.
	Listeners  []*Listener
	Validation *routing.ClientValidation
}

func (g *Resolved) invalid() routes.Fault { return cmp.Or(g.refusal, g.unusable) }

// DemandsCertificates reports whether the Gateway's spec admits only clients with a certificate to HTTPS on a port. The answer
// depends on no ListenerSet, because the loss of a ListenerSet must not lift the demand.
func (g *Resolved) DemandsCertificates(port int32) bool {
	v := g.frontendValidation(port)
	if v == nil || v.Mode == gatewayv1.AllowInsecureFallback {
		return false
	}
	namesPort := v != g.Spec.TLS.Frontend.Default.Validation
	return namesPort || !g.hasHTTPSOnlyElsewhere(port)
}

// hasHTTPSOnlyElsewhere reports whether the spec has HTTPS on another port, and rules out a listener on this port.
func (g *Resolved) hasHTTPSOnlyElsewhere(port int32) bool {
	onPort := func(l gatewayv1.Listener) bool { return l.Port == port }
	isHTTPS := func(l gatewayv1.Listener) bool { return l.Protocol == gatewayv1.HTTPSProtocolType }
	mayHavePort := slices.ContainsFunc(g.Spec.Listeners, onPort) || g.namespacesOfSets().from != gatewayv1.NamespacesFromNone
	return !mayHavePort && slices.ContainsFunc(g.Spec.Listeners, isHTTPS)
}

func (m *Model) readGateways() {
	own, foreign := m.classParameters()
	for _, obj := range oldestFirst(m.objects, Gateways) {
		d := specOf(&m.cache.gatewaySpecs, obj)
		key := api.Key{Resource: Gateways, Namespace: obj.Namespace, Name: obj.Name}
		m.parents[key] = nil
		if !m.classes.isOwn[string(d.spec.GatewayClassName)] {
			continue
		}
		g := &Resolved{Object: obj, Source: sourceOf(kindGateway, obj), Declared: map[int32][]*Listener{}}
		g.Gateway.Gateway = &gatewayv1.Gateway{TypeMeta: obj.TypeMeta, ObjectMeta: obj.ObjectMeta, Spec: d.spec}
		g.own = &parent{kind: kindGateway, object: obj, gateway: g}
		m.Gateways = append(m.Gateways, g)
		if !m.env.Enabled {
			g.refusal = disabled
			continue
		}
		m.parents[key] = g.own
		g.refusal = cmp.Or(notUnderstood(gatewayv1.GatewayReasonInvalid, d.err), g.readAddresses(), g.readSourceRanges())
		g.refusal = cmp.Or(g.refusal, m.checkParameters(g, append([]parameters{own[string(d.spec.GatewayClassName)]}, foreign...)))
		m.problems.report(obj, g.invalid(), true)
		m.readBackendKeyPair(g)
		m.addListeners(g.own, d.spec.Listeners)
	}
}

// notUnderstood turns an error of routes.Decode into a fault.
func notUnderstood[R ~string](reason R, err error) routes.Fault {
	if err == nil {
		return routes.Fault{}
	}
	return routes.Faultf(reason, "spec: %.200q is not understood and might protect the applications, so nothing is served; "+
		"replace the field, remove it if it protects nothing, or upgrade Wherry", err.Error())
}

// annotation returns the first of some annotations in spec.infrastructure or, failing that, on the Gateway.
func (g *Resolved) annotation(keys ...string) (key, value string) {
	for _, key := range keys {
		if infra := g.Spec.Infrastructure; infra != nil {
			if value, ok := infra.Annotations[gatewayv1.AnnotationKey(key)]; ok {
				return key, string(value)
			}
		}
	}
	for _, key := range keys {
		if value, ok := g.Annotations[key]; ok {
			return key, value
		}
	}
	return "", ""
}

func (g *Resolved) readAddresses() routes.Fault {
	field := "spec.addresses"
	var list []string
	for _, a := range g.Spec.Addresses {
		if kind := or(a.Type, string(gatewayv1.IPAddressType)); kind != string(gatewayv1.IPAddressType) {
			return routes.Faultf(gatewayv1.GatewayReasonUnsupportedAddress, "spec.addresses: the type %.80q is not supported, so "+
				"nothing is served; use the type IPAddress", kind)
		}
		if a.Value != "" {
			list = append(list, a.Value)
		}
	}
	if key, value := g.annotation(support.AddressAnnotations...); key != "" && len(list) == 0 {
		field = "annotation " + key
		list = support.SplitAddresses(value)
		if len(list) == 0 { // as from a template's unset variable; it must not mean any address
			list = []string{value}
		}
	}
	for _, text := range list {
		a, err := netip.ParseAddr(strings.TrimSpace(text))
		a = a.Unmap()
		switch {
		case err != nil || a.Zone() != "" || a.IsUnspecified():
			return routes.Faultf(gatewayv1.GatewayReasonUnsupportedAddress, "%s: %.80q is not an IP address, so nothing is served; "+
				"correct it", field, text)
		case slices.Contains(g.Addresses, a):
		case slices.ContainsFunc(g.Addresses, func(other netip.Addr) bool { return other.Is4() == a.Is4() }):
			g.unusable = routes.Faultf(gatewayv1.GatewayReasonAddressNotUsable, "%s: %s is the second address of its family, so "+
				"nothing is served; keep one IPv4 and one IPv6 address", field, a)
		default:
			g.Addresses = append(g.Addresses, a)
		}
	}
	return routes.Fault{}
}

// NamedAddresses returns the fixed addresses of a Gateway, also if it is invalid or of another controller's class.
func NamedAddresses(obj *api.Dynamic) []netip.Addr {
	g := &Resolved{Gateway: Gateway{Gateway: &gatewayv1.Gateway{ObjectMeta: obj.ObjectMeta}}}
	// Resolve reports the faults. The addresses that can be read count all the same.
	_ = routes.Decode(obj.Content["spec"], &g.Spec)
	g.readAddresses()
	return g.Addresses
}

func (g *Resolved) readSourceRanges() routes.Fault {
	key, value := g.annotation(corev1.AnnotationLoadBalancerSourceRangesKey)
	if key == "" {
		return routes.Fault{}
	}
	for text := range strings.SplitSeq(value, ",") {
		text = strings.TrimSpace(text)
		p, err := netip.ParsePrefix(text)
		if err != nil || p.Addr().Is4In6() { // a Service refuses an IPv4-mapped range
			return routes.Faultf(gatewayv1.GatewayReasonInvalid, "annotation %s: %.80q is not a network, so nothing is served; "+
				"list networks such as 192.168.1.0/24, separated by commas", key, text)
		}
		g.SourceRanges = append(g.SourceRanges, p.Masked())
	}
	return routes.Fault{}
}

func (m *Model) readBackendKeyPair(g *Resolved) {
	if t := g.Spec.TLS; t != nil && t.Backend != nil && t.Backend.ClientCertificateRef != nil {
		g.BackendKeyPair, g.unresolved = m.references.keyPair(g.own, *t.Backend.ClientCertificateRef,
			string(gatewayv1.GatewayReasonInvalidClientCertificateRef), "spec.tls.backend", "backends get no client certificate")
		m.problems.report(g.Object, g.unresolved, true)
	}
}

// readServices completes the Gateways, whose listeners are all known, by their Services.
func (m *Model) readServices() {
	users := map[uint16]int{} // by pod port
	for _, g := range m.AllGateways() {
		if len(g.Sockets) == 0 {
			g.refusal = cmp.Or(g.refusal, routes.Faultf(gatewayv1.GatewayReasonListenersNotValid, "no listener is valid"))
		}
		key := api.Key{Resource: "services", Namespace: routing.Namespace, Name: ServiceName(g.Gateway.Gateway)}
		svc, exists := m.objects.Lookup(key).(*corev1.Service)
		if !exists {
			svc = &corev1.Service{}
		}
		podPorts := map[uint16]uint16{}
		for _, p := range svc.Spec.Ports {
			if n := p.TargetPort.IntVal; n >= routing.FirstPodPort && n <= routing.LastPodPort {
				podPorts[uint16(p.Port)] = uint16(n)
				users[uint16(n)]++
			}
		}
		g.readAssigned(svc)
		if g.invalid().Exists() {
			g.retainService(svc, slices.Sorted(maps.Keys(podPorts)))
			continue
		}
		g.NeedsService = true
		if g.denied {
			m.problems.report(g.stored(), g.pending, true)
		}
		slices.SortFunc(g.Sockets, func(a, b *Socket) int { return cmp.Compare(a.Number, b.Number) })
		for _, s := range g.Sockets {
			slices.SortFunc(s.Listeners, bySpecificity)
			s.PodPort = podPorts[s.Number]
			g.Ports = append(g.Ports, int32(s.Number))
		}
	}
	for _, g := range m.AllGateways() {
		for _, s := range g.Sockets {
			if users[s.PodPort] > 1 {
				g.pending = routes.Faultf(gatewayv1.GatewayReasonNoResources, "port %d shares its targetPort with another port, so it "+
					"is not served; delete the Service %s/%s, which is then created anew",
					s.Number, routing.Namespace, ServiceName(g.Gateway.Gateway))
				m.problems.report(g.stored(), g.pending, true)
				s.PodPort = 0
			}
		}
	}
	m.ready = len(m.Gateways) > 0 && m.ingressdReady()
}

func (g *Resolved) readAssigned(svc *corev1.Service) {
	for _, in := range svc.Status.LoadBalancer.Ingress {
		if a, err := netip.ParseAddr(in.IP); err == nil {
			g.Assigned = append(g.Assigned, a)
		}
	}
	slices.SortFunc(g.Assigned, netip.Addr.Compare)
	g.Reachable = slices.Concat(g.Assigned, g.Addresses)
	for _, text := range svc.Spec.ClusterIPs {
		if a, err := netip.ParseAddr(text); err == nil {
			g.Reachable = append(g.Reachable, a)
		}
	}
	slices.SortFunc(g.Reachable, netip.Addr.Compare)
	g.Reachable = slices.Compact(g.Reachable)
	lacks := func(a netip.Addr) bool { return !slices.Contains(g.Assigned, a) }
	if len(g.Assigned) > 0 && !slices.ContainsFunc(g.Addresses, lacks) {
		return
	}
	g.pending = routes.Faultf(gatewayv1.GatewayReasonAddressNotAssigned, "waiting for the load balancer to assign an address")
	if c := meta.FindStatusCondition(svc.Status.Conditions, AddressCondition); c != nil && c.Status == metav1.ConditionFalse {
		g.pending = routes.Faultf(cmp.Or(c.Reason, g.pending.Reason), "%s", c.Message)
		g.denied = true
	}
}

// retainService makes an invalid Gateway serve nothing, and ask for the Service that it has: a typo must not cost its address.
func (g *Resolved) retainService(svc *corev1.Service, ports []uint16) {
	for _, s := range g.Sockets {
		for _, l := range s.Listeners {
			l.Socket = nil
		}
	}
	g.Sockets = nil
	g.NeedsService = len(ports) > 0
	g.Unchanged = true
	g.Addresses = nil
	g.SourceRanges = nil
	for _, port := range ports {
		g.Ports = append(g.Ports, int32(port))
	}
	if key, _ := g.annotation(support.AddressAnnotations...); key != "" || len(g.Spec.Addresses) > 0 {
		g.Addresses = g.Assigned
	}
	for _, text := range svc.Spec.LoadBalancerSourceRanges {
		if p, err := netip.ParsePrefix(text); err == nil {
			g.SourceRanges = append(g.SourceRanges, p)
		}
	}
}
