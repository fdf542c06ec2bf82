package movecheck

import (
	"cmp"
	"maps"
	"slices"
	"strings"
)

const (
	traefikRouter = "traefik.ingress.kubernetes.io/router."
	// harmlessMiddlewares lists the types of middlewares that refuse nobody, unless blocksPaths says so.
	harmlessMiddlewares = `addprefix buffering circuitbreaker compress contenttype encodedcharacters errors grpcweb headers
		passtlsclientcert redirectregex redirectscheme replacepathregex retry stripprefix stripprefixregex`
)

// traefik resolves the middlewares and TLS options of one route.
type traefik struct {
	objects []*object // of Traefik's API groups
	proxies []*proxy
	seen    map[*object]bool // chains and parents may form a cycle
}

// guards returns the guards of the route and of its entry points.
func (t *traefik) guards(r *route) (list []guard) {
	names := splitList(r.Annotations[traefikRouter+"middlewares"])
	options := splitList(r.Annotations[traefikRouter+"tls.options"])
	for _, svc := range r.backends {
		names = append(names, splitList(svc.Annotations["traefik.ingress.kubernetes.io/service.middlewares"])...)
	}
	for _, ref := range r.extensionRefs() {
		if text(ref, "kind") == "Middleware" {
			names = append(names, qualified(r.Namespace, ref)...)
		}
	}
	if mentions(r.group, "traefik") {
		names = append(names, qualified(r.Namespace, at(r.spec(), "routes.middlewares")...)...)
		names = append(names, qualified(r.Namespace, at(r.spec(), "routes.services.middlewares")...)...)
		list = t.parentGuards(r)
		options = append(options, qualified(r.Namespace, at(r.spec(), "tls.options")...)...)
		list = append(list, deadEndGuards(r)...)
		list = append(list, matchGuards(strings.Join(texts(r.spec(), "routes.match"), " "))...)
	}
	for _, p := range t.proxies {
		for _, prefix := range entryPoints(p, r.entryPoints(), r.port) {
			names = append(names, splitList(p.options[prefix+"http.middlewares"])...)
			options = append(options, splitList(p.options[prefix+"http.tls.options"])...)
		}
	}
	return slices.Concat(list, t.middlewares(names), t.tlsGuards(r, options))
}

func (r *route) entryPoints() []string {
	return append(splitList(r.Annotations[traefikRouter+"entrypoints"]), texts(r.spec(), "entryPoints")...)
}

// parentGuards returns the guards of the IngressRoutes through which an IngressRoute gets its requests.
func (t *traefik) parentGuards(r *route) (list []guard) {
	for _, name := range qualified(r.Namespace, at(r.spec(), "parentRefs")...) {
		found := t.find(r.Kind, name)
		if len(found) == 0 {
			list = append(list, guard{kind: unknown, source: "its parent " + name + ", which was not read"})
		}
		for _, o := range found {
			if !t.seen[o] {
				t.seen[o] = true
				list = append(list, t.guards(&route{object: o})...)
			}
		}
	}
	return list
}

// defaultEntryPoints returns the entry points of the routes that name none, or nil for all.
func (t *traefik) defaultEntryPoints() (names []string) {
	for _, p := range t.proxies {
		for _, key := range p.keys("entrypoints.") {
			if strings.HasSuffix(key, ".asdefault") && p.options[key] != "false" {
				names = append(names, strings.Split(key, ".")[1])
			}
		}
	}
	return names
}

