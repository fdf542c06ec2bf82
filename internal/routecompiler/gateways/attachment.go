package gateways

import (
	"slices"
	"strings"

	"k8s.io/utils/ptr"
	gatewayv1 "sigs.k8s.io/gateway-api/apis/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/routecompiler/gateways/protections"
	"github.com/wherry-project/wherry/internal/routecompiler/gateways/routes"
	"github.com/wherry-project/wherry/internal/routing"
)

// maxEffort limits the work for the routes of one namespace, in pairs of a listener and a host name that are compared. A
// reference to a parent or a backend counts as referenceEffort pairs, and each label of an attached host as one pair. With
// host names of usual length, the namespace's size limit admits fewer routes.
const (
	maxEffort       = 1 << 18
	referenceEffort = 8
)

var excess = routes.Faultf(ReasonLimit, "the namespace's routes have too many parents, host names and backends, so the route is "+
	"not served; remove some")

// ReasonLimit is the reason for an object that exceeds a limit.
const ReasonLimit = "LimitExceeded"

// Route is a route of any kind.
type Route struct {
	Object *api.Dynamic
	Source routing.Source
	Spec   *routes.Spec
	// Parents has an entry for each of the route's parents that is Wherry's.
	Parents []*Parent
	// LacksListener means that a Gateway or a ListenerSet that the route names gives it no listener of Wherry's, for whatever
	// reason, or a listener that takes no names.
	LacksListener bool
	// Excess means that the namespace has too many routes to find this route's listeners.
	Excess bool
	// Protection is the name of another implementation's policy for the route, or empty.
	Protection string
	Requirement
	// Outcome is set by the Model's user.
	Outcome
	services []gatewayv1.ParentReference // the parents of a mesh
	checked  *statusCheck
}

// Outcome is what serving a route has shown.
type Outcome struct {
	// Refusal makes the route's condition Accepted false, Unresolved makes ResolvedRefs false, and Partial makes
	// PartiallyInvalid true.
	Refusal, Unresolved, Partial routes.Fault
	// Closed has a fault for each listener on which all requests of the route are refused.
	Closed map[*Listener]routes.Fault
}

// Parent is a route's reference to a Gateway or a ListenerSet.
type Parent struct {
	Gateway *Resolved
	// Listeners has those that accept the route.
	Listeners []*Listener

	ref     gatewayv1.ParentReference
	refusal routes.Fault
}

// Intersect returns the more specific of two host names, if the other covers it.
func Intersect(a, b string) (string, bool) {
	if routing.HostnameMatches(a, b) {
		return b, true
	}
	return a, routing.HostnameMatches(b, a)
}

func (m *Model) readRoutes() {
	for _, k := range routeKinds {
		for _, obj := range m.objects.Custom(k.resource) {
			r := &Route{Object: obj, Source: sourceOf(k.kind, obj), Spec: &routes.Spec{}}
			r.Required = len(Requirements(obj)) > 0
			r.checked = m.cache.statusChecks.Get(obj, func() *statusCheck { return &statusCheck{} })
			// Without a class, only an old status and the recorded hosts that the route names are of interest.
			if m.classes.hasOwn() || len(m.env.Owners) > 0 {
				r.Spec = m.cache.routeSpecs.GetForSpec(obj, func() *routes.Spec {
					return routes.Parse(k.kind, k.kind+"/"+obj.Namespace+"/"+obj.Name, obj.Content["spec"])
				})
			}
			m.Routes = append(m.Routes, r)
		}
	}
	slices.SortStableFunc(m.Routes, func(a, b *Route) int { return byAge(a.Object, b.Object) })
}

func (m *Model) attachRoutes() {
	if !m.env.Enabled || !m.classes.hasOwn() {
		return
	}
	effort := map[string]int{} // by namespace
	for _, r := range m.Routes {
		effort[r.Object.Namespace] += referenceEffort * (len(r.Spec.Parents) + len(r.Spec.References))
		for i, ref := range r.Spec.Parents {
			repeats := func(earlier gatewayv1.ParentReference) bool { return sameParent(earlier, ref, r.Object.Namespace) }
			if !slices.ContainsFunc(r.Spec.Parents[:i], repeats) {
				m.addParent(r, ref, effort)
			}
		}
	}
}

