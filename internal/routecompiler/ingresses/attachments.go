package ingresses

import (
	"cmp"
	"slices"
	"strings"

	networkingv1 "k8s.io/api/networking/v1"
	gatewayv1 "sigs.k8s.io/gateway-api/apis/v1"

	"github.com/wherry-project/wherry/internal/routecompiler/gateways"
	"github.com/wherry-project/wherry/internal/routecompiler/gateways/routes"
	"github.com/wherry-project/wherry/internal/routing"
)

const (
	// hostSize covers the key and the certificate of a listener's host.
	hostSize = 768
	// maxBlocks limits the hosts that the refused routes of a namespace block. Beyond it, all its routes answer 503.
	maxBlocks = 256

	replacePolicy = "protect the application with annotations on its route or its Gateway, then delete the policy"
)

// route is a route of the Gateway API during one call of Compile.
type route struct {
	*gateways.Route
	*ingress
	places []place
}

// place is a host of a listener.
type place struct {
	listener *gateways.Listener
	host     string
	// written is the route's host name from which host follows.
	written string
	// claimed means that the host enters the record of owners.
	claimed bool
}

// listenerHost is the routing.Host of a listener under construction.
type listenerHost struct {
	candidates []candidate
	// blocks has a route for each namespace whose refused route protects the host.
	blocks []*routing.Route
}

// candidate is a match of a route on a host.
type candidate struct {
	*routing.Route
	match   *routes.Match
	from    *route
	written string
}

// startsRoute reports whether a candidate is the first of its route. Until they are sorted, a route's candidates are adjacent.
func startsRoute(list []candidate, i int) bool { return i == 0 || list[i-1].from != list[i].from }

// readRoutes finds the hosts of the routes, and reads their annotations.
func (c *Compiler) readRoutes(model *gateways.Model) []*route {
	list := make([]*route, 0, len(model.Routes))
	for _, spec := range model.Routes {
		if len(spec.Spec.Hostnames) == 0 { // Wherry has no class
			continue
		}
		r := &route{Route: spec, places: placesOf(spec)}
		var hosts []string
		for _, p := range r.places {
			if p.claimed {
				hosts = append(hosts, p.host)
			}
		}
		slices.Sort(hosts)
		hosts = slices.Compact(hosts)
		r.ingress = c.ingresses.GetVariant(spec.Object, strings.Join(hosts, ","), func() *ingress { return parseRoute(spec, hosts) })
		list = append(list, r)
	}
	return list
}

// placesOf returns the hosts of a route on the listeners that take names. A route without host names claims only the exact name
// of a listener, and only if it does more than redirect.
func placesOf(r *gateways.Route) (places []place) {
	hasBackend := forwards(r)
	var seen map[*gateways.Listener]bool // parents may overlap
	if len(r.Parents) > 1 {
		seen = map[*gateways.Listener]bool{}
	}
	for _, parent := range r.Parents {
		for _, l := range parent.Listeners {
			if l.Socket == nil || seen[l] {
				continue
			}
			if seen != nil {
				seen[l] = true
			}
			first := len(places)
			for _, written := range r.Spec.Hostnames {
				host, ok := gateways.Intersect(l.Hostname, written)
				if !ok || slices.ContainsFunc(places[first:], func(p place) bool { return p.host == host }) {
					continue
				}
				claimed := l.Unreserved.Allows(host)
				if written == routing.AnyHost {
					claimed = claimed && hasBackend && isExact(host)
				}
				places = append(places, place{l, host, written, claimed})
			}
		}
	}
	return places
}

func parseRoute(r *gateways.Route, hosts []string) *ingress {
	in := &ingress{Ingress: &networkingv1.Ingress{ObjectMeta: r.Object.ObjectMeta}, routeKind: r.Source.Kind, hosts: hosts}
	in.retains = slices.DeleteFunc(slices.Concat(hosts, r.Spec.Hostnames), func(name string) bool { return name == routing.AnyHost })
	in.readAnnotations()
	in.route.Source = r.Source
	in.size += encodedSize(in.route, in.realm, in.authSecret)
	for _, message := range r.Spec.Notices {
		in.findings.add(gateways.ReasonIgnored, "%s", message)
	}
	return in
}

// isProtected reports whether all rules of the route have a protection, or need one.
func (r *route) isProtected() bool { return r.protected() || r.Protection != "" || r.Required }

// mightRefuse reports whether the route refuses some requests, or might be meant to.
func (r *route) mightRefuse() bool {
	return r.isProtected() || slices.ContainsFunc(r.Spec.Rules, func(rule routes.Rule) bool { return rule.Protects() })
}

