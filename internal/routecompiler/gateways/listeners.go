package gateways

import (
	"cmp"
	"maps"
	"regexp"
	"slices"
	"strings"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/utils/ptr"
	gatewayv1 "sigs.k8s.io/gateway-api/apis/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/labelselector"
	"github.com/wherry-project/wherry/internal/routecompiler/gateways/protections"
	"github.com/wherry-project/wherry/internal/routecompiler/gateways/routes"
	"github.com/wherry-project/wherry/internal/routing"
)

// ManagedOption is the annotation by which an Ingress asks for certificates for the hosts in spec.tls. In the tls.options of a
// Gateway's listener, it asks for certificates for the listener's hosts.
const ManagedOption = "wherry.dev/certificates"

// These limit what the ListenerSets of one other namespace add to a Gateway.
const (
	maxGuestListeners = 256
	maxGuestPorts     = 16
)

// dnsPort is the port of the home zone, whose Service may share a Gateway's address.
const dnsPort = 53

// parent is a Gateway or a ListenerSet, as the owner of listeners.
type parent struct {
	kind      string
	object    *api.Dynamic
	gateway   *Resolved
	listeners []*Listener
	refusal   routes.Fault // why a ListenerSet adds no listeners
}

// Listener is a listener of a Gateway or of one of its ListenerSets.
type Listener struct {
	Name string
	// Object is the Gateway or the ListenerSet, and Source identifies it.
	Object   *api.Dynamic
	Source   routing.Source
	Gateway  *Resolved
	Protocol routing.ListenerProtocol
	Hostname string
	// Guest means that the listener takes names, and that a namespace other than the Gateway's has added it.
	Guest bool
	// Unreserved refuses a guest the names that the Gateway's own listeners give to other namespaces.
	Unreserved routing.NameFilter
	// Socket is nil unless the listener takes its names.
	Socket *Socket
	// KeyPairs has the valid Secrets.
	KeyPairs []api.Key
	Managed  bool
	// Protection is the name of another implementation's policy for the listener, or empty.
	Protection string
	Requirement

	port    int32
	kinds   []string
	allowed *namespaces
	// refusal says why the listener is not accepted, and unusable why it serves nothing all the same.
	refusal, unusable, conflict, unresolved routes.Fault
}

// Unavailable returns the reason for which the listener serves nothing, or "".
func (l *Listener) Unavailable() string { return l.fault().Message }

func (l *Listener) fault() routes.Fault { return cmp.Or(l.conflict, l.refusal, l.unusable) }

// Yield marks a listener as conflicted because its host name belongs to others.
func (l *Listener) Yield(f routes.Fault) { l.conflict = f }

// EndsTLS reports whether the listener needs a certificate.
func (l *Listener) EndsTLS() bool {
	return l.Protocol == routing.ListenerHTTPS || l.Protocol == routing.ListenerTLS
}

// UsesTLS reports whether the listener's connections begin with a ClientHello.
func (l *Listener) UsesTLS() bool { return l.EndsTLS() || l.Protocol == routing.ListenerPassthrough }

func refuse[R ~string](l *Listener, reason R, fault, remedy string) {
	l.refusal = cmp.Or(l.refusal, routes.Faultf(reason, "listener %s: %s, so it serves nothing; %s", l.Name, fault, remedy))
}

// ListenerNames returns the names in the spec of a Gateway or a ListenerSet.
func ListenerNames(obj *api.Dynamic) (names []string) {
	for _, l := range member[[]any](obj.Content["spec"], "listeners") {
		names = append(names, member[string](l, "name"))
	}
	return names
}

// CompareHostnames orders host names by how specific they are, the most specific first.
func CompareHostnames(a, b string) int {
	class := func(name string) int {
		if name == routing.AnyHost || name[0] == '*' {
			return 1
		}
		return 0
	}
	return cmp.Or(class(a)-class(b), len(b)-len(a), strings.Compare(a, b))
}

