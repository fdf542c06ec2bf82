package proxy

import (
	"cmp"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"math/rand/v2"
	"net/netip"
	"reflect"
	"slices"
	"strings"
	"sync/atomic"
	"unicode/utf8"

	"github.com/wherry-project/wherry/internal/base/messages"
	"github.com/wherry-project/wherry/internal/ingress/proxy/urlpath"
	"github.com/wherry-project/wherry/internal/routing"
)

// table is a routing.Config, prepared for requests. Its maps never change.
type table struct {
	config    routing.Config
	trusted   []netip.Prefix
	cluster   []netip.Prefix
	hosts     map[string]*host
	backends  map[string]*backend
	endpoints map[destination]*endpoint // backends share them
	ports     map[uint16]*port
	routed    map[string]byName[host] // the hosts on all ports of each Gateway that also serves Ingresses, except AnyHost
	protected map[tenant]byName[host] // the protected routes on the ports that also serve Ingresses
	gateways  map[routing.Source]bool
	policies  map[*routing.BackendTLS]bool
	metrics   map[routeLabels]*routeMetrics // routes with the same labels share them
}

type host struct {
	spec         *routing.Host
	name         string // without the listener
	gateway      string // as in port; empty for Ingresses
	routes       []*route
	index        *index // nil for Ingresses, and if the routes are few
	defaultRoute *route
	expressions  map[expressionKey]*expression
}

type route struct {
	*routing.Route
	host        string // as host.name
	path        string // in the form of urlpath.Path.Decoded; without a final slash for Prefix
	regexp      *expression
	unavailable string
	protection  [sha256.Size]byte // see hashProtection; zero unless the route protects
	authService serviceID         // zero without ExternalAuth
	canary      *canary
	values      []valueMatch
	turn        atomic.Uint64 // see nextShare
	metrics     *routeMetrics
}

// newTable reuses the parts of old whose pointers in cfg are unchanged, and the endpoints that remain.
func newTable(cfg routing.Config, old *table) *table {
	t := &table{
		config:    cfg,
		trusted:   cfg.Options.TrustedProxies,
		cluster:   cfg.Options.ClusterNetworks,
		hosts:     make(map[string]*host, len(cfg.Hosts)),
		backends:  make(map[string]*backend, len(cfg.Backends)),
		endpoints: make(map[destination]*endpoint, len(old.endpoints)),
		ports:     make(map[uint16]*port, len(cfg.Ports)),
		routed:    map[string]byName[host]{},
		protected: map[tenant]byName[host]{},
		gateways:  map[routing.Source]bool{},
		policies:  map[*routing.BackendTLS]bool{},
		metrics:   make(map[routeLabels]*routeMetrics, len(old.metrics)),
	}
	t.addHosts(old)
	t.retainBackendMetrics()
	for key, spec := range cfg.Backends {
		b := old.backends[key]
		if b == nil || b.spec != spec {
			policy := spec.TLS
			if b != nil && reflect.DeepEqual(b.policy, policy) {
				policy = b.policy
			}
			b = &backend{key: key, spec: spec, policy: policy}
			for _, address := range spec.Endpoints {
				to := destination{address, spec.External}
				t.endpoints[to] = cmp.Or(t.endpoints[to], old.endpoints[to], &endpoint{destination: to})
				b.endpoints = append(b.endpoints, t.endpoints[to])
			}
		}
		t.backends[key] = b
		t.policies[b.policy] = true
		for _, e := range b.endpoints {
			t.endpoints[e.destination] = e
		}
	}
	return t
}

// addHosts adds the ports, and the hosts of their listeners and of the Ingresses.
func (t *table) addHosts(old *table) {
	type place struct {
		gateway   string
		hosts     byName[host]
		ingresses bool // the port serves them too
	}
	places := map[string]place{} // by the start of the hosts' keys
	for podPort, spec := range t.config.Ports {
		p := newPort(podPort, spec, t.config.KeyPairs[spec.BackendKeyPair], old.ports[podPort])
		t.ports[podPort] = p
		t.gateways[spec.Gateway] = true
		if spec.ServesIngresses() {
			t.routed[p.gateway] = byName[host]{}
		}
		for _, l := range p.listeners {
			places[routing.HostKey(podPort, l.Hostname, "")] = place{p.gateway, l.hosts, spec.ServesIngresses()}
		}
	}
	for key, spec := range t.config.Hosts {
		name, onListener := routing.HostOf(key)
		at, found := places[strings.TrimSuffix(key, name)]
		if onListener && !found {
			continue
		}
		h := old.hosts[key]
		if h == nil || h.spec != spec || h.gateway != at.gateway {
			h = t.newHost(name, at.gateway, spec, old, h)
		}
		for _, r := range h.allRoutes() {
			t.metrics[r.metrics.labels] = r.metrics
		}
		t.hosts[key] = h
		if !onListener {
			continue
		}
		at.hosts.add(name, h)
		if routed := t.routed[at.gateway]; routed != nil && name != routing.AnyHost {
			routed.add(name, h)
		}
		if at.ingresses {
			t.addProtected(h)
		}
	}
}

