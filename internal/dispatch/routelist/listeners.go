package routelist

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/routecompiler/gateways"
	"github.com/wherry-project/wherry/internal/routecompiler/gateways/routes"
	"github.com/wherry-project/wherry/internal/routecompiler/gateways/unserved"
	"github.com/wherry-project/wherry/internal/routing"
)

// place is a host of a listener.
type place struct {
	port     *routing.Port
	listener *routing.Listener
	name     string
	host     *routing.Host
}

// places returns the hosts of all listeners, by Gateway, port, listener and name.
func places(config routing.Config) (list []place) {
	names := map[string][]string{} // by the key of their listener's AnyHost
	for _, key := range slices.Sorted(maps.Keys(config.Hosts)) {
		if name, onListener := routing.HostOf(key); onListener {
			listener := strings.TrimSuffix(key, name)
			names[listener] = append(names[listener], name)
		}
	}
	podPorts := slices.SortedFunc(maps.Keys(config.Ports), func(a, b uint16) int {
		p := config.Ports[a]
		q := config.Ports[b]
		return cmp.Or(cmp.Compare(p.Gateway.Namespace, q.Gateway.Namespace), cmp.Compare(p.Gateway.Name, q.Gateway.Name),
			cmp.Compare(p.Number, q.Number))
	})
	for _, podPort := range podPorts {
		port := config.Ports[podPort]
		for _, l := range port.Listeners {
			for _, name := range names[routing.HostKey(podPort, l.Hostname, routing.AnyHost)] {
				list = append(list, place{port, l, cmp.Or(name, l.Hostname), config.Hosts[routing.HostKey(podPort, l.Hostname, name)]})
			}
		}
	}
	return list
}

// routeSpec is what a route's own object tells its readers about its places.
type routeSpec struct {
	parents   []api.Key
	hostnames []string
}

// shownRoutes returns the routes that get entries, by UID.
func (l *listing) shownRoutes() map[string]*routeSpec {
	specs := map[string]*routeSpec{}
	for _, a := range l.compiled.Attachments {
		uid := string(a.Route.UID)
		if specs[uid] == nil && l.shows(routeResource(a.Route.Kind), a.Route.Namespace) {
			hostnames, _, _ := unstructured.NestedStringSlice(a.Route.Content, "spec", "hostnames") // a TCPRoute has none
			specs[uid] = &routeSpec{parents: unserved.Parents(a.Route), hostnames: hostnames}
		}
	}
	return specs
}

// listenerRoutes returns an entry for each match of the Gateway API's routes on each of their places.
func (l *listing) listenerRoutes() (list []*wherryv1.Route) {
	specs := l.shownRoutes()
	listed := map[string]bool{} // the encoded entries without a listener
	for _, p := range places(l.compiled.Config) {
		for _, r := range p.host.Routes {
			spec := specs[r.Source.UID]
			if spec == nil {
				continue
			}
			out := l.listenerRoute(p, r, spec)
			if out.Protocol == wherryv1.RouteProtocol_ROUTE_PROTOCOL_UNSPECIFIED {
				// The entries of several hidden listeners look the same. Marshal fails only on invalid UTF-8.
				encoded, _ := proto.MarshalOptions{Deterministic: true}.Marshal(out)
				if listed[string(encoded)] {
					continue
				}
				listed[string(encoded)] = true
			}
			list = append(list, out)
		}
	}
	return list
}

func (l *listing) listenerRoute(p place, r *routing.Route, spec *routeSpec) *wherryv1.Route {
	out := l.rule(r)
	if p.listener.Unavailable != "" { // `wherry status` tells this to the route's readers too
		out.Fault = wherryv1.RouteFault_ROUTE_FAULT_LISTENER_DOWN
	}
	gateway := gatewayKey(p.port.Gateway.Namespace, p.port.Gateway.Name)
	if l.mayRead(gateway) || slices.Contains(spec.parents, gateway) {
		out.Gateway = subjectOf(p.port.Gateway)
	}
	// The table does not say whether the Gateway or one of the route's ListenerSets has the listener.
	hiddenSet := func(parent api.Key) bool { return parent.Resource == gateways.ListenerSets && !l.mayRead(parent) }
	if !l.mayRead(gateway) || slices.ContainsFunc(spec.parents, hiddenSet) {
		out.Host = spec.hostnameFor(p.name)
		return out
	}
	out.Protocol = protocolOf(p.listener.Protocol)
	out.Host = p.name
	out.Port = int32(p.port.Number)
	out.Certificate = l.listenerCertificate(p)
	return out
}

// hostnameFor returns the route's host name from which the name of a place follows. A listener can narrow that name.
func (s *routeSpec) hostnameFor(name string) string {
	if slices.Contains(s.hostnames, name) {
		return name
	}
	if i := slices.IndexFunc(s.hostnames, func(own string) bool { return routing.HostnameMatches(own, name) }); i >= 0 {
		return s.hostnames[i]
	}
	return routing.AnyHost
}

// rule returns the part of an entry that does not depend on the listener.
func (l *listing) rule(r *routing.Route) *wherryv1.Route {
	out := &wherryv1.Route{Source: subjectOf(r.Source), Fault: faultOf(r)}
	if r.Source.Kind != routes.TCP && r.Source.Kind != routes.TLS {
		out.Path = valid(r.Path)
		out.PathMatch = pathMatch(r.Match)
	}
	if c := r.Conditions; c != nil {
		out.Method = valid(c.Method)
		out.Headers = namesOf(c.Headers)
		out.QueryParameters = namesOf(c.Query)
	}
	for _, b := range r.Backends {
		backend := l.backend(b.Backend, b.Weight)
		compiled := l.compiled.Config.Backends[b.Backend]
		unverifiable := b.Verify && compiled != nil && compiled.TLS == nil
		backend.Invalid = b.Invalid != "" || unverifiable
		out.Backends = append(out.Backends, backend)
	}
	if r.Filters != nil && r.Filters.Redirect != nil {
		out.Redirect = redirectOf(r.Filters.Redirect)
	}
	return out
}

// namesOf omits the values, which may be secret.
func namesOf(matches []routing.ValueMatch) (names []string) {
	for _, m := range matches {
		names = append(names, valid(m.Name))
	}
	return names
}

func redirectOf(r *routing.URLRedirect) *wherryv1.RouteRedirect {
	out := &wherryv1.RouteRedirect{StatusCode: int32(r.Code), Scheme: valid(r.Scheme), Host: valid(r.Hostname), Port: int32(r.Port)}
	if r.Path != nil {
		out.Path = valid(*r.Path)
	}
	return out
}

func protocolOf(p routing.ListenerProtocol) wherryv1.RouteProtocol {
	switch p {
	case routing.ListenerHTTP:
		return wherryv1.RouteProtocol_ROUTE_PROTOCOL_HTTP
	case routing.ListenerHTTPS:
		return wherryv1.RouteProtocol_ROUTE_PROTOCOL_HTTPS
	case routing.ListenerTLS:
		return wherryv1.RouteProtocol_ROUTE_PROTOCOL_TLS
	case routing.ListenerPassthrough:
		return wherryv1.RouteProtocol_ROUTE_PROTOCOL_TLS_PASSTHROUGH
	case routing.ListenerTCP:
		return wherryv1.RouteProtocol_ROUTE_PROTOCOL_TCP
	}
	return wherryv1.RouteProtocol_ROUTE_PROTOCOL_UNSPECIFIED
}
