package proxy

import (
	"errors"
	"slices"
	"strings"

	"github.com/wherry-project/wherry/internal/ingress/proxy/urlpath"
	"github.com/wherry-project/wherry/internal/routing"
)

var errHiddenProtection = errors.New("a more specific, protected route or Ingress of the namespace does not get this host")

// tenant is a namespace on a Gateway.
type tenant struct{ gateway, namespace string }

// addProtected records the protected routes of a listener's host.
func (t *table) addProtected(h *host) {
	for _, r := range h.routes {
		if !r.protects() {
			continue
		}
		key := tenant{h.gateway, r.Source.Namespace}
		if t.protected[key] == nil {
			t.protected[key] = byName[host]{}
		}
		protected := t.protected[key].get(h.name)
		if protected == nil {
			protected = &host{name: h.name}
			t.protected[key].add(h.name, protected)
		}
		protected.routes = append(protected.routes, r)
	}
}

// bypassesProtection reports whether the chosen route lacks a protection that a more specific route of its namespace has for the
// request. On a port that also serves Ingresses, a name goes either to the Ingresses or to a listener, and any namespace can change
// that choice by claiming the name. The chosen side may then have only a wide rule for a request that the other side protects.
// The routes of other namespaces do not count, or they could close any host.
func (s *selection) bypassesProtection() bool {
	r := s.route
	if s.port == nil || !s.port.ServesIngresses() {
		return false
	}
	if r.Backend == "" && len(r.Backends) == 0 { // a redirect reveals nothing
		return false
	}
	var m meter
	isBypassed := func(other *route) bool {
		if other.Source.Namespace != r.Source.Namespace || !other.protects() || r.protectsLike(other) {
			return false
		}
		if m.exhausted() || !other.matchesAnyReading(s.req.path, &m) {
			return false
		}
		// Of two equal hosts, that of the Ingresses wins. So only a third host can have given the name to the listener.
		winsTie := s.listener != nil && other.host == r.host
		if !winsTie && !other.outranks(r, &m) {
			return false
		}
		m.used += other.protectionSize()
		return other.refusesAll() || !r.HasProtectionsOf(other.Route)
	}
	for _, h := range s.hiddenHosts(r.Source.Namespace) {
		if h != nil && slices.ContainsFunc(h.allRoutes(), isBypassed) {
			return true
		}
	}
	return m.exhausted()
}

// hiddenHosts returns the hosts for the request's name from the side that did not get the name. Each may be nil.
func (s *selection) hiddenHosts(namespace string) (hosts []*host) {
	if s.listener != nil {
		site := s.table.site(s.port.ClassPrefix, s.req.host)
		return site[:]
	}
	s.table.protected[tenant{s.port.gateway, namespace}].each(s.req.host, func(h *host) bool {
		hosts = append(hosts, h)
		return true
	})
	return hosts
}

// outranks reports whether the route is more specific than another route for the same request: by its host, and then by its path.
func (r *route) outranks(other *route, m *meter) bool {
	switch {
	case rankOf(r.host) != rankOf(other.host):
		return rankOf(r.host) > rankOf(other.host)
	case r.host != other.host:
		return len(r.host) > len(other.host)
	}
	isDefaultBackend := other.Match == ""
	isOnlyExact := r.Match == routing.Exact && other.Match != routing.Exact
	coversOther := r.matches(other.path, m) // for an expression such as /admin/(.*), its text stands in for its paths
	return isDefaultBackend || isOnlyExact || !coversOther
}

// protectionSize returns the steps for comparing the route's protections.
func (r *route) protectionSize() int {
	const stepsPerEntry = 64
	entries := len(r.Allow) + len(r.Deny)
	if r.BasicAuth != nil {
		entries += len(r.BasicAuth.Users)
	}
	if r.ExternalAuth != nil {
		entries += len(r.ExternalAuth.Addresses)
	}
	return entries * stepsPerEntry
}

// matchesAnyReading reports whether a backend could take a path for one of the route's. It ignores the route's conditions.
func (r *route) matchesAnyReading(path urlpath.Path, m *meter) bool {
	beforeSemicolon, _, _ := strings.Cut(path.Decoded, ";")
	matches := func(reading string) bool { return r.matches(reading, m) }
	return matches(path.Decoded) || matches(beforeSemicolon) || slices.ContainsFunc(path.Readings, matches)
}
