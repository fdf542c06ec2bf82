package ingresses

import (
	"cmp"
	"strings"

	"github.com/wherry-project/wherry/internal/routing"
)

// servedPaths is what the Ingresses of a namespace serve on a host.
type servedPaths struct {
	// paths and prefixes have no final slash. A default backend counts as the prefix of the root.
	paths         map[string]bool
	prefixes      map[string]*routing.Route
	widest        *routing.Route
	hasExpression bool
}

// widerRule returns the rule with the longest prefix of a path, or nil. It tries only the first few elements, since a path may have
// a thousand.
func (s *servedPaths) widerRule(path string) (found *routing.Route) {
	const maxElements = 16
	elements := strings.SplitN(path, "/", maxElements)
	found = s.prefixes[""] // also for an expression, which need not begin with a slash
	for n := 1; n < len(elements); n++ {
		found = cmp.Or(s.prefixes[strings.Join(elements[:n], "/")], found)
	}
	return found
}

// warnOfHiddenPaths gives a route a problem if its host still goes to its namespace's Ingresses, and one of its paths fails there:
// with 404 if no wider rule takes the path, and with 503 if that rule lacks the route's protection.
func (b *gatewayBuilder) warnOfHiddenPaths(r *route, p place, placed []candidate) {
	port := b.listeners[p.listener].port
	h := b.config.Hosts[port.ClassPrefix+p.host]
	if h == nil || !port.ServesIngresses() || !forwards(r.Route) {
		return
	}
	if b.ingressPaths[h] == nil {
		b.ingressPaths[h] = pathsOf(h)
	}
	served := b.ingressPaths[h][r.Namespace]
	if served == nil || served.hasExpression { // the text of an expression does not tell which paths it serves
		return
	}
	for _, c := range placed {
		wider := served.widerRule(c.Path)
		widerServes := wider != nil && wider.HasProtectionsOf(c.Route)
		if !served.paths[strings.TrimSuffix(c.Path, "/")] && !widerServes {
			b.problems.add(r.ingress, reasonConflict, "%q is not served while the Ingress %s has the host; move all Ingresses of the "+
				"host to routes, and delete them", location(p.host, c.Path), served.widest.Source.Name)
			return
		}
	}
}

// pathsOf returns the paths of a host by namespace.
func pathsOf(h *routing.Host) map[string]*servedPaths {
	all := map[string]*servedPaths{}
	add := func(r *routing.Route) {
		served := all[r.Source.Namespace]
		if served == nil {
			served = &servedPaths{paths: map[string]bool{}, prefixes: map[string]*routing.Route{}}
			all[r.Source.Namespace] = served
		}
		if served.prefixes[""] == nil { // the routes are sorted, the widest last
			served.widest = r
		}
		path := strings.TrimSuffix(r.Path, "/")
		served.paths[path] = true
		if r.Match != routing.Exact && served.prefixes[path] == nil {
			served.prefixes[path] = r
		}
		served.hasExpression = served.hasExpression || r.Match == routing.Regexp
	}
	for _, r := range h.Routes {
		add(r)
	}
	if h.Default != nil {
		add(h.Default)
	}
	return all
}
