package movecheck

import (
	"slices"
	"strconv"
	"strings"
)

// checkPrecedence reports a protected Ingress that would lose requests to a less protected Ingress. Traefik chooses the router with
// the highest priority, whereas Wherry prefers the more specific host, and then the longer path.
func (s *survey) checkPrecedence(r *route) {
	if r.resource != ingressResource || !s.isServedByTraefik(r) {
		return
	}
	for _, other := range s.routes {
		if !s.isBeside(r, other) || !other.admitsMoreThan(r) {
			continue
		}
		if host := s.coveredHost(r, other); host != "" && !s.isRepeatedFor(r, host) {
			s.report.add(Open, r, "would not get the requests for %s, which %s serves with less protection; first add a rule for that "+
				"host, or protect that Ingress in the same way", host, other.object)
		}
		if r.outranks(other) {
			s.report.add(Open, r, "Wherry ignores router.priority, so %s would get some of its requests with less protection; first "+
				"protect that Ingress in the same way, or delete it", other.object)
		}
	}
}

// isBeside reports whether other is an Ingress that would be served at the same address as r.
func (s *survey) isBeside(r, other *route) bool {
	return other.resource == ingressResource && s.entrance(other.class) == s.entrance(r.class)
}

// isServedByTraefik reports whether the input shows that Traefik serves a route, or has served it.
func (s *survey) isServedByTraefik(r *route) bool {
	isTraefik := func(p *proxy) bool { return p.program.name == "Traefik" }
	return mentions(r.controller, "traefik") || slices.ContainsFunc(proxiesOf(s.proxies, r), isTraefik)
}

// coveredHost returns a host of another Ingress whose requests r gets without naming that host, or "".
func (s *survey) coveredHost(r, other *route) string {
	if len(other.hosts) == 0 {
		return ""
	}
	// By default, a wildcard has a longer rule than a host, and so a higher priority. A router without a host has a shorter rule.
	explicit := s.explicitPriority(r)
	winsByDefault := explicit == 0 && len(r.hosts) > 0
	if !winsByDefault && explicit < other.priorityOf("/") {
		return ""
	}
	for _, host := range other.hosts {
		if !strings.HasPrefix(host, "*") && !slices.Contains(r.hosts, host) && r.servesOneOf([]string{host}) {
			return host
		}
	}
	return ""
}

// explicitPriority returns the highest priority that is set on an Ingress or on the IngressRoutes that it replaces, or 0.
func (s *survey) explicitPriority(r *route) int {
	values := []string{r.Annotations[traefikRouter+"priority"]}
	for _, former := range s.routes {
		if former.Kind == "IngressRoute" && r.succeeds(former) {
			values = append(values, texts(former.spec(), "routes.priority")...)
		}
	}
	highest := 0
	for _, value := range values {
		n, _ := strconv.Atoi(value) // 0 if it is not set
		highest = max(highest, n)
	}
	return highest
}

// isRepeatedFor reports whether an Ingress that names a host has the paths and the protections of r.
func (s *survey) isRepeatedFor(r *route, host string) bool {
	return slices.ContainsFunc(s.routes, func(other *route) bool {
		return s.isBeside(r, other) && slices.Contains(other.hosts, host) && other.hasPathsOf(r) && !other.admitsMoreThan(r)
	})
}

// outranks reports whether only an explicit priority gives an Ingress the requests for a path of another Ingress on its host.
func (r *route) outranks(other *route) bool {
	isExplicit := r.hasPriority() || other.hasPriority()
	if !isExplicit || !r.sharesHost(other) {
		return false
	}
	for _, own := range r.paths() {
		for _, path := range other.paths() {
			if strings.HasPrefix(path, own) && r.priorityOf(own) >= other.priorityOf(path) {
				return true
			}
		}
	}
	return false
}

func (r *route) hasPriority() bool { return r.Annotations[traefikRouter+"priority"] != "" }

// priorityOf returns Traefik's priority for a path of an Ingress that has hosts. The default is the length of the router's rule.
func (r *route) priorityOf(path string) int {
	if n, err := strconv.Atoi(r.Annotations[traefikRouter+"priority"]); err == nil && n != 0 {
		return n
	}
	return len("Host(``) && PathPrefix(``)") + len(r.hosts[0]) + len(path)
}