// entryPointGuards returns a guard for a route that is not on the entry points that face the Internet. Those are the usual ones,
// unless other routes are published by a further entry point.
func (t *traefik) entryPointGuards(r *route, all []*route) []guard {
	names := r.entryPoints()
	if len(names) == 0 {
		names = t.defaultEntryPoints()
	}
	if len(names) == 0 || slices.ContainsFunc(names, isPublic) || !isOneOf(r.Kind, "Ingress IngressRoute") {
		return nil
	}
	source := "Traefik's entry point " + names[0]
	if !slices.ContainsFunc(names, isUsual) {
		return []guard{{kind: private, byEntryPoint: true, source: source}}
	}
	for _, other := range all {
		list := other.entryPoints()
		for _, name := range list {
			mayPublish := slices.ContainsFunc(list, isUsual) || mentions(name, "tunnel cloudflare dmz")
			isFurther := mayPublish && !isUsual(name) && !isPrivate(name) && !slices.Contains(names, name)
			if isFurther || isPublic(name) {
				return []guard{{kind: private, byEntryPoint: true, source: source + ", which the clients of " + name + " do not reach"}}
			}
		}
	}
	for _, p := range t.proxies { // a route that names no entry point may be on these, and the router may forward to them
		for _, key := range p.keys("entrypoints.") {
			if name := strings.Split(key, ".")[1]; isPublic(name) {
				return []guard{{kind: private, byEntryPoint: true, source: source + ", which the clients of " + name + " do not reach"}}
			}
		}
	}
	return nil
}

// publishedPorts has the ports of Traefik's Service for those of its container, as its Helm chart sets them.
var publishedPorts = map[string]string{"8000": "80", "8443": "443"}

// checkListenerPort reports a listener that names a port of Traefik's container. Wherry publishes the listener's own port.
func (s *survey) checkListenerPort(r *route) {
	if published := publishedPorts[r.port]; published != "" && r.owner != nil && mentions(r.controller, "traefik") {
		s.report.add(NeedsSetting, r.owner, "listens on %s, which Traefik's Service usually publishes as %s; change the listener's port "+
			"to %[2]s, also in the routes' parentRefs", r.port, published)
	}
}

func isUsual(entryPoint string) bool { return isOneOf(entryPoint, "web websecure http https") }

func splitList(list string) []string { return strings.Fields(strings.ReplaceAll(list, ",", " ")) }

// qualified returns the names by which annotations and flags would mean the objects of some references.
func qualified(namespace string, refs ...any) (names []string) {
	for _, ref := range refs {
		name := text(ref, "name")
		if !strings.Contains(name, "@") {
			name = cmp.Or(text(ref, "namespace"), namespace) + "-" + name + "@kubernetescrd"
		}
		names = append(names, name)
	}
	return names
}

// entryPoints returns the prefixes of the options of a route's entry points. A route that names none is on all; a listener is on the
// entry point with its port.
func entryPoints(p *proxy, wanted []string, port string) []string {
	var all, chosen []string
	for _, key := range p.keys("entrypoints.") {
		name := strings.Split(key, ".")[1]
		prefix := "entrypoints." + name + "."
		all = append(all, prefix)
		hasPort := port != "" && strings.HasSuffix(strings.TrimSuffix(p.options[prefix+"address"], "/tcp"), ":"+port)
		if hasPort || slices.ContainsFunc(wanted, func(w string) bool { return strings.EqualFold(w, name) }) {
			chosen = append(chosen, prefix)
		}
	}
	if len(wanted)+len(chosen) == 0 {
		return slices.Compact(all)
	}
	return slices.Compact(chosen)
}

// find returns the objects with a qualified name. The name is ambiguous, because a namespace may contain hyphens.
func (t *traefik) find(kind, name string) []*object {
	return slices.DeleteFunc(slices.Clone(t.objects), func(o *object) bool {
		return !strings.HasPrefix(o.Kind, kind) || o.Namespace+"-"+o.Name+"@kubernetescrd" != name
	})
}

func (t *traefik) middlewares(names []string) (list []guard) {
	for _, name := range names {
		found := t.find("Middleware", name)
		if len(found) == 0 {
			list = append(list, t.fileMiddleware(name)...)
		}
		for _, o := range found {
			if !t.seen[o] {
				t.seen[o] = true
				list = append(list, middlewareGuards(o)...)
				list = append(list, t.middlewares(qualified(o.Namespace, at(o.spec(), "chain.middlewares")...))...)
			}
		}
	}
	return list
}

