package ingresses

import (
	"slices"

	networkingv1 "k8s.io/api/networking/v1"

	"github.com/wherry-project/wherry/internal/routing"
)

const clientChoosesServer = "$host in auth-url lets the client choose the server, since the route is not for one host"

// entry is a route and its origin. The rule of a default backend is nil.
type entry struct {
	*routing.Route
	in   *ingress
	rule *rule
}

// ingressBuilder turns the rules of Ingresses into routes, and adds their hosts to the Config.
type ingressBuilder struct {
	owners       *hostOwners
	backends     *backendSet
	certificates *certificateSet
	auth         *authResolver
	budget       *budget
	problems     *problemLog

	finished map[string]*routing.Host // Config.Hosts
}

// addRoutes adds the routes of Ingresses. Where Ingresses compete, the first in the list wins.
func (b *ingressBuilder) addRoutes(list []*ingress) {
	var mains, canaries []*ingress
	var catchAll []entry
	for _, in := range list {
		if in.isCanary {
			canaries = append(canaries, in)
			continue
		}
		shared, size := b.auth.sharedRoute(in)
		routes := len(in.rules)
		if in.Spec.DefaultBackend != nil {
			routes += len(in.hosts) + 1
		}
		size = routes*(routeSize+size) + in.pathSize
		if len(in.secrets) > 0 {
			size += len(in.hosts) * routeSize
		}
		if !b.budget.reserve(in.Namespace, size) {
			b.refuse(in)
			continue
		}
		mains = append(mains, in)
		b.addIngress(in, shared)
		b.certificates.offerAll(in)
		if in.Spec.DefaultBackend != nil && !in.authAtHost {
			catchAll = append(catchAll, entry{Route: shared, in: in})
		}
	}
	// The default backend of an Ingress for certain hosts gets unknown hosts only if no Ingress is meant for all hosts.
	if h := b.owners.hosts[routing.AnyHost]; h.Default == nil && len(catchAll) > 0 {
		b.addDefault(h, catchAll[0].in, catchAll[0].Route)
	}
	b.certificates.borrow()
	b.certificates.report()
	for _, in := range mains {
		for _, name := range in.hosts { // not in the order of the map, since the Problems of an Ingress are limited
			if h := b.owners.hosts[name]; h != nil && b.finished[name] == nil {
				b.finish(h)
			}
		}
	}
	for name, h := range b.owners.hosts {
		if b.finished[name] == nil {
			b.finish(h)
		}
	}
	b.addCanaries(canaries)
	if h := b.owners.hosts[routing.AnyHost]; len(h.Routes) == 0 && h.Default == nil && h.KeyPair == "" {
		delete(b.finished, routing.AnyHost)
	}
}

// refuse handles an Ingress that exceeds its namespace's limit. Its protected paths must not reach other routes.
func (b *ingressBuilder) refuse(in *ingress) {
	if !in.protected() {
		b.problems.add(in, reasonLimit, "the Ingress is not served: %s; remove some", tooLarge)
		return
	}
	b.problems.outage(in, reasonLimit, "the Ingress is protected and cannot be served, so its hosts answer 503: %s; remove some", tooLarge)
	for _, name := range in.hosts {
		if h := b.owners.admitted(in, name); h != nil && !h.blocks(in.Namespace) {
			h.blocked = append(h.blocked, in.Namespace)
			h.Routes = append(h.Routes, &routing.Route{Source: in.route.Source, Path: "/", Match: routing.Prefix, Unavailable: tooLarge})
		}
	}
}

// blocks reports whether a namespace's paths answer 503. All requests for an exact host admit the same namespaces.
func (h *host) blocks(namespace string) bool {
	if isExact(h.name) {
		return len(h.blocked) > 0
	}
	return slices.Contains(h.blocked, namespace)
}

func (b *ingressBuilder) addIngress(in *ingress, shared *routing.Route) {
	for i := range in.rules {
		rule := &in.rules[i]
		if h := b.owners.admitted(in, rule.host); h != nil {
			h.entries = append(h.entries, entry{b.route(h, in, shared, rule, &rule.spec.Backend), in, rule})
		}
	}
	for _, name := range in.hosts {
		if h := b.owners.admitted(in, name); h != nil && in.Spec.DefaultBackend != nil {
			b.addDefault(h, in, shared)
		}
	}
}