// addListenerRoutes adds the routes to the hosts of their listeners. Where routes compete, the older wins.
func (b *gatewayBuilder) addListenerRoutes() {
	for _, r := range b.routes {
		r.Outcome = gateways.Outcome{}
		r.Replaced = false
		if len(r.Parents) == 0 {
			continue
		}
		if r.Excess && r.mightRefuse() {
			b.blocks[r.Namespace] = maxBlocks + 1
		}
		shared, size := b.auth.sharedRoute(r.ingress)
		// The multiplication is counted before anything is built. A route without a place has backends to resolve, too.
		size = max(len(r.places), 1) * (hostSize + r.Spec.Size + r.Spec.Matches*(routeSize+size))
		served := b.budget.reserve(r.Namespace, size)
		if served {
			b.addListenerRoute(r, shared)
		} else {
			b.refuseRoute(r)
		}
		b.addAttachments(r, served)
	}
	for _, g := range b.model.Gateways {
		for _, s := range g.Sockets {
			for _, spec := range s.Listeners {
				b.finishListener(spec, b.listeners[spec])
			}
		}
	}
}

func (l *listener) host(name string) *listenerHost {
	if l.hosts[name] == nil {
		l.hosts[name] = &listenerHost{}
	}
	return l.hosts[name]
}

func (b *gatewayBuilder) addListenerRoute(r *route, shared *routing.Route) {
	candidates := b.translate(r, shared)
	var protected, unprotected bool
	lacksPlace := r.LacksListener
	for _, p := range r.places {
		if !b.owners.servable(r, p) {
			lacksPlace = true
			if p.listener.Guest {
				b.problems.outage(r.ingress, ReasonHost, "host %s is not served: %s", p.host, b.owners.withheld(p.listener, p.host))
			}
			continue
		}
		placed := b.placed(r, p, candidates)
		b.warnOfHiddenPaths(r, p, placed)
		h := b.listeners[p.listener].host(p.host)
		for _, c := range placed {
			h.candidates = append(h.candidates, c)
			protected = protected || hasProtection(c.Route)
			unprotected = unprotected || !hasProtection(c.Route)
		}
	}
	// A place that is missing now may return without a guard, so only the route's own protection counts for it.
	if lacksPlace && slices.ContainsFunc(candidates, func(c candidate) bool { return !hasProtection(c.Route) }) {
		unprotected = true
	}
	r.Replaced = protected && !unprotected
	for _, parent := range r.Parents {
		b.warnOfOpenListener(r, shared, parent.Listeners)
	}
}

// warnOfOpenListener gives a route a problem if one of its references means several listeners, and one of them leads around the
// protection of another. The usual case is a login on port 443, and none on port 80.
func (b *gatewayBuilder) warnOfOpenListener(r *route, shared *routing.Route, listeners []*gateways.Listener) {
	if len(listeners) < 2 || !forwards(r.Route) {
		return
	}
	annotated := func(has func(*routing.Route) bool) func(*gateways.Listener) bool {
		return func(l *gateways.Listener) bool {
			return has(shared) || slices.ContainsFunc(b.listeners[l].guards, func(g *guard) bool { return has(&g.route) })
		}
	}
	protections := []struct {
		name      string
		appliesOn func(*gateways.Listener) bool
	}{
		{"authentication", annotated(hasLogin)},
		{"client certificates", checksCertificates},
		{"allow list", annotated(func(r *routing.Route) bool { return len(r.Allow) > 0 })},
		{"deny list", annotated(func(r *routing.Route) bool { return len(r.Deny) > 0 })},
	}
	for _, protection := range protections {
		var with, without *gateways.Listener
		for _, l := range listeners {
			switch {
			case b.listeners[l] == nil:
			case protection.appliesOn(l):
				with = l
			default: // also with a redirect to HTTPS, which ACME's challenges and trusted proxies pass
				without = l
			}
		}
		if with != nil && without != nil {
			b.problems.add(r.ingress, reasonOpenListener, "the listener %s serves the route without the %s of the listener %s; "+
				"in spec.parentRefs, name each listener that is meant by its sectionName", without.Name, protection.name, with.Name)
			return
		}
	}
}

// forwards reports whether a route has a backend.
func forwards(r *gateways.Route) bool {
	return slices.ContainsFunc(r.Spec.Rules, func(rule routes.Rule) bool { return len(rule.Backends) > 0 })
}

