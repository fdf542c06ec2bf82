package ingresses

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	networkingv1 "k8s.io/api/networking/v1"

	"github.com/wherry-project/wherry/internal/routecompiler/gateways"
	"github.com/wherry-project/wherry/internal/routing"
)

// Entrance is where some Ingresses are served. Each has hosts of its own in the Config, so its addresses lead neither to the routes
// nor to the certificates of another.
type Entrance struct {
	// GatewayName is NAMESPACE/NAME, as the user wrote it. It is empty for ingressd's own Service, and for the address of a class.
	GatewayName string
	// Class is the oldest IngressClass that has chosen the entrance. It is nil for the default entrance.
	Class *networkingv1.IngressClass
	// Gateway is nil for ingressd's own Service, and if the Gateway has no Service.
	Gateway *gateways.Gateway
	// Ingresses is sorted by age, the oldest first.
	Ingresses []*networkingv1.Ingress
}

// IsService reports whether the entrance is ingressd's own Service.
func (e Entrance) IsService() bool { return e.Class == nil && e.GatewayName == "" }

// String names the object that has the entrance's addresses.
func (e Entrance) String() string {
	switch {
	case e.GatewayName != "":
		return "Gateway " + e.GatewayName
	case e.Class != nil:
		return kindClass + " " + e.Class.Name
	}
	return "Service " + routing.Namespace + "/" + routing.Name
}

// ChosenBy names what leads the Ingresses to the entrance, unless that is ingressd's own Service.
func (e Entrance) ChosenBy() string {
	if e.Class == nil {
		return "the setting ingress-gateway"
	}
	return "the annotation of the IngressClass " + e.Class.Name
}

// entrance is an Entrance during one call of Compile.
type entrance struct {
	Entrance
	resolved *gateways.Resolved // nil if Gateway is
	prefix   string             // see routing.Port.ClassPrefix
	list     []*ingress
}

// findEntrances sorts the Ingresses by their entrances. The default entrance is the first.
func (in inputs) findEntrances() []*entrance {
	named := func(name string) *entrance {
		e := &entrance{Entrance: Entrance{GatewayName: name}}
		e.choose(in.model.Gateways, func(g *gateways.Resolved) bool { return name == g.Namespace+"/"+g.Name })
		return e
	}
	all := []*entrance{named(in.settings.Gateway)}
	byClass := map[*networkingv1.IngressClass]*entrance{}
	for _, class := range in.classes {
		if !hasEntrance(class) {
			continue
		}
		name := strings.TrimSpace(class.Annotations[routing.GatewayAnnotation])
		if i := slices.IndexFunc(all, func(e *entrance) bool { return e.GatewayName == name }); i >= 0 && name != "" {
			byClass[class] = all[i]
			continue
		}
		e := named(name)
		e.choose(in.model.OfClasses, func(g *gateways.Resolved) bool { return g.Class == class })
		e.Class = class
		e.prefix = routing.ClassPrefix(class.Name)
		byClass[class] = e
		all = append(all, e)
	}
	for _, ing := range in.ingresses {
		e := cmp.Or(byClass[in.classes.of(ing.Ingress)], all[0])
		e.list = append(e.list, ing)
		e.Ingresses = append(e.Ingresses, ing.Ingress)
	}
	return all
}

func (e *entrance) choose(list []*gateways.Resolved, fits func(*gateways.Resolved) bool) {
	if i := slices.IndexFunc(list, fits); i >= 0 && list[i].NeedsService {
		e.resolved = list[i]
		e.Gateway = &list[i].Gateway
	}
}

// addIngresses adds the hosts and the certificates of an entrance to the Config.
func (b *build) addIngresses(e *entrance) {
	owners := b.owners.copyFor(e.list)
	b.withholdForeignHosts(e, owners)
	certificates := b.certificates
	certificates.owners = owners
	certificates.byKey = map[string]*routing.KeyPair{}
	builder := ingressBuilder{
		owners:       owners,
		backends:     &b.backends,
		certificates: &certificates,
		auth:         &b.auth,
		budget:       &b.budget,
		problems:     &b.problems,
		finished:     make(map[string]*routing.Host, len(e.list)),
	}
	builder.addRoutes(e.list)
	b.guardIngresses(e, owners)
	maps.Copy(b.certificates.byKey, certificates.byKey)
	for name, h := range builder.finished {
		b.config.Hosts[e.prefix+name] = h
	}
}

// copyFor returns the owners with copies of the hosts that some Ingresses name. The originals never get routes.
func (o *hostOwners) copyFor(list []*ingress) *hostOwners {
	out := *o
	out.hosts = map[string]*host{routing.AnyHost: {Host: &routing.Host{}}}
	for _, in := range list {
		for _, name := range in.hosts {
			original := o.hosts[name]
			if original == nil {
				continue
			}
			if out.hosts[name] == nil {
				h := *original
				h.Host = new(*original.Host)
				h.routesOnly = true // unless the entrance has an Ingress that may serve it
				out.hosts[name] = &h
			}
			if o.grant(name, in.Namespace, nil) >= mayServe {
				out.hosts[name].routesOnly = original.routesOnly
			}
		}
	}
	return &out
}