func (b *ingressBuilder) addDefault(h *host, in *ingress, shared *routing.Route) {
	r := b.route(h, in, shared, nil, in.Spec.DefaultBackend)
	if h.Default == nil {
		h.Default = r
		h.fallback = entry{Route: r, in: in}
	} else if r.Backend != h.Default.Backend || r.Redirect != nil || in.protected() {
		b.problems.add(in, reasonConflict, "spec.defaultBackend: %s has the default backend of the older Ingress %s/%s, which is served "+
			"instead; remove one of them", describe(h.name), h.fallback.in.Namespace, h.fallback.in.Name)
	}
}

// describe names a host in messages.
func describe(name string) string {
	if name == routing.AnyHost {
		return "the catch-all host"
	}
	return "host " + name
}

// route returns a new route for a rule or, if rule is nil, for a default backend.
func (b *ingressBuilder) route(h *host, in *ingress, shared *routing.Route, rule *rule, ref *networkingv1.IngressBackend) *routing.Route {
	r := *shared
	fail := func(reason string) {
		if r.Unavailable == "" {
			r.Unavailable = reason
		}
	}
	written := "/"
	if rule != nil {
		written = rule.spec.Path
		r.Path = rule.pattern
		r.Match = rule.match
		fail(rule.unavailable)
	}
	if !rewrites(r.Rewrite, written) {
		r.Rewrite = ""
	}
	if in.authAtHost && !isExact(h.name) {
		fail(clientChoosesServer)
		b.problems.outage(in, reasonInvalid, "%s, so the routes of %s answer 503; name the server in auth-url", clientChoosesServer,
			describe(h.name))
	}
	if _, isBlocked := in.Annotations[blocked]; isBlocked || r.Redirect != nil {
		return &r // manifests name any Service here, often a missing one
	}
	target := b.backends.backend(in.Namespace, ref)
	r.Backend = target.key
	r.Affinity = in.affinityFor(&r)
	fail(target.fault)
	if target.fault != "" {
		b.problems.outage(in, reasonBackend, "%s, so its routes answer 503; %s", target.fault, target.remedy)
		return &r
	}
	b.backends.applyService(in, &r, target)
	if r.Unavailable == "" {
		b.backends.connections.add(in, target.service, target.port)
	}
	return &r
}

// affinityFor returns the Ingress's session affinity on a route, or nil. By default, the cookie has the route's path.
func (in *ingress) affinityFor(r *routing.Route) *routing.Affinity {
	if !in.sticky {
		return nil
	}
	a := in.affinity
	if a.Path == "" {
		a.Path = r.Path
		if r.Path == "" || r.Match == routing.Regexp {
			a.Path = "/"
		}
	}
	return &a
}

// finish orders the routes of a host, resolves their conflicts, and adds the host to the Config.
func (b *ingressBuilder) finish(h *host) {
	if h.routesOnly {
		return
	}
	b.finished[h.name] = h.Host
	slices.SortStableFunc(h.entries, func(x, y entry) int { return x.rule.compare(y.rule) })
	retained := h.entries[:0]
	first := 0 // retained[first:] have the same path
	for _, e := range h.entries {
		if len(retained) == 0 || retained[first].rule.compare(e.rule) != 0 {
			first = len(retained)
		} else {
			winner := retained[first].in
			b.problems.add(e.in, reasonConflict, "path %q is already in the Ingress %s/%s, whose route is served instead; remove one of "+
				"them, or make one a canary", location(h.name, e.rule.path), winner.Namespace, winner.Name)
			// The loser stays if it gets requests that the winner does not, which might otherwise reach an unprotected route:
			// those that only its kind of match accepts, or those for a host that admits only its namespace.
			if slices.ContainsFunc(retained[first:], func(k entry) bool {
				sameNames := isExact(h.name) || k.in.Namespace == e.in.Namespace
				return k.Match == e.Match && sameNames
			}) {
				continue
			}
		}
		retained = append(retained, e)
		h.Routes = append(h.Routes, e.Route)
		h.redirect(e)
	}
	h.entries = retained
	if h.Default != nil {
		h.redirect(h.fallback)
	}
}

// redirect makes a route redirect to HTTPS if its namespace, or the host's owner, asks for TLS on the host.
func (h *host) redirect(e entry) {
	wantsTLS := slices.Contains(h.secured, e.in.Namespace) || slices.Contains(h.secured, h.owner)
	if e.in.sslRedirect && wantsTLS {
		e.RedirectToHTTPS = true
	}
}