// placed returns the candidates of a route as they are served on one of its hosts.
func (b *gatewayBuilder) placed(r *route, p place, candidates []candidate) []candidate {
	guards := b.listeners[p.listener].guards
	if r.Required {
		guards = nest([]*guard{formerPolicy("the route", nginx)}, guards)
	}
	out := make([]candidate, len(candidates))
	var faults []routes.Fault
	for i, c := range candidates {
		var closed closure
		c.written = p.written
		c.Route, closed = guarded(c.Route, guards, b.budget)
		switch {
		case closed.fault != "":
			fault := routes.Faultf(gatewayv1.RouteReasonUnsupportedValue, "%s, so %s there; %s",
				closed.fault, r.outageText(), closed.remedy)
			faults = append(faults, fault)
			b.problems.outage(r.ingress, reasonPolicy, "%s", fault.Message)
		case r.authAtHost && !isExact(p.host):
			c.Route = unavailable(c.Route, clientChoosesServer)
			b.problems.outage(r.ingress, reasonInvalid, "%s, so the requests for %s answer 503; name the server in auth-url",
				clientChoosesServer, describe(p.host))
		case p.listener.Protocol == routing.ListenerPassthrough:
			c.Route = withoutVerification(c.Route)
		}
		out[i] = c
	}
	if len(faults) > 0 && len(faults) == len(out) {
		if r.Closed == nil {
			r.Closed = map[*gateways.Listener]routes.Fault{}
		}
		r.Closed[p.listener] = faults[0]
	}
	return out
}

// unavailable returns a route that takes the same requests as r, and answers 503.
func unavailable(r *routing.Route, reason string) *routing.Route {
	return &routing.Route{Source: r.Source, Path: r.Path, Match: r.Match, Conditions: r.Conditions, Unavailable: reason}
}

// withoutVerification returns a route that forwards the client's own TLS.
func withoutVerification(r *routing.Route) *routing.Route {
	out := *r
	out.Backends = slices.Clone(r.Backends)
	for i := range out.Backends {
		out.Backends[i].Verify = false
		out.Backends[i].Protocol = routing.HTTP
	}
	return &out
}

// refuseRoute handles a route that exceeds its namespace's limit. The requests of a protected route must not reach other routes
// of its namespace, nor less specific hosts. The routes of other namespaces on the same host are not disturbed.
func (b *gatewayBuilder) refuseRoute(r *route) {
	r.Refusal = routes.Faultf(reasonLimit, "the route is not served: %s; remove some", tooLarge)
	if r.mightRefuse() {
		r.Refusal = routes.Faultf(reasonLimit, "the route is protected and cannot be served, so its hosts answer 503: %s; remove some",
			tooLarge)
		for _, p := range r.places {
			if !b.owners.servable(r, p) || b.blocks[r.Namespace] > maxBlocks {
				continue
			}
			if h := b.listeners[p.listener].host(p.host); !h.blocked(r.Namespace) {
				b.blocks[r.Namespace]++
				h.blocks = append(h.blocks, &routing.Route{Source: r.Source, Path: "/", Match: routing.Prefix, Unavailable: tooLarge})
			}
		}
	}
	b.problems.outage(r.ingress, reasonLimit, "%s", r.Refusal.Message)
}

func (h *listenerHost) blocked(namespace string) bool {
	return slices.ContainsFunc(h.blocks, func(r *routing.Route) bool { return r.Source.Namespace == namespace })
}

func (b *gatewayBuilder) addAttachments(r *route, served bool) {
	a := gateways.Attachment{Route: r.Object}
	for _, rule := range r.Spec.Rules {
		if !served { // the namespace may have any number of such routes
			break
		}
		for _, backend := range rule.Backends {
			if key, fault := b.model.Service(r.Route, backend.Ref, ""); !fault.Exists() && !slices.Contains(a.Services, key) {
				a.Services = append(a.Services, key)
			}
		}
	}
	for i, parent := range r.Parents {
		if slices.ContainsFunc(r.Parents[:i], func(earlier *gateways.Parent) bool { return earlier.Gateway == parent.Gateway }) {
			continue
		}
		a.Gateway = parent.Gateway.Key()
		a.HostKeys = nil
		for _, p := range r.places {
			l := p.listener
			openOnGateway := l.Gateway == parent.Gateway && l.Socket.PodPort != 0
			if served && openOnGateway && b.owners.servable(r, p) {
				a.HostKeys = append(a.HostKeys, routing.HostKey(l.Socket.PodPort, l.Hostname, p.host))
			}
		}
		b.attachments = append(b.attachments, a)
	}
}

