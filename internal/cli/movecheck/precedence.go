package movecheck

import (
	"cmp"
	"math"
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
		lost := slices.DeleteFunc(s.coveredHosts(r, other), func(host string) bool { return s.isRepeatedFor(r, host) })
		if len(lost) > 0 {
			s.report.add(Open, r, "would not get the requests for %s, which %s serves with less protection; first add a rule for each "+
				"such host, or protect that Ingress in the same way", strings.Join(lost, " and "), other.object)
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

// coveredHosts returns the hosts of another Ingress whose requests r, or an IngressRoute that r replaces, gets without naming them.
func (s *survey) coveredHosts(r, other *route) []string {
	return slices.DeleteFunc(slices.Clone(other.hosts), func(host string) bool {
		isNamed := strings.HasPrefix(host, "*") || slices.Contains(r.hosts, host)
		return isNamed || s.priorityWithoutName(r, host) < other.priorityOf("/")
	})
}

// priorityWithoutName returns the highest priority of the routers that match a host by a wildcard, by an expression or by having no
// host, or 0. It looks at an Ingress, and at the IngressRoutes that the Ingress replaces.
func (s *survey) priorityWithoutName(r *route, host string) (highest int) {
	explicit, _ := strconv.Atoi(r.Annotations[traefikRouter+"priority"]) // 0 if it is not set
	hasWildcard := len(r.hosts) > 0 && r.servesOneOf([]string{host})
	switch {
	case hasWildcard: // its rule is longer than that of a host
		highest = cmp.Or(explicit, math.MaxInt)
	case slices.ContainsFunc(at(r.spec(), "rules"), func(rule any) bool { return !has(rule, "host") }):
		highest = explicit
	}
	for _, former := range s.routes {
		if former.Kind != "IngressRoute" || !r.succeeds(former) {
			continue
		}
		for _, rule := range at(former.spec(), "routes") {
			if !traefikHosts().MatchString(text(rule, "match")) {
				highest = max(highest, priority(rule))
			}
		}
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