// readSets adds the listeners of ListenerSets to their Gateways. The older of two conflicting listeners wins.
func (m *Model) readSets() {
	type guest struct {
		gateway   *Resolved
		namespace string
	}
	listeners := map[guest]int{}
	ports := map[guest]int{}
	for _, obj := range oldestFirst(m.objects, ListenerSets) {
		d := specOf(&m.cache.setSpecs, obj)
		ref := d.spec.ParentRef
		key := api.Key{Resource: ListenerSets, Namespace: obj.Namespace, Name: obj.Name}
		m.parents[key] = nil
		ownerKey, _ := ParentKey(gatewayv1.ParentReference{Group: ref.Group, Kind: ref.Kind, Namespace: ref.Namespace, Name: ref.Name},
			obj.Namespace)
		owner := m.parents[ownerKey]
		if owner == nil || ownerKey.Resource != Gateways {
			continue
		}
		g := owner.gateway
		p := &parent{kind: kindSet, object: obj, gateway: g}
		m.parents[key] = p
		m.sets = append(m.sets, p)
		list := make([]gatewayv1.Listener, len(d.spec.Listeners))
		for i, entry := range d.spec.Listeners {
			list[i] = gatewayv1.Listener(entry)
		}
		from := guest{g, obj.Namespace}
		added := g.newPorts(list)
		notAdmitted := m.admitSet(g, obj.Namespace)
		p.refusal = cmp.Or(notAdmitted, notUnderstood(gatewayv1.ListenerSetReasonInvalid, d.err))
		// One tenant must not use up the listeners and ports of a Gateway that it shares with others.
		isGuest := obj.Namespace != g.Namespace
		exceedsGuestLimits := listeners[from]+len(list) > maxGuestListeners || ports[from]+added > maxGuestPorts
		if isGuest && exceedsGuestLimits {
			p.refusal = cmp.Or(p.refusal, routes.Faultf(gatewayv1.ListenerEntryReasonTooManyListeners, "a namespace may add %d "+
				"listeners and %d ports to another's Gateway, so nothing is served; remove some", maxGuestListeners, maxGuestPorts))
		}
		m.problems.report(obj, p.refusal, true)
		if !p.refusal.Exists() {
			listeners[from] += len(list)
			ports[from] += added
			g.sets = append(g.sets, p)
			m.addListeners(p, list)
		} else if !isGuest && !notAdmitted.Exists() {
			m.declare(p, list) // the Ingresses that it protects are still served
		}
	}
}

// namespacesOfSets returns the namespaces whose ListenerSets the Gateway allows.
func (g *Resolved) namespacesOfSets() *namespaces {
	spec := ptr.Deref(ptr.Deref(g.Spec.AllowedListeners, gatewayv1.AllowedListeners{}).Namespaces, gatewayv1.ListenerNamespaces{})
	return newNamespaces(g.Namespace, ptr.Deref(spec.From, gatewayv1.NamespacesFromNone), spec.Selector)
}

func (m *Model) admitSet(g *Resolved, namespace string) routes.Fault {
	allowed := g.namespacesOfSets()
	switch {
	case !allowed.includes(namespace, m.objects):
		return routes.Faultf(gatewayv1.ListenerSetReasonNotAllowed, "the Gateway %s/%s allows no ListenerSets of this namespace, so "+
			"nothing is served; have its spec.allowedListeners changed", g.Namespace, g.Name)
	case g.invalid().Exists():
		return routes.Faultf(gatewayv1.ListenerSetReasonParentNotAccepted, "the Gateway %s/%s is invalid, so nothing is served; "+
			"see its conditions", g.Namespace, g.Name)
	}
	return routes.Fault{}
}

func (g *Resolved) socket(port int32) *Socket {
	if i := slices.IndexFunc(g.Sockets, func(s *Socket) bool { return int32(s.Number) == port }); i >= 0 {
		return g.Sockets[i]
	}
	return nil
}

func (g *Resolved) newPorts(list []gatewayv1.Listener) int {
	ports := map[int32]bool{}
	for _, l := range list {
		if g.socket(l.Port) == nil {
			ports[l.Port] = true
		}
	}
	return len(ports)
}

// declare reads the listeners of a parent. If the parent is in the Gateway's namespace, it adds them to Resolved.Declared.
func (m *Model) declare(p *parent, list []gatewayv1.Listener) (out []*Listener) {
	g := p.gateway
	required := p.requirements()
	for i := range list {
		l := m.listener(p, &list[i])
		l.Required = required[l.Name].Required
		l.Specific = l.Specific || required[l.Name].Specific
		out = append(out, l)
		if p.object.Namespace == g.Namespace {
			at, _ := slices.BinarySearchFunc(g.Declared[l.port], l, bySpecificity)
			g.Declared[l.port] = slices.Insert(g.Declared[l.port], at, l)
		}
	}
	return out
}

func bySpecificity(a, b *Listener) int { return CompareHostnames(a.Hostname, b.Hostname) }

