package ingresses

import (
	"strings"

	"github.com/wherry-project/wherry/internal/routing"
)

// pathsByNamespace has the paths of a host's routes, without a final slash.
type pathsByNamespace map[string]map[string]bool

// warnOfHiddenProtection gives a route a problem if it protects a path on a host that still goes to its namespace's Ingresses, and no
// Ingress has that path. ingressd then refuses the requests instead of passing them to a wider rule.
func (b *gatewayBuilder) warnOfHiddenProtection(r *route, p place, candidates []candidate) {
	port := b.listeners[p.listener].port
	h := b.config.Hosts[port.ClassPrefix+p.host]
	if h == nil || !port.ServesIngresses() || !r.mightRefuse() {
		return
	}
	if b.ingressPaths[h] == nil {
		b.ingressPaths[h] = pathsOf(h)
	}
	served := b.ingressPaths[h][r.Namespace]
	if served == nil {
		return
	}
	for _, c := range candidates {
		if !served[strings.TrimSuffix(c.Path, "/")] {
			b.problems.add(r.ingress, reasonConflict, "the protected path %q is not served while an Ingress has the host; "+
				"move all Ingresses of the host to routes, and delete them", location(p.host, c.Path))
			return
		}
	}
}

func pathsOf(h *routing.Host) pathsByNamespace {
	paths := pathsByNamespace{}
	if h.Default != nil {
		paths[h.Default.Source.Namespace] = map[string]bool{}
	}
	for _, r := range h.Routes {
		namespace := r.Source.Namespace
		if paths[namespace] == nil {
			paths[namespace] = map[string]bool{}
		}
		paths[namespace][strings.TrimSuffix(r.Path, "/")] = true
	}
	return paths
}