func (m *Model) addParent(r *Route, ref gatewayv1.ParentReference, effort map[string]int) {
	namespace := r.Object.Namespace
	if isService(ref) {
		r.services = append(r.services, ref)
	}
	key, ok := ParentKey(ref, namespace)
	if !ok {
		return
	}
	owner, exists := m.parents[key]
	if !exists && effort[namespace] <= maxEffort {
		m.problems.report(r.Object, routes.Faultf(gatewayv1.RouteReasonNoMatchingParent, "the %s %s/%s does not exist, so it does not "+
			"serve the route; correct the name and the namespace in spec.parentRefs", or(ref.Kind, kindGateway), key.Namespace, key.Name),
			true)
	}
	if owner == nil {
		r.LacksListener = true
		return
	}
	p := &Parent{Gateway: owner.gateway, ref: ref}
	r.Parents = append(r.Parents, p)
	if r.Protection == "" {
		r.Protection = m.protections.Of(protections.Subject{Kind: r.Source.Kind, Object: r.Object, GatewayNamespace: p.Gateway.Namespace})
	}
	listeners := len(owner.listeners)
	if ref.SectionName != nil {
		listeners = 1
	}
	effort[namespace] += listeners * len(r.Spec.Hostnames)
	if effort[namespace] <= maxEffort {
		p.refusal = m.attach(r, p, owner)
		effort[namespace] += attachedLabels(p.Listeners, r.Spec.Hostnames)
	}
	if effort[namespace] > maxEffort {
		r.Excess = true
		p.Listeners = nil
		p.refusal = excess
	}
	takesNoNames := func(l *Listener) bool { return l.Socket == nil }
	if len(p.Listeners) == 0 || slices.ContainsFunc(p.Listeners, takesNoNames) {
		r.LacksListener = true
	}
	m.problems.report(r.Object, p.refusal, true)
}

// attachedLabels counts the labels of a route's hosts on its listeners. Finding the wildcards that cover a host takes a lookup
// for each label.
func attachedLabels(listeners []*Listener, hostnames []string) (labels int) {
	for _, l := range listeners {
		for _, written := range hostnames {
			if host, ok := Intersect(l.Hostname, written); ok {
				labels += strings.Count(host, ".") + 1
			}
		}
	}
	return labels
}

// attach finds the listeners that accept a route. It returns a fault if there are none.
func (m *Model) attach(r *Route, p *Parent, owner *parent) routes.Fault {
	var named, allowed bool
	for _, l := range owner.listeners {
		if !p.names(l) {
			continue
		}
		named = true
		if !slices.Contains(l.kinds, r.Source.Kind) || !l.allowed.includes(r.Object.Namespace, m.objects) {
			continue
		}
		allowed = true
		if slices.ContainsFunc(r.Spec.Hostnames, l.Admits) {
			p.Listeners = append(p.Listeners, l)
		}
	}
	if len(p.Listeners) > 0 {
		return routes.Fault{}
	}
	subject := "the " + owner.kind + " " + owner.object.Namespace + "/" + owner.object.Name
	switch {
	case r.Source.Kind == routes.UDP:
		return routes.Faultf(gatewayv1.RouteReasonUnsupportedValue, "UDPRoute is not built, so the route is not served; use a "+
			"Service of the type LoadBalancer")
	case owner.refusal.Exists():
		return routes.Faultf(gatewayv1.RouteReasonNoMatchingParent, "%s is not accepted, so it does not serve the route; see its "+
			"conditions", subject)
	case !named:
		return routes.Faultf(gatewayv1.RouteReasonNoMatchingParent, "%s has no listener with that sectionName and port, so it does "+
			"not serve the route; correct spec.parentRefs", subject)
	case !allowed:
		return routes.Faultf(gatewayv1.RouteReasonNotAllowedByListeners, "%s allows no %s of this namespace on these listeners, so "+
			"it does not serve the route; choose another listener, or have its allowedRoutes changed", subject, r.Source.Kind)
	}
	return routes.Faultf(gatewayv1.RouteReasonNoMatchingListenerHostname, "%s has no listener for %.300s, so it does not serve the "+
		"route; correct spec.hostnames", subject, strings.Join(r.Spec.Hostnames, ", "))
}

// names reports whether the reference means a listener. A sectionName or a port that is not set fits every listener.
func (p *Parent) names(l *Listener) bool {
	return or(p.ref.SectionName, l.Name) == l.Name && ptr.Deref(p.ref.Port, l.port) == l.port
}

// Admits reports whether a route's host name has names in common with the listener's.
func (l *Listener) Admits(hostname string) bool {
	_, ok := Intersect(l.Hostname, hostname)
	return ok
}