// newHost continues the metrics of old, and reuses the expressions of previous, which may be nil.
func (t *table) newHost(name, gateway string, spec *routing.Host, old *table, previous *host) *host {
	var expressions expressionCache
	if previous != nil {
		expressions.previous = previous.expressions
	}
	prepare := func(spec *routing.Route) *route {
		r := newRoute(name, spec, &expressions)
		path := messages.ShortenBytes(spec.Path, maxPathLabel)
		labels := routeLabels{host: name, path: path, namespace: spec.Source.Namespace, name: spec.Source.Name, gateway: gateway}
		if gateway != "" {
			labels.kind = spec.Source.Kind
		}
		r.metrics = cmp.Or(t.metrics[labels], old.metrics[labels], &routeMetrics{labels: labels})
		t.metrics[labels] = r.metrics
		return r
	}
	h := &host{spec: spec, name: name, gateway: gateway}
	for _, r := range spec.Routes {
		h.routes = append(h.routes, prepare(r))
	}
	if gateway != "" && len(h.routes) >= indexFrom {
		h.index = newIndex(h.routes)
	}
	if spec.Default != nil {
		h.defaultRoute = prepare(spec.Default)
	}
	h.expressions = expressions.used
	return h
}

func (h *host) allRoutes() []*route {
	if h.defaultRoute == nil {
		return h.routes
	}
	return append(slices.Clip(h.routes), h.defaultRoute)
}

func newRoute(host string, spec *routing.Route, expressions *expressionCache) *route {
	r := &route{Route: spec, host: host, path: spec.Path, unavailable: spec.Unavailable, canary: newCanary(spec.Canary)}
	if decoded, err := urlpath.Decoded(spec.Path); err == nil {
		r.path = decoded
	}
	if spec.Match != routing.Exact {
		r.path = strings.TrimSuffix(r.path, "/")
	}
	// A route that this version cannot serve still takes the requests below its path: it might protect them.
	switch spec.Match {
	case routing.Exact, routing.Prefix, "":
	case routing.Regexp, routing.Full:
		var err error
		if r.regexp, err = expressions.compile(expressionKey{spec.Path, spec.Match == routing.Full}); err != nil {
			r.unavailable = err.Error()
		}
	default:
		r.unavailable = "unsupported match " + string(spec.Match)
	}
	if spec.Conditions != nil {
		r.prepareConditions(expressions)
	}
	r.turn.Store(rand.Uint64())
	if !slices.Contains(protocols[:], spec.Protocol) && spec.Protocol != routing.AutoHTTP {
		r.unavailable = "unsupported protocol " + string(spec.Protocol)
	}
	if spec.ExternalAuth != nil {
		r.authService = newServiceID(spec.ExternalAuth.Addresses)
	}
	if r.protects() {
		r.protection = r.hashProtection()
	}
	return r
}

// protects reports whether the route refuses some requests, or might be meant to.
func (r *route) protects() bool {
	return len(r.Allow)+len(r.Deny) > 0 || r.BasicAuth != nil || r.ExternalAuth != nil || r.refusesAll()
}

// refusesAll reports whether the route is broken, or has neither a backend nor a redirect.
func (r *route) refusesAll() bool {
	filterRedirects := r.Filters != nil && r.Filters.Redirect != nil
	answers := r.Backend != "" || len(r.Backends) > 0 || r.Redirect != nil || filterRedirects
	return !answers || r.unavailable != "" || r.Invalid != ""
}

// protectsLike reports whether two routes admit the same clients.
func (r *route) protectsLike(other *route) bool {
	return r.protection == other.protection && r.refusesAll() == other.refusesAll()
}

// hashProtection returns a digest of all that decides which clients the route admits. Its lists are too long to compare for each request.
func (r *route) hashProtection() [sha256.Size]byte {
	data, _ := json.Marshal(routing.Route{ // the route has arrived as JSON
		Unavailable:  r.unavailable,
		Invalid:      r.Invalid,
		Allow:        r.Allow,
		Deny:         r.Deny,
		BasicAuth:    r.BasicAuth,
		ExternalAuth: r.ExternalAuth,
	})
	return sha256.Sum256(data)
}