// finishListener orders the routes of a listener's hosts, and adds the hosts to the Config.
func (b *gatewayBuilder) finishListener(spec *gateways.Listener, l *listener) {
	names := make([]string, 0, len(l.hosts))
	for name := range l.hosts {
		names = append(names, name)
	}
	slices.Sort(names) // since the Problems of a route are limited
	isStream := l.Protocol != routing.ListenerHTTP && l.Protocol != routing.ListenerHTTPS
	for _, name := range names {
		h := l.hosts[name]
		out := &routing.Host{}
		b.warnOfSharing(name, h.candidates)
		if !spec.Managed && len(l.KeyPairs) > 0 {
			b.certificates.warnOfCertificate(spec, l, name, h.candidates)
		}
		for _, c := range b.winners(name, h.candidates) {
			if h.blocked(c.from.Namespace) || b.blocks[c.from.Namespace] > maxBlocks {
				c.Route = unavailable(c.Route, tooLarge)
				b.problems.outage(c.from.ingress, reasonLimit,
					"a protected route of the namespace cannot be served, so %s: %s; remove some", c.from.outageText(), tooLarge)
			}
			out.Routes = append(out.Routes, c.Route)
		}
		out.Routes = append(out.Routes, h.blocks...)
		if isStream {
			out.Routes = out.Routes[:min(len(out.Routes), 1)]
		}
		if spec.Managed && l.Unavailable == "" {
			b.certificates.manage(spec, l, name, out)
		}
		if len(out.Routes) > 0 && spec.Socket.PodPort != 0 {
			b.config.Hosts[routing.HostKey(spec.Socket.PodPort, l.Hostname, name)] = out
		}
	}
}

// winners sorts the candidates of a host by precedence, and drops those whose requests all go to an earlier one.
func (b *gatewayBuilder) winners(name string, list []candidate) []candidate {
	if len(list) < 2 {
		return list
	}
	slices.SortStableFunc(list, func(x, y candidate) int {
		return cmp.Or(x.match.Compare(y.match), gateways.CompareHostnames(x.written, y.written))
	})
	first := make(map[string]candidate, len(list))
	out := list[:0]
	for _, c := range list {
		winner, taken := first[c.match.Key]
		switch {
		case !taken:
			first[c.match.Key] = c
		case winner.from != c.from && winner.written == c.written:
			b.problems.add(c.from.ingress, reasonConflict, "%q is already in the older %s %s/%s with the same match, which is served "+
				"instead; remove one of them", location(name, c.Path), winner.Source.Kind, winner.Source.Namespace, winner.Source.Name)
		}
		if !taken || c.staysBehind(winner) {
			out = append(out, c)
		}
	}
	return out
}

// staysBehind reports whether a candidate is needed although another has the same match. The winner's namespace can make ingressd
// skip its routes, by costly expressions. The requests that the candidate refuses must not reach a wider route then.
func (c candidate) staysBehind(winner candidate) bool {
	refuses := c.from.mightRefuse() || len(c.Backends) == 0
	return refuses && c.from.Namespace != winner.from.Namespace
}

// warnOfSharing tells the routes of a host if another namespace uses it without the owner's consent.
func (b *gatewayBuilder) warnOfSharing(name string, list []candidate) {
	h := b.owners.hosts[name]
	if h == nil || name == routing.AnyHost {
		return
	}
	var guest *route
	for i, c := range list {
		// A catch-all route is meant to cover the hosts of others. On a listener for one name, it competes for that name.
		competes := isExact(name) && forwards(c.from.Route)
		isCatchAll := c.written == routing.AnyHost && !competes
		if h.admits(c.from.Namespace) || isCatchAll || !startsRoute(list, i) {
			continue
		}
		guest = cmp.Or(guest, c.from)
		b.problems.add(c.from.ingress, ReasonHostShared, "host %s belongs to the namespace %s, which keeps its name in the home zone, and "+
			"whose routes on this listener are merged with this route; use another host, or have that namespace's route or Ingress "+
			"annotated with %s: %s", name, h.owner, shareHosts, c.from.Namespace)
	}
	for i, c := range list {
		if guest != nil && c.from.Namespace == h.owner && startsRoute(list, i) {
			b.problems.add(c.from.ingress, ReasonHostShared, "the %s %s/%s uses the host %s too, and is merged with this route; have the "+
				"listener's allowedRoutes narrowed, or consent with the annotation %s: %s", guest.routeKind, guest.Namespace, guest.Name,
				name, shareHosts, guest.Namespace)
		}
	}
}
