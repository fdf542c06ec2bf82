package proxy

import (
	"slices"

	"github.com/wherry-project/wherry/internal/ingress/proxy/server"
	"github.com/wherry-project/wherry/internal/ingress/proxy/urlpath"
	"github.com/wherry-project/wherry/internal/routing"
)

// selection is what the table has for a request: its listener, its route, and the route's backend and filters.
type selection struct {
	req  *request
	key  []byte // see Config.Key
	intN func(int) int

	// These lead to other routes, and are zero after releaseTable.
	table    *table
	port     *port     // nil on the ports of the Ingresses
	listener *listener // nil for an Ingress
	site     site

	gateway      *portInfo // nil on the ports of the Ingresses
	onListener   bool
	route        *route
	canary       *canary    // the route's, if the site admits it
	backends     []*backend // all that the request may need after releaseTable
	backendSlots [2]*backend

	share       *routing.WeightedBackend
	filters     []*routing.Filters // of the route, then of share
	filterSlots [2]*routing.Filters
	toCanary    bool
}

// releaseTable takes from the table what the chosen route and share need. A request may stay open for days, and each
// could otherwise hold another version of the whole table in memory.
func (s *selection) releaseTable() {
	s.backends = s.backendSlots[:0]
	s.retainBackend(s.target().Backend)
	if c := s.route.canary; c != nil && s.site.admits(c.Source) {
		s.canary = c
		s.retainBackend(c.Backend)
	}
	if auth := s.route.ExternalAuth; auth != nil && auth.Check != nil {
		s.retainBackend(auth.Check.Backend)
	}
	for _, f := range s.filters {
		for _, m := range f.Mirrors {
			s.retainBackend(m.Backend)
		}
	}
	s.table = nil
	s.port = nil
	s.listener = nil
	s.site = site{}
}

func (s *selection) retainBackend(key string) {
	if b := s.table.backends[key]; b != nil {
		s.backends = append(s.backends, b)
	}
}

// backend returns a backend of the route as it was when the request began, or nil.
func (s *selection) backend(key string) *backend {
	if s.table != nil {
		return s.table.backends[key]
	}
	for _, b := range s.backends {
		if b.key == key {
			return b
		}
	}
	return nil
}

func (s *selection) routeOf(path urlpath.Path) (*route, error) {
	if s.listener == nil {
		return s.site.route(path)
	}
	m := matcher{listener: s.listener, name: s.req.host, request: s.req.in, fromProxy: s.req.fromProxy}
	return m.route(path)
}

// classPrefix returns the start of the keys of the Ingresses' hosts that the request can reach.
func (s *selection) classPrefix() string {
	if s.port == nil {
		return ""
	}
	return s.port.ClassPrefix
}

// isMisdirected lets HTTP/1 ask for another host than TLS did: browsers never do that, but proxies in front of us may.
func (s *selection) isMisdirected() bool {
	name, overTLS := server.ServerName(s.req.in)
	mayComeFromBrowser := s.req.in.ProtoMajor == 2 || name == s.req.host
	return overTLS && mayComeFromBrowser && s.table.isMisdirected(s.classPrefix(), name, s.req.host, s.route)
}

// fitsServerName reports whether the connection's handshake was for a listener, or for the Ingresses if l is nil.
func (s *selection) fitsServerName(l *listener) bool {
	name, overTLS := server.ServerName(s.req.in)
	if !overTLS || name == s.req.host {
		return true
	}
	if l == nil && s.req.in.ProtoMajor == 1 { // the Ingresses let HTTP/1 ask for another host; see isMisdirected
		return true
	}
	other, _ := s.table.owner(s.port, name)
	return other == l
}

// redirectsToHTTPS reports whether the request must be repeated over HTTPS.
func (s *selection) redirectsToHTTPS() bool {
	if !s.onListener && s.gateway != nil && s.gateway.redirectsIngresses {
		// The client has shown no certificate, so even a challenge must not reach the application.
		forSolver := s.req.isChallenge() && s.route.path == s.req.path.Decoded
		return !forSolver
	}
	return s.route.RedirectToHTTPS && s.req.scheme != "https" && !s.req.isChallenge()
}

// chooseShare sets the backend of a listener's route, and the filters that apply.
func (s *selection) chooseShare() {
	r := s.route
	if i := slices.IndexFunc(r.Backends, func(b routing.WeightedBackend) bool { return s.affinity(b.Target) != "" }); i >= 0 {
		s.share = &r.Backends[i]
	} else {
		s.share = r.nextShare()
	}
	s.filters = s.filterSlots[:0]
	if r.Filters != nil {
		s.filters = append(s.filters, r.Filters)
	}
	if s.share != nil && s.share.Filters != nil {
		s.filters = append(s.filters, s.share.Filters)
	}
}

func (s *selection) target() routing.Target {
	if s.share != nil {
		return s.share.Target
	}
	if s.toCanary {
		return s.route.Canary.Target
	}
	return s.route.Target
}

// protocol returns the protocol of the request to the endpoint. An upgrade needs HTTP/1.1.
func (s *selection) protocol() routing.Protocol {
	p := s.route.Protocol
	if p == routing.HTTP && s.share != nil {
		p = s.share.Protocol
	}
	switch {
	case p == routing.AutoHTTP && s.req.scheme == "https", p == routing.GRPCS && s.req.isUpgrade():
		return routing.HTTPS
	case p == routing.AutoHTTP, p == routing.GRPC && s.req.isUpgrade():
		return routing.HTTP
	}
	return p
}