func (m *Model) addListeners(p *parent, list []gatewayv1.Listener) {
	p.listeners = m.declare(p, list)
	for _, l := range p.listeners {
		if l.Protocol != "" {
			m.place(l)
		}
	}
	for _, l := range p.listeners {
		m.problems.report(p.object, l.fault(), true)
		if l.unresolved.Message != l.unusable.Message {
			m.problems.report(p.object, l.unresolved, false)
		}
	}
}

// place gives a listener its names, unless an earlier listener has them. Of two conflicting listeners of one object neither
// wins, but the first keeps the names from less specific listeners.
func (m *Model) place(l *Listener) {
	g := l.Gateway
	s := g.socket(l.port)
	if s == nil {
		s = &Socket{Number: uint16(l.port), Namespace: l.Object.Namespace}
		g.Sockets = append(g.Sockets, s)
	}
	m.reclaim(s, l)
	for _, other := range s.Listeners {
		var reason gatewayv1.ListenerConditionReason
		bothUseTLS := l.UsesTLS() && other.UsesTLS() // the ClientHello's name tells them apart, whatever their protocols
		switch {
		case l.Protocol != other.Protocol && !bothUseTLS:
			reason = gatewayv1.ListenerReasonProtocolConflict
		case l.Hostname == other.Hostname:
			reason = gatewayv1.ListenerReasonHostnameConflict
		default:
			continue
		}
		const format = "listener %s conflicts with the listener %s of the %s %s/%s, so it serves nothing; change its port or hostname"
		l.conflict = routes.Faultf(reason, format, l.Name, other.Name, other.Source.Kind, other.Source.Namespace, other.Source.Name)
		if other.Object != l.Object {
			return
		}
		other.conflict = routes.Faultf(reason, format, other.Name, l.Name, l.Source.Kind, l.Source.Namespace, l.Source.Name)
	}
	if l.conflict.Exists() {
		return
	}
	l.Socket = s
	s.Listeners = append(s.Listeners, l)
	if l.Protocol == routing.ListenerHTTPS {
		m.references.validateClients(l)
	}
}

// reclaim removes a guest's listener if the owner of its name has chosen l. Age must not decide this conflict, since an old ListenerSet
// can be edited to name any host.
func (m *Model) reclaim(s *Socket, l *Listener) {
	i := slices.IndexFunc(s.Listeners, func(other *Listener) bool {
		return other.Guest && other.Hostname == l.Hostname && other.Object.Namespace != l.Object.Namespace
	})
	// The owner of a wildcard does not own the names that the other listener serves below it.
	if i < 0 || strings.HasPrefix(l.Hostname, "*") {
		return
	}
	other := s.Listeners[i]
	owner := m.env.Owners[l.Hostname]
	if !m.prefers(owner, l, other) {
		return
	}
	other.Yield(routes.Faultf(gatewayv1.ListenerReasonHostnameConflict, "listener %s: the host %s belongs to the namespace %s, so the "+
		"listener serves nothing; use another host", other.Name, l.Hostname, owner))
	other.Socket = nil
	s.Listeners = slices.Delete(s.Listeners, i, i+1)
	m.problems.report(other.Object, other.conflict, true)
}

// prefers reports whether a namespace has chosen the listener l of a ListenerSet over another: by owning it or, if it owns
// neither, by its routes.
func (m *Model) prefers(namespace string, l, other *Listener) bool {
	switch namespace {
	case l.Object.Namespace:
		return true
	case other.Object.Namespace, "":
		return false
	}
	uses := func(l *Listener) bool {
		namesSet := func(ref gatewayv1.ParentReference) bool {
			key, _ := ParentKey(ref, namespace) // the key of another kind has no Resource
			return key == api.Key{Resource: ListenerSets, Namespace: l.Object.Namespace, Name: l.Object.Name}
		}
		return slices.ContainsFunc(m.Routes, func(r *Route) bool {
			return r.Object.Namespace == namespace && slices.ContainsFunc(r.Spec.Hostnames, l.Admits) &&
				slices.ContainsFunc(r.Spec.Parents, namesSet)
		})
	}
	return uses(l) && !uses(other)
}

