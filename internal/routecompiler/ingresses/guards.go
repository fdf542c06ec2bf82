package ingresses

import (
	"cmp"
	"net/netip"
	"reflect"
	"slices"
	"strings"

	"github.com/wherry-project/wherry/internal/routecompiler/gateways/routes"
	"github.com/wherry-project/wherry/internal/routing"
)

// guard is the protection of a Gateway, a ListenerSet, a listener or an IngressClass. It is merged into every route below that
// object, so ingressd knows only routes, and a route can only add to it.
type guard struct {
	name string // of the object, for messages
	// route has the protections, and size is what they add to another route.
	route routing.Route
	size  int
	// closure, if it has a fault, closes the routes. With unlessProtected, it closes only those without a login or their own allow list.
	closure
	unlessProtected bool
}

// closure says why a route answers 503, and what to do. It is empty if the route is served.
type closure struct{ fault, remedy string }

// formerPolicy returns the guard of a listener or a route whose policy of another implementation has been deleted.
// prefix is that of its annotations.
func formerPolicy(name, prefix string) *guard {
	return &guard{unlessProtected: true, closure: closure{
		fault: "another implementation's policy has protected " + name + ", and nothing has replaced it",
		remedy: "add authentication or an allow list or, to admit everybody, the annotation " +
			prefix + "allowlist-source-range: 0.0.0.0/0,::/0",
	}}
}

func hasLogin(r *routing.Route) bool { return r.BasicAuth != nil || r.ExternalAuth != nil }

// hasProtection reports whether a route is served behind a login or an allow list. A deny list admits strangers, so it does not count.
func hasProtection(r *routing.Route) bool {
	limitsClients := hasLogin(r) || len(r.Allow) > 0
	return limitsClients && r.Unavailable == ""
}

// guarded returns a route that admits only what r and all guards admit. If there is no such route, the result answers 503.
func guarded(r *routing.Route, guards []*guard, b *budget) (*routing.Route, closure) {
	if len(guards) == 0 {
		return r, closure{}
	}
	out := *r
	var closed, ifUnprotected closure
	for _, g := range guards {
		switch {
		case g.unlessProtected:
			ifUnprotected = g.closure
		case g.fault != "":
			closed = cmp.Or(closed, g.closure)
		case !b.reserve(r.Source.Namespace, g.size):
			closed = cmp.Or(closed, closure{tooLarge, "remove some"})
		default:
			closed = cmp.Or(closed, g.addTo(&out))
		}
	}
	// The allow list of an internal Gateway replaces no route's login: the whole LAN would get in.
	if out.Unavailable == "" && !hasLogin(&out) && len(r.Allow) == 0 {
		closed = cmp.Or(closed, ifUnprotected)
	}
	if closed.fault != "" {
		refusing := unavailable(r, closed.fault)
		mayHavePasswords := func(g *guard) bool { return g.route.BasicAuth != nil || g.fault != "" }
		if matchesCredentials(r) && slices.ContainsFunc(guards, mayHavePasswords) { // otherwise the 503 would tell whether the condition holds
			refusing.Conditions = nil
		}
		return refusing, closed
	}
	return &out, closure{}
}

// addTo adds the guard's protections to a route. After a fault, the route must not be served.
func (g *guard) addTo(r *routing.Route) closure {
	own := &g.route
	if hasLogin(own) {
		if r.Source.Kind == routes.TCP || r.Source.Kind == routes.TLS {
			return closure{g.name + " requires authentication, which needs HTTP", "have authentication set on the HTTP listeners only"}
		}
		if !loginsFit(own, r) {
			return closure{g.name + " requires authentication, and a different authentication applies too",
				"remove one of them, or use a listener without authentication"}
		}
		if own.BasicAuth != nil && matchesCredentials(r) { // the chosen backend would tell the route's author a password, bit by bit
			return closure{g.name + " requires authentication, and the route matches the header Authorization", "remove that match"}
		}
		r.BasicAuth = cmp.Or(own.BasicAuth, r.BasicAuth)
		r.ExternalAuth = own.ExternalAuth
	}
	switch {
	case len(r.Allow) == 0:
		r.Allow = own.Allow
	case len(own.Allow) > 0:
		r.Allow = commonNetworks(own.Allow, r.Allow)
		if len(r.Allow) == 0 { // an empty list would admit all
			return closure{"the allow list of " + g.name + " has no client in common with another that applies", "widen one of them"}
		}
	}
	r.Deny = slices.Concat(r.Deny, own.Deny)
	r.RedirectToHTTPS = r.RedirectToHTTPS || own.RedirectToHTTPS
	return closure{}
}

// loginsFit reports whether one route can demand both logins. The inner may repeat the outer, or add a password. It may not add an
// authentication server, which would get the outer login's passwords.
func loginsFit(outer, inner *routing.Route) bool {
	if inner.ExternalAuth != nil && !reflect.DeepEqual(inner.ExternalAuth, outer.ExternalAuth) {
		return false
	}
	return outer.BasicAuth == nil || inner.BasicAuth == nil || hasUsers(inner, outer.BasicAuth.Users)
}

// commonNetworks returns the networks of the addresses that are in both lists. It sorts them, since tenants write long lists.
func commonNetworks(a, b []netip.Prefix) (out []netip.Prefix) {
	type network struct {
		netip.Prefix
		list int
	}
	var all []network
	for i, list := range [][]netip.Prefix{a, b} {
		for _, p := range list {
			all = append(all, network{p.Masked(), i})
		}
	}
	// Two networks are disjoint, or the first in this order contains the second.
	slices.SortFunc(all, func(x, y network) int { return cmp.Or(x.Addr().Compare(y.Addr()), x.Bits()-y.Bits()) })
	var widest [2]netip.Prefix // the last network of each list that lies in no other of that list
	for _, n := range all {
		if widest[n.list].Overlaps(n.Prefix) {
			continue
		}
		widest[n.list] = n.Prefix
		if widest[1-n.list].Overlaps(n.Prefix) {
			out = append(out, n.Prefix)
		}
	}
	return out
}

func matchesCredentials(r *routing.Route) bool {
	if r.Canary != nil && strings.EqualFold(r.Canary.Header, "Authorization") {
		return true
	}
	isCredentials := func(m routing.ValueMatch) bool { return strings.EqualFold(m.Name, "Authorization") }
	return r.Conditions != nil && slices.ContainsFunc(r.Conditions.Headers, isCredentials)
}