// guardIngresses merges the guards of their classes and of their Gateway into the finished routes of an entrance.
func (b *build) guardIngresses(e *entrance, owners *hostOwners) {
	bySource := map[routing.Source]*ingress{} // those whose class has a guard
	ofClass := func(in *ingress) []*guard { return b.guards.ofClass(b.in.classes.of(in.Ingress)) }
	for _, in := range e.list {
		if len(ofClass(in)) > 0 {
			bySource[in.route.Source] = in
		}
	}
	hasListeners := e.Gateway != nil && e.Gateway.Class == nil
	if !hasListeners && len(bySource) == 0 {
		return
	}
	for _, name := range slices.Sorted(maps.Keys(owners.hosts)) {
		h := owners.hosts[name]
		var ofGateway []*guard
		if hasListeners {
			ofGateway = b.guards.ofIngresses(e.resolved, name)
		}
		for _, r := range append(slices.Clip(h.entries), h.fallback) {
			if r.Route == nil {
				continue
			}
			// Only the main route's protections apply to a canary's requests.
			canary := bySource[valueOr(r.Canary, routing.Canary{}).Source]
			if canary != nil && !slices.Equal(ofClass(canary), ofClass(r.in)) {
				r.Canary = nil
				b.problems.add(canary, reasonCanary, "the canary gets no requests: the main Ingress lacks the protection of its class; "+
					"give both the same class")
			}
			out, closed := guarded(r.Route, nest(ofClass(r.in), ofGateway), &b.budget)
			*r.Route = *out
			if closed.fault != "" {
				b.problems.outage(r.in, reasonPolicy, "%s, so the routes of %s answer 503; %s", closed.fault, describe(name), closed.remedy)
			}
		}
	}
}

// carriesIngresses reports whether a port of a Gateway can serve Ingresses.
func carriesIngresses(g *gateways.Resolved, s *gateways.Socket) bool {
	port := int32(s.Number)
	suits := func(l *gateways.Listener) bool { return suitsIngresses(l, port) }
	switch {
	case len(s.Listeners) == 0: // of an IngressClass
		return true
	case !slices.ContainsFunc(g.Declared[port], suits): // a guest must not publish the Ingresses of others
		return false
	case port == 443 && g.DemandsCertificates(port) && s.Validation == nil: // only an HTTPS listener makes the port check them
		return false
	}
	return suits(s.Listeners[0])
}

// suitsIngresses reports whether a listener has the protocol that Ingresses need on a port.
func suitsIngresses(l *gateways.Listener, port int32) bool {
	if port == 80 {
		return l.Protocol == routing.ListenerHTTP
	}
	return port == 443 && l.UsesTLS()
}

// shareGateway serves the Ingresses of an entrance on the ports 80 and 443 of its Gateway.
func (b *gatewayBuilder) shareGateway(e *entrance) {
	if e.IsService() {
		return
	}
	sockets := valueOr(e.resolved, gateways.Resolved{}).Sockets
	demandsCertificates := e.resolved != nil && e.resolved.DemandsCertificates(443)
	carries := map[uint16]bool{}
	for _, s := range sockets {
		carries[s.Number] = carriesIngresses(e.resolved, s)
		if port := b.config.Ports[s.PodPort]; port != nil && carries[s.Number] {
			port.Ingresses = e.prefix == ""
			port.ClassPrefix = e.prefix
			port.RedirectIngresses = demandsCertificates && s.Number == 80
		}
	}
	start := fmt.Sprintf("%s names the %.400s, which", e.ChosenBy(), e)
	for _, in := range e.list {
		usesTLS := len(in.Spec.TLS) > 0 || demandsCertificates
		needsHTTPS := usesTLS || !carries[80]
		switch {
		case len(sockets) == 0 && e.GatewayName == "":
			b.problems.outage(in, ReasonGatewayMissing, "%s is invalid, so the Ingress is not served; correct it", e.ChosenBy())
		case len(sockets) == 0:
			b.problems.outage(in, ReasonGatewayMissing, "%s is missing, invalid or of another class, so the Ingress is not served; "+
				"create or correct the Gateway, or name another as NAMESPACE/NAME", start)
		case needsHTTPS && !carries[443]:
			b.problems.outage(in, ReasonGatewayMissing,
				"%s has no HTTPS listener on port 443, so the Ingress is not served there; add one", start)
		case !carries[80]:
			b.problems.record(in, ReasonGatewayMissing, !usesTLS,
				"%s has no HTTP listener on port 80, so the Ingress is not served there; add one", start)
		}
	}
}

// addClassNames gives each host in the home zone the addresses of the first entrance at which its owner serves it. The hosts of
// the default entrance need no entry.
func (b *build) addClassNames() {
	zone := b.config.Options.Zone
	if zone == "" || len(b.in.entrances) == 1 {
		return
	}
	named := map[string]bool{}
	for _, e := range b.in.entrances {
		for _, in := range e.list {
			for _, name := range in.hosts {
				ownsHost := b.owners.grant(name, in.Namespace, nil) == mayResolve && !in.isCanary
				if !ownsHost || named[name] || !inDomain(name, zone) {
					continue
				}
				named[name] = true
				if e.Class != nil {
					b.gateways.addName(name, valueOr(e.resolved, gateways.Resolved{}).Assigned)
				}
			}
		}
	}
}

func inDomain(name, domain string) bool { return name == domain || strings.HasSuffix(name, "."+domain) }