// allows reports whether a client passes the route's source ranges. The deny list wins, and an empty allow list admits all.
func (r *route) allows(client netip.Addr) bool {
	if contains(r.Deny, client) {
		return false
	}
	return len(r.Allow) == 0 || contains(r.Allow, client)
}

// isLogged reports whether the access log gets the route's traffic. A nil route stands for the traffic without a route.
func (r *route) isLogged() bool { return r == nil || !r.NoAccessLog }

// matches needs a meter only if the route has an expression.
func (r *route) matches(path string, m *meter) bool {
	switch {
	case r.regexp != nil:
		return m.matches(r.regexp, path)
	case r.Match == routing.Exact:
		return path == r.path
	}
	rest, ok := strings.CutPrefix(path, r.path)
	return ok && (rest == "" || rest[0] == '/')
}

// matchesInAnyCase is matches for a route without an expression, but ignores case as expressions do.
func (r *route) matchesInAnyCase(path string) bool {
	end := 0
	for range r.path { // the two cases of a letter can differ in length
		_, size := utf8.DecodeRuneInString(path[end:])
		end += size
	}
	return strings.EqualFold(path[:end], r.path) && r.matches(r.path+path[end:], nil)
}

// site has the hosts that apply to a name: the name's own, its wildcard and AnyHost. Each may be nil.
type site [3]*host

func (t *table) site(prefix, name string) site {
	s := site{2: t.hosts[prefix+routing.AnyHost]}
	if name != routing.AnyHost {
		s[0] = t.hosts[prefix+name]
	}
	if s[0] == nil && routing.IsReserved(name) {
		return site{}
	}
	if wildcard := routing.WildcardOf(name); wildcard != "" {
		s[1] = t.hosts[prefix+wildcard]
	}
	return s
}

// admits reports whether an object may take requests for the site.
func (s site) admits(source routing.Source) bool {
	owner := cmp.Or(s[0], s[1])
	return owner == nil || slices.Contains(owner.spec.Namespaces, source.Namespace) || slices.Contains(owner.spec.Namespaces, "*")
}

var errAmbiguousPath = errors.New("backends could read the path as that of another route")

// route returns the route of a path, or nil. It fails if another reading of the path has another route, since the request
// could then reach a protected path through an unprotected route.
func (s site) route(path urlpath.Path) (*route, error) {
	var m meter
	return resolve(path, func(reading string) (*route, error) {
		r := s.match(reading, &m)
		if s.rewritesAroundProtection(r, reading, &m) {
			return nil, errAmbiguousPath
		}
		if m.exhausted() {
			return nil, errTooCostly
		}
		return r, nil
	})
}

// rewritesAroundProtection reports whether r, which may be nil, rewrites a path that misses an earlier, protected route only by its case.
// The expression /shop/(.*) would turn /SHOP/admin into the same path as /shop/admin. The result means nothing once m is exhausted.
func (s site) rewritesAroundProtection(r *route, path string, m *meter) bool {
	if r == nil || r.regexp == nil || r.Rewrite == "" {
		return false
	}
	for _, h := range s {
		if h == nil {
			continue
		}
		for _, earlier := range h.routes {
			if earlier == r || m.exhausted() {
				return false
			}
			protectsOtherwise := earlier.protects() && !r.protectsLike(earlier)
			if earlier.regexp != nil || !protectsOtherwise || !s.admits(earlier.Source) {
				continue
			}
			m.used += len(earlier.path)
			if earlier.matchesInAnyCase(path) {
				return true
			}
		}
	}
	return false
}

// resolve is like commonRoute. It also fails if the part before a semicolon has a route with another protection: for some servers,
// such as Fastify, the semicolon begins the query.
func resolve(path urlpath.Path, match func(reading string) (*route, error)) (*route, error) {
	r, err := commonRoute(path, match)
	start, _, hasSemicolon := strings.Cut(path.Decoded, ";")
	if err != nil || r == nil || !hasSemicolon {
		return r, err
	}
	if r.regexp == nil && strings.Contains(r.path, ";") { // the route would refuse all its requests
		return r, nil
	}
	other, err := match(start)
	if err != nil {
		return nil, err
	}
	if other != nil && other.protects() && !r.protectsLike(other) {
		return nil, errAmbiguousPath
	}
	return r, nil
}