// unreserved returns a guest's Unreserved. A listener of the Gateway reserves its host name if it selects namespaces.
func (m *Model) unreserved(guest *Listener) routing.NameFilter {
	filter := routing.NameFilter{}
	for _, l := range guest.Gateway.own.listeners {
		if l.allowed.from == gatewayv1.NamespacesFromSelector && l.Hostname != routing.AnyHost && guest.Admits(l.Hostname) {
			filter[l.Hostname] = filter[l.Hostname] || l.allowed.includes(guest.Object.Namespace, m.objects)
		}
	}
	return filter
}

func (m *Model) listener(p *parent, spec *gatewayv1.Listener) *Listener {
	g := p.gateway
	l := &Listener{Name: string(spec.Name), Object: p.object, Source: sourceOf(p.kind, p.object), Gateway: g, port: spec.Port,
		Hostname: strings.ToLower(or(spec.Hostname, routing.AnyHost))}
	tls := ptr.Deref(spec.TLS, gatewayv1.ListenerTLSConfig{})
	mode := ptr.Deref(tls.Mode, gatewayv1.TLSModeTerminate)
	// A port that something else uses on the same address would cost the whole Gateway that address.
	guestAddsPort := p.object.Namespace != g.Namespace && g.socket(spec.Port) == nil
	switch protocol := spec.Protocol; {
	case spec.Port < 1 || spec.Port > 65535:
		refuse(l, gatewayv1.ListenerReasonPortUnavailable, "the port is invalid", "correct it")
	case guestAddsPort && spec.Port == dnsPort:
		refuse(l, gatewayv1.ListenerReasonPortUnavailable, "the home zone may need the port", "have the port added to the Gateway")
	case guestAddsPort && m.env.SharedAddresses:
		refuse(l, gatewayv1.ListenerReasonPortUnavailable, "another namespace cannot add a port to a Gateway on the nodes' addresses",
			"have the port added to the Gateway, or have the cluster's setting load-balancer-addresses set")
	case protocol == gatewayv1.HTTPProtocolType:
		l.Protocol = routing.ListenerHTTP
	case protocol == gatewayv1.TCPProtocolType:
		l.Protocol = routing.ListenerTCP
		l.Hostname = routing.AnyHost
	case protocol == gatewayv1.TLSProtocolType && mode == gatewayv1.TLSModePassthrough:
		l.Protocol = routing.ListenerPassthrough
	case protocol == gatewayv1.TLSProtocolType:
		l.Protocol = routing.ListenerTLS
	case protocol == gatewayv1.HTTPSProtocolType:
		l.Protocol = routing.ListenerHTTPS
	case protocol == gatewayv1.UDPProtocolType:
		refuse(l, gatewayv1.ListenerReasonUnsupportedProtocol, "UDP is not built", "use a Service of the type LoadBalancer")
	default:
		refuse(l, gatewayv1.ListenerReasonUnsupportedProtocol, "the protocol is unknown", "use HTTP, HTTPS, TLS or TCP")
	}
	l.Guest = p.object.Namespace != g.Namespace && l.Protocol != routing.ListenerTCP
	if l.Guest {
		l.Unreserved = m.unreserved(l)
	}
	if l.EndsTLS() {
		if mode != gatewayv1.TLSModeTerminate {
			refuse(l, gatewayv1.ListenerReasonUnsupportedValue, "tls.mode does not fit the protocol", "use Terminate")
		}
		m.readOptions(l, tls.Options)
		m.readCertificates(p, l, tls.CertificateRefs)
	}
	allowed := ptr.Deref(spec.AllowedRoutes, gatewayv1.AllowedRoutes{})
	l.readKinds(allowed.Kinds)
	from := ptr.Deref(allowed.Namespaces, gatewayv1.RouteNamespaces{})
	l.allowed = newNamespaces(p.object.Namespace, ptr.Deref(from.From, gatewayv1.NamespacesFromSame), from.Selector)
	l.Protection, l.Specific = m.protectionOf(p, l.Name)
	return l
}

// protectionOf returns the name of another implementation's policy for a listener, or "". It prefers a policy that is specific to
// the listener or its ListenerSet.
func (m *Model) protectionOf(p *parent, listener string) (name string, specific bool) {
	g := p.gateway
	pods := protections.PodLabels(g.Object, g.Object.Content)
	own := protections.Subject{Kind: p.kind, Object: p.object, PodLabels: pods, Section: listener, GatewayNamespace: g.Namespace}
	own.OnlySection = p.kind == kindGateway
	if name := m.protections.Of(own); name != "" {
		return name, true
	}
	return m.protections.Of(protections.Subject{Kind: kindGateway, Object: g.Object, PodLabels: pods, Section: listener}), false
}

