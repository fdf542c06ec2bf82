package ingresses

import (
	"strings"

	"github.com/wherry-project/wherry/internal/routing"
)

// servedPaths is what the Ingresses of a namespace serve on a host.
type servedPaths struct {
	paths  map[string]bool // without a final slash
	widest *routing.Route
}

// warnOfHiddenProtection gives a route a problem if it protects a path on a host that still goes to its namespace's Ingresses, and
// these have neither that path nor that protection. ingressd then refuses the requests instead of passing them to a wider rule.
func (b *gatewayBuilder) warnOfHiddenProtection(r *route, p place, placed []candidate) {
	port := b.listeners[p.listener].port
	h := b.config.Hosts[port.ClassPrefix+p.host]
	if h == nil || !port.ServesIngresses() {
		return
	}
	if b.ingressPaths[h] == nil {
		b.ingressPaths[h] = pathsOf(h)
	}
	served, found := b.ingressPaths[h][r.Namespace]
	if !found {
		return
	}
	for _, c := range placed {
		if !served.paths[strings.TrimSuffix(c.Path, "/")] && !served.widest.HasProtectionsOf(c.Route) {
			b.problems.add(r.ingress, reasonConflict, "the protected path %q is not served while an Ingress has the host; "+
				"move all Ingresses of the host to routes, and delete them", location(p.host, c.Path))
			return
		}
	}
}

// pathsOf returns the paths of a host by namespace.
func pathsOf(h *routing.Host) map[string]servedPaths {
	all := map[string]servedPaths{}
	for _, r := range h.Routes { // the widest is the last
		served := all[r.Source.Namespace]
		if served.paths == nil {
			served.paths = map[string]bool{}
		}
		served.paths[strings.TrimSuffix(r.Path, "/")] = true
		served.widest = r
		all[r.Source.Namespace] = served
	}
	if r := h.Default; r != nil && !all[r.Source.Namespace].paths[""] {
		all[r.Source.Namespace] = servedPaths{all[r.Source.Namespace].paths, r}
	}
	return all
}
