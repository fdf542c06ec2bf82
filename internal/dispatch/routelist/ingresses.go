package routelist

import (
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/internal/routecompiler/view"
	"github.com/wherry-project/wherry/internal/routing"
)

// ingressRoutes returns the routes of Ingresses by host, and then in the order in which they are matched.
func (l *listing) ingressRoutes() (list []*wherryv1.Route) {
	hosts := l.compiled.Config.Hosts
	for _, key := range slices.Sorted(maps.Keys(hosts)) {
		name, onListener := routing.HostOf(key)
		if onListener {
			continue
		}
		h := hosts[key]
		for _, r := range append(slices.Clip(h.Routes), h.Default) {
			if r != nil && l.showsIngressRoute(r) {
				list = append(list, l.ingressRoute(name, h, r))
			}
		}
	}
	return list
}

// showsIngressRoute also admits the route of another namespace that has a canary in the requested one.
func (l *listing) showsIngressRoute(r *routing.Route) bool {
	if !l.mayList(view.Ingresses, r.Source.Namespace) {
		return false
	}
	hasOwnCanary := r.Canary != nil && l.shows(view.Ingresses, r.Canary.Source.Namespace)
	return l.asksFor(r.Source.Namespace) || hasOwnCanary
}

func (l *listing) ingressRoute(host string, h *routing.Host, r *routing.Route) *wherryv1.Route {
	out := &wherryv1.Route{
		Source:    subjectOf(r.Source),
		Protocol:  wherryv1.RouteProtocol_ROUTE_PROTOCOL_HTTP,
		Host:      host,
		Port:      80,
		Path:      valid(r.Path),
		PathMatch: pathMatch(r.Match),
		Canary:    l.canary(r.Canary),
		Fault:     faultOf(r),
	}
	if r == h.Default {
		out.PathMatch = wherryv1.PathMatch_PATH_MATCH_DEFAULT
	}
	if h.KeyPair != "" || h.Managed != "" || r.RedirectToHTTPS {
		out.Protocol = wherryv1.RouteProtocol_ROUTE_PROTOCOL_HTTPS
		out.Port = 443
		out.Certificate = l.certificate(h.KeyPair, h.Managed, l.namedByIngress(h.KeyPair, r.Source.Namespace))
	}
	if r.Backend != "" {
		out.Backends = []*wherryv1.RouteBackend{l.backend(r.Backend, 1)}
	}
	if r.Redirect != nil {
		out.Redirect = &wherryv1.RouteRedirect{StatusCode: int32(r.Redirect.Code), Uri: valid(r.Redirect.URL)}
	}
	return out
}

// namedByIngress reports whether an Ingress of a namespace names a key pair. The settings name the default certificate.
func (l *listing) namedByIngress(keyPair, namespace string) bool {
	pair := l.compiled.Config.KeyPairs[keyPair]
	return pair != nil && !pair.Default && strings.HasPrefix(keyPair, namespace+"/")
}

func (l *listing) canary(c *routing.Canary) *wherryv1.RouteCanary {
	if c == nil || !l.mayList(view.Ingresses, c.Source.Namespace) {
		return nil
	}
	out := &wherryv1.RouteCanary{
		Source:      subjectOf(c.Source),
		Backend:     l.backend(c.Backend, c.Weight),
		TotalWeight: int32(c.WeightTotal),
		Header:      valid(c.Header),
		Cookie:      valid(c.Cookie),
	}
	for _, network := range c.SourceRanges {
		out.SourceRanges = append(out.SourceRanges, network.String())
	}
	return out
}

// backend describes a key of Config.Backends, which may be empty. The route's own spec names the Service and its port.
func (l *listing) backend(key string, weight int) *wherryv1.RouteBackend {
	out := &wherryv1.RouteBackend{Weight: int32(weight)}
	if key == "" {
		return out
	}
	namespace, rest, _ := strings.Cut(key, "/")
	name, port, _ := strings.Cut(rest, ":")
	out.Service = subject("Service", namespace, name)
	if number, err := strconv.ParseUint(port, 10, 16); err == nil {
		out.Port = int32(number)
	} else {
		out.NamedPort = port
	}
	if l.mayList(view.Slices, namespace) {
		out.ReadyEndpointCount = new(int32(0))
		if b := l.compiled.Config.Backends[key]; b != nil {
			*out.ReadyEndpointCount = int32(len(b.Endpoints))
		}
	}
	return out
}

func pathMatch(m routing.Match) wherryv1.PathMatch {
	switch m {
	case routing.Prefix:
		return wherryv1.PathMatch_PATH_MATCH_PREFIX
	case routing.Exact:
		return wherryv1.PathMatch_PATH_MATCH_EXACT
	case routing.Regexp, routing.Full:
		return wherryv1.PathMatch_PATH_MATCH_REGULAR_EXPRESSION
	}
	return wherryv1.PathMatch_PATH_MATCH_UNSPECIFIED
}

func faultOf(r *routing.Route) wherryv1.RouteFault {
	switch {
	case r.Unavailable != "":
		return wherryv1.RouteFault_ROUTE_FAULT_UNAVAILABLE
	case r.Invalid != "":
		return wherryv1.RouteFault_ROUTE_FAULT_INVALID
	}
	return wherryv1.RouteFault_ROUTE_FAULT_UNSPECIFIED
}