// protectingOption matches the TLS options by which other implementations demand client certificates.
var protectingOption = regexp.MustCompile(`(?i)mutual|mtls|client|verif|auth`)

func (m *Model) readOptions(l *Listener, options map[gatewayv1.AnnotationKey]gatewayv1.AnnotationValue) {
	for _, key := range slices.Sorted(maps.Keys(options)) {
		switch value := string(options[key]); {
		case key == ManagedOption && (value == "true" || value == "false"):
			l.Managed = value == "true"
		case protectingOption.MatchString(string(key) + " " + value):
			refuse(l, gatewayv1.ListenerReasonUnsupportedValue, "the TLS option "+string(key)+" is not supported and might protect the "+
				"applications", "demand client certificates in the Gateway's spec.tls.frontend, then remove the option")
		default:
			m.problems.report(l.Object, routes.Faultf(ReasonIgnored, "listener %s: the TLS option %s is unknown or invalid, so it is "+
				`ignored; the only option is %s: "true"`, l.Name, key, ManagedOption), false)
		}
	}
}

func (m *Model) readCertificates(p *parent, l *Listener, refs []gatewayv1.SecretObjectReference) {
	const reason = string(gatewayv1.ListenerReasonInvalidCertificateRef)
	for _, ref := range refs {
		key, fault := m.references.keyPair(p, ref, reason, "listener "+l.Name, "its certificate is not served")
		l.unresolved = cmp.Or(l.unresolved, fault)
		if !fault.Exists() {
			l.KeyPairs = append(l.KeyPairs, key)
		}
	}
	if len(l.KeyPairs) == 0 && !l.Managed {
		l.unresolved = cmp.Or(l.unresolved, routes.Faultf(reason, "listener %s has no certificate, so it serves nothing; name a "+
			`Secret in tls.certificateRefs, or set %s: "true" in tls.options`, l.Name, ManagedOption))
		l.unusable = l.unresolved
	}
}

func (l *Listener) readKinds(wanted []gatewayv1.RouteGroupKind) {
	var possible []string
	switch l.Protocol {
	case routing.ListenerHTTP, routing.ListenerHTTPS:
		possible = []string{routes.HTTP, routes.GRPC}
	case routing.ListenerTLS, routing.ListenerPassthrough:
		possible = []string{routes.TLS}
	case routing.ListenerTCP:
		possible = []string{routes.TCP}
	}
	if len(wanted) == 0 || len(possible) == 0 {
		l.kinds = possible
		return
	}
	for _, k := range wanted {
		kind := string(k.Kind)
		if or(k.Group, gatewayv1.GroupName) != gatewayv1.GroupName || !slices.Contains(possible, kind) {
			l.unresolved = cmp.Or(l.unresolved, routes.Faultf(gatewayv1.ListenerReasonInvalidRouteKinds, "listener %s cannot serve the "+
				"kind %.63q, so that entry of allowedRoutes.kinds is ignored; use %s", l.Name, kind, strings.Join(possible, " or ")))
		} else if !slices.Contains(l.kinds, kind) {
			l.kinds = append(l.kinds, kind)
		}
	}
}

// namespaces is a set of namespaces.
type namespaces struct {
	own      string
	from     gatewayv1.FromNamespaces
	selector labels.Selector // nil if it is invalid
	known    map[string]bool // the selector's answers
}

func newNamespaces(own string, from gatewayv1.FromNamespaces, selector *metav1.LabelSelector) *namespaces {
	n := &namespaces{own: own, from: from, known: map[string]bool{}}
	if s, err := labelselector.Convert(selector); err == nil {
		n.selector = s
	}
	return n
}

// includes reports whether a namespace is in the set. An invalid selector or an unknown value of from admits nobody.
func (n *namespaces) includes(namespace string, objects Objects) bool {
	switch n.from {
	case gatewayv1.NamespacesFromAll:
		return true
	case gatewayv1.NamespacesFromSame:
		return namespace == n.own
	case gatewayv1.NamespacesFromSelector:
		return n.selector != nil && n.selects(namespace, objects)
	}
	return false
}

func (n *namespaces) selects(namespace string, objects Objects) bool {
	selected, known := n.known[namespace]
	if !known {
		obj := objects.Lookup(api.Key{Resource: "namespaces", Name: namespace})
		selected = obj != nil && n.selector.Matches(labels.Set(obj.GetLabels()))
		n.known[namespace] = selected
	}
	return selected
}
