package ingresses

import (
	"cmp"
	"maps"
	"reflect"
	"slices"

	networkingv1 "k8s.io/api/networking/v1"

	"github.com/wherry-project/wherry/internal/routing"
)

// addCanaries attaches canaries to the finished routes. A canary's rules go before any canary's default backend.
func (b *ingressBuilder) addCanaries(list []*ingress) {
	list = slices.DeleteFunc(list, func(in *ingress) bool { return in.invalidCanaryValue })
	for _, in := range list {
		own, size := b.auth.sharedRoute(in)
		if !b.reserveCanary(in, len(in.rules)*(routeSize+size)) { // the work of covers grows with size
			continue
		}
		for i := range in.rules {
			r := &in.rules[i]
			main, ok := b.mainRoute(in, r)
			if !ok {
				continue
			}
			if fits := b.attach(in, own, main, &r.spec.Backend, location(r.host, r.path)); !fits {
				break
			}
		}
	}
	h := b.owners.hosts[routing.AnyHost]
	withoutHost := map[string][]entry{} // by namespace
	for _, main := range append(slices.Clip(h.entries), h.fallback) {
		if main.Route != nil {
			withoutHost[main.in.Namespace] = append(withoutHost[main.in.Namespace], main)
		}
	}
	for _, in := range list {
		if in.Spec.DefaultBackend != nil {
			b.attachDefault(in, withoutHost[in.Namespace])
		}
	}
}

// attachDefault makes a canary's default backend the canary of routes.
func (b *ingressBuilder) attachDefault(in *ingress, mains []entry) {
	if len(mains) == 0 {
		b.problems.add(in, reasonCanary, "the canary's spec.defaultBackend gets no requests: the namespace has no route without a "+
			"host; remove it")
		return
	}
	own, size := b.auth.sharedRoute(in)
	if !b.reserveCanary(in, len(mains)*(routeSize+size)) {
		return
	}
	for _, main := range mains {
		if fits := b.attach(in, own, main, in.Spec.DefaultBackend, "spec.defaultBackend"); !fits {
			return
		}
	}
}

// reserveCanary is budget.reserve, and gives the canary a problem if size does not fit.
func (b *ingressBuilder) reserveCanary(in *ingress, size int) bool {
	fits := b.budget.reserve(in.Namespace, size)
	if !fits {
		b.problems.add(in, reasonCanary, "paths of the canary get no requests: %s; remove some", tooLarge)
	}
	return fits
}

// pathKey is what a canary's rule and its main rule have in common.
type pathKey struct {
	namespace, path string
	pathType        networkingv1.PathType
}

func keyOf(in *ingress, r *rule) pathKey {
	key := pathKey{path: cmp.Or(r.spec.Path, "/"), pathType: pathType(r.spec)}
	if !isExact(r.host) { // such a route also serves other hosts of its namespace, which may not be shared
		key.namespace = in.Namespace
	}
	return key
}

// mainRoute returns the route with the host, path and path type of a canary's rule.
func (b *ingressBuilder) mainRoute(in *ingress, r *rule) (entry, bool) {
	if h := b.owners.hosts[r.host]; h != nil {
		if b.owners.admitted(in, r.host) == nil {
			return entry{}, false
		}
		if h.byPath == nil {
			h.byPath = map[pathKey]entry{}
			for _, e := range slices.Backward(h.entries) {
				h.byPath[keyOf(e.in, e.rule)] = e
			}
		}
		if e, ok := h.byPath[keyOf(in, r)]; ok {
			return e, true
		}
	}
	b.problems.add(in, ReasonCanaryAlone, "the canary for %q gets no requests: the namespace has no other Ingress with the same host, "+
		"path and pathType; remove its canary annotations to promote it, or create the main Ingress", location(r.host, r.path))
	return entry{}, false
}

// attach makes a backend the canary of a route. own has the protections that the canary's annotations ask for.
// It reports whether the namespace had room.
func (b *ingressBuilder) attach(in *ingress, own *routing.Route, main entry, ref *networkingv1.IngressBackend, where string) bool {
	c := in.canary
	c.Source = in.route.Source
	c.Affinity = in.affinityFor(main.Route)
	c.IgnoreAffinity = c.IgnoreAffinity || main.in.canary.IgnoreAffinity
	if main.Affinity != nil && !c.IgnoreAffinity {
		c.Affinity = main.Affinity
	}
	if !b.reserveCanary(in, encodedSize(c.Affinity)) {
		return false
	}
	target := b.backends.backend(in.Namespace, ref)
	c.Backend = target.key
	reason := reasonCanary
	var fault, remedy string
	switch {
	case main.Unavailable != "" || main.Redirect != nil:
		fault = "the main route does not use its backend"
		remedy = "see the Ingress " + main.Source.Name
	case main.Canary != nil:
		fault = "the route already has the canary " + main.Canary.Source.Name
		remedy = "remove one of them"
	case own.Unavailable != "":
		fault = own.Unavailable
		remedy = "correct its authentication"
	case !covers(main.Route, own):
		fault = "the main Ingress lacks its source ranges, authentication or forced HTTPS"
		remedy = "set them on the main Ingress"
	case target.fault != "":
		fault = target.fault
		remedy = target.remedy
	case b.backends.serviceOptions(target.service).unavailable != "":
		fault = b.backends.serviceOptions(target.service).unavailable
		remedy = "correct the Service's annotations"
	case target.key == main.Backend:
		reason = ReasonCanaryPromoted
		fault = "it has the main route's backend"
		remedy = "delete it if it has been promoted, or name another Service"
	case len(b.backends.byKey[target.key].Endpoints) == 0:
		reason = ReasonCanaryDown
		fault = "its Service has no ready endpoints"
		remedy = "check the Service's pods"
	}
	if fault == "" || reason == ReasonCanaryDown { // the controller does not compile again when endpoints appear
		b.backends.connections.add(in, target.service, target.port)
	}
	if fault != "" {
		b.problems.add(in, reason, "the canary for %q gets no requests: %s; %s", where, fault, remedy)
		return true
	}
	main.Canary = &c
	return true
}

// covers reports whether a route has every protection of a canary. Only the route's protections apply to requests.
func covers(main, canary *routing.Route) bool {
	switch {
	case len(canary.Allow) > 0 && !slices.Equal(canary.Allow, main.Allow):
		return false
	case len(canary.Deny) > 0 && !slices.Equal(canary.Deny, main.Deny):
		return false
	case canary.RedirectToHTTPS && !main.RedirectToHTTPS:
		return false
	case canary.BasicAuth != nil && !hasUsers(main, canary.BasicAuth.Users):
		return false
	}
	return canary.ExternalAuth == nil || reflect.DeepEqual(canary.ExternalAuth, main.ExternalAuth)
}

// hasUsers reports whether a route has basic authentication with exactly these users and hashes.
func hasUsers(r *routing.Route, users map[string]string) bool {
	return r.BasicAuth != nil && maps.Equal(r.BasicAuth.Users, users)
}