// commonRoute returns the route that match gives for all readings of a path.
func commonRoute(path urlpath.Path, match func(reading string) (*route, error)) (*route, error) {
	r, err := match(path.Decoded)
	if err != nil {
		return nil, err
	}
	if bare, ok := path.WithoutParameters(); ok {
		if meant, err := match(bare); err != nil || takesParameters(meant, r) {
			return meant, err
		}
	}
	if r == nil {
		return nil, nil
	}
	if r.ExternalAuth != nil && path.Irregular() { // the authentication server may have rules for paths, which we cannot see
		return nil, errAmbiguousPath
	}
	namesParameter := r.regexp == nil && strings.Contains(r.path, ";") && !path.Irregular()
	for _, reading := range path.Readings {
		other, err := match(reading)
		if err != nil {
			return nil, err
		}
		// A route whose own path has a parameter cannot match a reading without parameters, and would refuse all its requests.
		lacksNamedParameter := namesParameter && !strings.Contains(reading, ";")
		if other != r && !lacksNamedParameter {
			return nil, errAmbiguousPath
		}
	}
	return r, nil
}

// takesParameters reports whether the route of /shop gets /shop;jsessionid=1, which literally matches another route. Each may be nil.
func takesParameters(meant, literal *route) bool {
	switch {
	case meant == nil:
		return false
	case literal == nil:
		return meant.Match != routing.Exact // which publishes one path and no other
	case strings.Contains(literal.path, ";"):
		return false
	}
	// A backend that knows no parameters serves the literal path, so the client must be entitled to both.
	return meant.protectsLike(literal)
}

// needsMergedPath reports whether a path with empty segments must not reach the route's backend.
func (r *route) needsMergedPath() bool {
	if r.ExternalAuth != nil { // the authentication server may have rules for paths
		return true
	}
	redirectsWithGroups := r.Redirect != nil && r.Redirect.Rewrites
	return r.Rewrite != "" || redirectsWithGroups || r.changesPath()
}

// preserves reports whether a path with empty segments may reach the backend of r, which is the route of the merged path.
func preserves(unmerged urlpath.Path, r *route, find func(urlpath.Path) (*route, error)) bool {
	if r.needsMergedPath() {
		return false
	}
	other, err := find(unmerged)
	return err == nil && other == r
}

func (s site) match(path string, m *meter) *route {
	for _, h := range s {
		if h == nil {
			continue
		}
		for _, r := range h.routes {
			if s.admits(r.Source) && r.matches(path, m) {
				return r
			}
		}
	}
	for _, h := range s {
		if h != nil && h.defaultRoute != nil && s.admits(h.defaultRoute.Source) {
			return h.defaultRoute
		}
	}
	return nil
}

// isMisdirected reports whether a request for a host came under a certificate that vouches for the host, although neither
// the host nor the route's namespace may use it. A browser sends such requests over an open HTTP/2 connection to another
// host, and the certificate of routing.AnyHost is served for the routes of all namespaces.
func (t *table) isMisdirected(prefix, serverName, host string, r *route) bool {
	key, pair := t.keyPair(prefix, serverName)
	if pair == nil || !pair.Covers(host) { // no Secret's certificate vouches for the host
		return false
	}
	routeMayUseIt := pair.Default || strings.HasPrefix(key, r.Source.Namespace+"/")
	if routeMayUseIt {
		return false
	}
	if t.config.CertificateHost(prefix, host) == t.config.Hosts[prefix+routing.AnyHost] {
		return true
	}
	_, own := t.keyPair(prefix, host)
	return own == nil || own.Certificate != pair.Certificate
}

// keyPair returns the Secret's certificate that is served for a name, or nil.
func (t *table) keyPair(prefix, name string) (key string, pair *routing.KeyPair) {
	h := t.config.CertificateHost(prefix, name)
	if h == nil {
		return "", nil
	}
	return h.KeyPair, t.config.KeyPairs[h.KeyPair]
}

// authServices returns the Services that routes ask for external authentication.
func (t *table) authServices() map[serviceID]bool {
	services := map[serviceID]bool{}
	for _, h := range t.hosts {
		for _, r := range h.allRoutes() {
			if r.ExternalAuth != nil {
				services[r.authService] = true
			}
		}
	}
	return services
}

// passwordNamespaces returns the namespaces that have a route with basic authentication.
func (t *table) passwordNamespaces() map[string]bool {
	namespaces := map[string]bool{}
	for _, h := range t.hosts {
		for _, r := range h.allRoutes() {
			if r.BasicAuth != nil {
				namespaces[r.Source.Namespace] = true
			}
		}
	}
	return namespaces
}
