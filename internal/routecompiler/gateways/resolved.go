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
	"github.com/wherry-project/wherry/internal/routecompiler/gateways/protections"
	"github.com/wherry-project/wherry/internal/routecompiler/gateways/routes"
	"github.com/wherry-project/wherry/internal/routing"
)

// addressAnnotations lists the annotations by which the users of other load balancers fix an address.
var addressAnnotations = []string{"metallb.io/loadBalancerIPs", "metallb.universe.tf/loadBalancerIPs", "lbipam.cilium.io/ips",
	"io.cilium/lb-ipam-ips", "kube-vip.io/loadbalancerIPs"}

// Resolved is a Gateway of one of Wherry's classes, with its listeners and the state of its Service.
type Resolved struct {
	Gateway
	Object *api.Dynamic
	Source routing.Source
	// NeedsService means that the Gateway is valid, or keeps the Service from when it was valid.
	NeedsService bool
	// Sockets is sorted by port. It is empty if the Gateway is invalid.
	Sockets []*Socket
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

// Key returns the Gateway's key.
func (g *Resolved) Key() api.Key {
	return api.Key{Resource: Gateways, Namespace: g.Namespace, Name: g.Name}
}

func (g *Resolved) invalid() routes.Fault { return cmp.Or(g.refusal, g.unusable) }

func (m *Model) readGateways() {
	for _, obj := range oldestFirst(m.objects, Gateways) {
		d := specOf(&m.cache.gatewaySpecs, obj)
		key := api.Key{Resource: Gateways, Namespace: obj.Namespace, Name: obj.Name}
		m.parents[key] = nil
		if !m.classes.isOwn[string(d.spec.GatewayClassName)] {
			continue
		}
		g := &Resolved{Object: obj, Source: sourceOf(kindGateway, obj)}
		g.Gateway.Gateway = &gatewayv1.Gateway{TypeMeta: obj.TypeMeta, ObjectMeta: obj.ObjectMeta, Spec: d.spec}
		g.own = &parent{kind: kindGateway, object: obj, gateway: g}
		m.Gateways = append(m.Gateways, g)
		if !m.env.Enabled {
			g.refusal = disabled
			continue
		}
		m.parents[key] = g.own
		g.refusal = cmp.Or(notUnderstood(gatewayv1.GatewayReasonInvalid, d.err), g.readAddresses(), g.readSourceRanges())
		g.refusal = cmp.Or(g.refusal, m.checkParameters(g))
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
		"remove the field, or upgrade Wherry", err.Error())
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
	if key, value := g.annotation(addressAnnotations...); key != "" && len(list) == 0 {
		field = "annotation " + key
		list = strings.Split(value, ",")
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

func (g *Resolved) readSourceRanges() routes.Fault {
	key, value := g.annotation(corev1.AnnotationLoadBalancerSourceRangesKey)
	if key == "" {
		return routes.Fault{}
	}
	for text := range strings.SplitSeq(value, ",") {
		text = strings.TrimSpace(text)
		p, err := netip.ParsePrefix(text)
		if err != nil {
			return routes.Faultf(gatewayv1.GatewayReasonInvalid, "annotation %s: %.80q is not a network, so nothing is served; "+
				"list networks such as 192.168.1.0/24, separated by commas", key, text)
		}
		g.SourceRanges = append(g.SourceRanges, p.Masked())
	}
	return routes.Fault{}
}

// checkParameters accepts a Gateway with another implementation's parameters, unless they keep clients out. The standard
// demands that a Gateway with parameters of an unknown kind is refused.
func (m *Model) checkParameters(g *Resolved) routes.Fault {
	if g.Spec.Infrastructure == nil || g.Spec.Infrastructure.ParametersRef == nil {
		return routes.Fault{}
	}
	ref := g.Spec.Infrastructure.ParametersRef
	content, known := m.parameters(g.Namespace, ref)
	switch {
	case !known:
		return routes.Faultf(gatewayv1.GatewayReasonInvalidParameters, "spec.infrastructure.parametersRef has the unknown kind %s, "+
			"so nothing is served; remove it, since Wherry has no parameters", ref.Kind)
	case len(g.SourceRanges) == 0 && protections.LimitsClients(content):
		return routes.Faultf(gatewayv1.GatewayReasonInvalidParameters, "the %s %s admits only some clients and is not applied, "+
			"so nothing is served; list their networks in the annotation %s of spec.infrastructure",
			ref.Kind, ref.Name, corev1.AnnotationLoadBalancerSourceRangesKey)
	}
	m.problems.report(g.Object, routes.Faultf(ReasonIgnored, "spec.infrastructure.parametersRef is ignored, since Wherry has no "+
		"parameters; remove it, and put a fixed address into spec.addresses"), false)
	return routes.Fault{}
}

// parameters returns the content of another implementation's parameters, or nil, and whether their kind is known.
func (m *Model) parameters(namespace string, ref *gatewayv1.LocalParametersReference) (content any, known bool) {
	if ref.Group == "" && ref.Kind == "ConfigMap" {
		if obj, ok := m.objects.Lookup(api.Key{Resource: "configmaps", Namespace: namespace, Name: ref.Name}).(*corev1.ConfigMap); ok {
			return obj.Data, true
		}
		return nil, true
	}
	for _, k := range protections.Parameters {
		if k.Group != string(ref.Group) || k.Kind != string(ref.Kind) {
			continue
		}
		for _, obj := range m.objects.Custom(k.Resource) {
			if obj.Namespace == namespace && obj.Name == ref.Name {
				return obj.Content["spec"], true
			}
		}
		return nil, true
	}
	return nil, false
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
	for _, g := range m.Gateways {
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
			m.problems.report(g.Object, g.pending, true)
		}
		slices.SortFunc(g.Sockets, func(a, b *Socket) int { return cmp.Compare(a.Number, b.Number) })
		for _, s := range g.Sockets {
			slices.SortFunc(s.Listeners, func(a, b *Listener) int { return CompareHostnames(a.Hostname, b.Hostname) })
			s.PodPort = podPorts[s.Number]
			g.Ports = append(g.Ports, int32(s.Number))
		}
	}
	for _, g := range m.Gateways {
		for _, s := range g.Sockets {
			if users[s.PodPort] > 1 {
				g.pending = routes.Faultf(gatewayv1.GatewayReasonNoResources, "port %d shares its targetPort with another port, so it "+
					"is not served; delete the Service %s/%s, which is then created anew",
					s.Number, routing.Namespace, ServiceName(g.Gateway.Gateway))
				m.problems.report(g.Object, g.pending, true)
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
	if key, _ := g.annotation(addressAnnotations...); key != "" || len(g.Spec.Addresses) > 0 {
		g.Addresses = g.Assigned
	}
	for _, text := range svc.Spec.LoadBalancerSourceRanges {
		if p, err := netip.ParsePrefix(text); err == nil {
			g.SourceRanges = append(g.SourceRanges, p)
		}
	}
}