// fileMiddleware returns the guards of a middleware that is no object.
func (t *traefik) fileMiddleware(name string) (list []guard) {
	prefix := "http.middlewares." + strings.ToLower(strings.TrimSuffix(name, "@file")) + "."
	var keys, headers []string
	for _, p := range t.proxies {
		keys = append(keys, p.keys(prefix)...)
		headers = append(headers, splitList(p.options[prefix+"forwardauth.authresponseheaders"])...)
	}
	if len(keys) == 0 {
		return unreadMiddleware(name)
	}
	for _, key := range keys {
		kind, _, _ := strings.Cut(strings.TrimPrefix(key, prefix), ".")
		blocks := func(p *proxy) bool {
			return blocksPaths(kind, p.options[prefix+kind+".regex"], p.options[prefix+kind+".replacement"])
		}
		if !isOneOf(kind, harmlessMiddlewares) || slices.ContainsFunc(t.proxies, blocks) {
			list = append(list, guardsOrUnknown("the middleware "+name, kind)...)
		}
	}
	return withHeaders(list, headers)
}

// unreadMiddleware guesses the guards of a middleware from its name. authentik, for example, creates its Middleware at run time.
func unreadMiddleware(name string) []guard {
	unread := guard{kind: unknown, source: "the middleware " + name + ", which was not read"}
	guess := guard{kind: login, source: unread.source, isGuess: true}
	switch {
	case !namesAuthentication().MatchString(name):
		return []guard{unread}
	case namesNetworks().MatchString(name): // it may be either, as in the namespace auth, so the route needs both
		return []guard{guess, unread}
	default:
		return []guard{guess}
	}
}

// middlewareGuards does not follow chains.
func middlewareGuards(o *object) (list []guard) {
	for _, kind := range slices.Sorted(maps.Keys(o.spec())) {
		switch config := o.spec()[kind]; {
		case blocksPaths(strings.ToLower(kind), text(config, "regex"), text(config, "replacement")):
			list = append(list, guard{kind: unknown, source: o.String()})
		case kind == "chain", isOneOf(strings.ToLower(kind), harmlessMiddlewares):
		case kind == "forwardAuth":
			g := serverGuard(o.String(), text(config, "address"))
			g.forwards = true
			g.headers = texts(config, "authResponseHeaders")
			list = append(list, g)
		case has(config, "sourceRange"):
			list = append(list, listGuards(allowList, o.String(), texts(config, "sourceRange")...)...)
		case kind == "plugin": // its name says more than its options, which have keys and lists for other purposes
			plugins, _ := config.(map[string]any)
			for name, options := range plugins {
				// Values do not count: a login may exempt /robots.txt.
				fields, _ := options.(map[string]any)
				if len(guardsIn("", name)) == 0 && mentions(encode(slices.Collect(maps.Keys(fields))), "robots crowdsec") {
					list = append(list, guard{kind: filter, source: o.String()})
				} else {
					list = append(list, guardsOrUnknown(o.String(), name)...)
				}
			}
		default:
			list = append(list, guardsOrUnknown(o.String(), kind)...)
		}
	}
	return list
}

func (t *traefik) tlsGuards(r *route, names []string) (list []guard) {
	names = slices.DeleteFunc(names, func(name string) bool { return name == "default" })
	var options []*object
	for _, name := range names {
		found := t.find("TLSOption", name)
		options = append(options, found...)
		if len(found) == 0 {
			list = append(list, guard{kind: unknown, source: "the TLS options " + name + ", which were not read"})
		}
	}
	mayBeTraefiks := r.class == nil || r.hasMoved() || mentions(r.controller, "traefik")
	for _, o := range t.objects {
		if len(names) == 0 && mayBeTraefiks && o.Kind == "TLSOption" && o.Name == "default" {
			options = append(options, o)
		}
	}
	for _, o := range options {
		if strings.HasPrefix(text(o.spec(), "clientAuth.clientAuthType"), "Require") {
			list = append(list, guard{kind: certificate, source: o.String()})
		}
	}
	for _, p := range t.proxies {
		if len(p.keys("tls.options.default.clientauth.")) > 0 {
			list = append(list, guard{kind: certificate, source: "the default TLS options of " + p.String()})
		}
	}
	return list
}
