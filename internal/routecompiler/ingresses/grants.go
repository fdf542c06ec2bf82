package ingresses

import (
	"maps"
	"slices"

	gatewayv1 "sigs.k8s.io/gateway-api/apis/v1"

	"github.com/wherry-project/wherry/internal/routecompiler/gateways"
	"github.com/wherry-project/wherry/internal/routecompiler/gateways/routes"
	"github.com/wherry-project/wherry/internal/routing"
)

// hostRight is what a namespace may do with a host. Each right includes those before it.
type hostRight int

const (
	noRight hostRight = iota
	// mayServe gives a listener the name, and a route the requests that reach its listener.
	mayServe
	// mayCertify gives an Ingress or a route a certificate of its own.
	mayCertify
	// mayResolve chooses the addresses of the name in the home zone.
	mayResolve
)

// grant is the only function that gives a host to a namespace: for routing, certificates and DNS, and for objects of every kind.
// via is the listener that would take the host. It is nil for an Ingress.
func (o *hostOwners) grant(name, namespace string, via *gateways.Listener) hostRight {
	h := o.hosts[name]
	if via != nil && via.Guest {
		tenant := via.Object.Namespace
		ownerAgrees := h == nil || h.admits(tenant) || slices.Contains(h.attachedTo, tenant)
		if !ownerAgrees || !via.Unreserved.Allows(name) {
			return noRight
		}
	}
	switch {
	case h != nil && h.owner == namespace:
		return mayResolve
	case h != nil && h.admits(namespace):
		return mayCertify
	case via == nil, routing.IsReserved(name):
		return noRight
	default: // the standard demands that the routes of all namespaces that a listener admits are merged
		return mayServe
	}
}

// grantsListener reports whether a listener may take a host.
func (o *hostOwners) grantsListener(l *gateways.Listener, name string) bool {
	return o.grant(name, l.Object.Namespace, l) >= mayServe
}

// servable reports whether a route may serve one of its hosts.
func (o *hostOwners) servable(r *route, p place) bool {
	return o.grant(p.host, r.Namespace, p.listener) >= mayServe
}

// noteAttachments records the consent that a host's namespaces give to a tenant by attaching routes to the tenant's listeners.
func (o *hostOwners) noteAttachments(list []*route) {
	for _, r := range list {
		for _, p := range r.places {
			if !p.listener.Guest {
				continue
			}
			tenant := p.listener.Object.Namespace
			if h := o.hosts[p.host]; h != nil && h.admits(r.Namespace) && !slices.Contains(h.attachedTo, tenant) {
				h.attachedTo = append(h.attachedTo, tenant)
			}
		}
	}
}

// withheld says why a tenant's listener does not get a host, and the remedy.
func (o *hostOwners) withheld(l *gateways.Listener, name string) string {
	switch h := o.hosts[name]; {
	case !l.Unreserved.Allows(name):
		return "a listener of the Gateway reserves it for other namespaces; use another host, or have that listener's allowedRoutes widened"
	case h == nil:
		return "devices take their network settings from that name; use another host"
	default:
		return "it belongs to the namespace " + h.owner + "; use another host, or have that namespace's route or Ingress annotated with " +
			shareHosts + ": " + l.Object.Namespace
	}
}

// guestListeners has the listeners that tenants have added to Gateways, by their host names.
type guestListeners map[string][]*gateways.Listener

func guestsOf(model *gateways.Model) guestListeners {
	guests := guestListeners{}
	for _, g := range model.Gateways {
		for _, s := range g.Sockets {
			for _, l := range s.Listeners {
				if l.Guest {
					guests[l.Hostname] = append(guests[l.Hostname], l)
				}
			}
		}
	}
	return guests
}

type gatewayHost struct {
	gateway *gateways.Resolved
	name    string
}

// refusedGuests has the most specific of the tenants' listeners that cover a host and do not get it.
type refusedGuests map[gatewayHost]*gateways.Listener

func (r refusedGuests) add(l *gateways.Listener, filter routing.NameFilter) {
	for name, allowed := range filter {
		if allowed || !routing.HostnameMatches(l.Hostname, name) {
			continue
		}
		key := gatewayHost{l.Gateway, name}
		if r[key] == nil || gateways.CompareHostnames(l.Hostname, r[key].Hostname) < 0 {
			r[key] = l
		}
	}
}

// filterGuests returns the names that each tenant's listener takes. Without a filter, it would take a host from the host's owner
// by being more specific than the owner's listener, or serve the host on another port.
func (b *gatewayBuilder) filterGuests() map[*gateways.Listener]routing.NameFilter {
	guests := guestsOf(b.model)
	if len(guests) == 0 {
		return nil
	}
	covered := map[string][]string{} // by the host names of listeners
	for name := range b.owners.hosts {
		for hostname := range routing.Covering(name) {
			if guests[hostname] != nil {
				covered[hostname] = append(covered[hostname], name)
			}
		}
	}
	filters := map[*gateways.Listener]routing.NameFilter{}
	refused := refusedGuests{}
	for _, hostname := range slices.Sorted(maps.Keys(guests)) { // the order decides who exceeds a limit
		for _, l := range guests[hostname] {
			filters[l] = b.filterGuest(l, slices.AppendSeq(slices.Clip(covered[hostname]), maps.Keys(l.Unreserved)))
			refused.add(l, filters[l])
		}
	}
	b.warnOwners(refused)
	return filters
}

// filterGuest returns the filter that decides about some names.
func (b *gatewayBuilder) filterGuest(l *gateways.Listener, names []string) routing.NameFilter {
	size := 0
	for _, name := range names {
		size += len(name) + len(`"":false,`)
	}
	if !b.budget.reserve(l.Object.Namespace, size) {
		b.problems.addForListener(l.Object, true, reasonLimit, "listener %s takes no names: %s; remove some", l.Name, tooLarge)
		return routing.NameFilter{l.Hostname: false}
	}
	filter := routing.NameFilter{l.Hostname: b.owners.grantsListener(l, l.Hostname)}
	for _, name := range names {
		filter[name] = b.owners.grantsListener(l, name)
	}
	if !filter[l.Hostname] {
		fault := routes.Faultf(gatewayv1.ListenerReasonHostnameConflict, "listener %s does not get the host %s: %s", l.Name, l.Hostname,
			b.owners.withheld(l, l.Hostname))
		b.problems.addForListener(l.Object, true, ReasonHost, "%s", fault.Message)
		if isExact(l.Hostname) { // a wildcard still serves the tenant's own hosts
			l.Yield(fault)
		}
	}
	return filter
}

// warnOwners gives a problem to the routes whose host a tenant's listener on the same Gateway asks for.
func (b *gatewayBuilder) warnOwners(refused refusedGuests) {
	for _, r := range b.routes {
		for _, p := range r.places {
			l := refused[gatewayHost{p.listener.Gateway, p.host}]
			if l == nil {
				continue
			}
			competes := l.Hostname == p.host || len(l.Hostname) > len(p.listener.Hostname)
			if competes && b.owners.grant(p.host, r.Namespace, p.listener) == mayResolve {
				b.problems.add(r.ingress, ReasonHostShared, "the ListenerSet %s/%s asks for the host %s too, and does not get it; "+
					"have it changed, or the Gateway's allowedListeners narrowed", l.Object.Namespace, l.Object.Name, p.host)
			}
		}
	}
}

// foreignHosts returns the names that are served elsewhere, and whose requests another namespace's wildcard or catch-all Ingress would
// get at an entrance. Public DNS often leads all names of a domain to one entrance, so these names need empty hosts there.
// serves reports whether a route serves one of its hosts.
func (b *build) foreignHosts(e *entrance, serves func(*route, place) bool) (foreign []*host) {
	takers := map[string][]string{} // namespaces, by wildcard or AnyHost
	note := func(host, namespace string) {
		if !isExact(host) && b.owners.grant(host, namespace, nil) >= mayServe && !slices.Contains(takers[host], namespace) {
			takers[host] = append(takers[host], namespace)
		}
	}
	for _, in := range e.list {
		for _, name := range in.hosts {
			note(name, in.Namespace)
		}
		if in.Spec.DefaultBackend != nil {
			note(routing.AnyHost, in.Namespace)
		}
	}
	if len(takers) == 0 {
		return nil
	}
	routed := map[string][]string{} // namespaces by host, on the entrance's Gateway, where a host of the Ingresses would hide the route
	for _, r := range b.in.routes {
		for _, p := range r.places {
			if p.listener.Gateway == e.resolved && serves(r, p) && !slices.Contains(routed[p.host], r.Namespace) {
				routed[p.host] = append(routed[p.host], r.Namespace)
			}
		}
	}
	for name, h := range b.owners.hosts {
		if routed[name] != nil || !isExact(name) {
			continue
		}
		refused := func(namespace string) bool { return b.owners.grant(name, namespace, nil) == noRight }
		wildcard := routing.WildcardOf(name)
		reachesCatchAll := !slices.ContainsFunc(closestRouted(routed, name), h.admits)
		takenByCatchAll := reachesCatchAll && slices.ContainsFunc(takers[routing.AnyHost], refused)
		if takenByCatchAll || slices.ContainsFunc(takers[wildcard], refused) {
			foreign = append(foreign, &host{Host: &routing.Host{Namespaces: h.Namespaces}, name: name, owner: h.owner})
		}
	}
	return foreign
}

// closestRouted returns the entry of the most specific host that covers a name, apart from AnyHost. Unlike the wildcard of an
// Ingress, that of a route covers any number of labels.
func closestRouted(routed map[string][]string, name string) []string {
	for host := range routing.Covering(name) {
		if host != routing.AnyHost && routed[host] != nil {
			return routed[host]
		}
	}
	return nil
}

// withholdForeignHosts adds the empty hosts to an entrance before its Ingresses, so that they can borrow certificates.
func (b *build) withholdForeignHosts(e *entrance, local *hostOwners) {
	for _, h := range b.foreignHosts(e, b.owners.servable) {
		if local.hosts[h.name] == nil || local.hosts[h.name].routesOnly {
			local.hosts[h.name] = h
		}
	}
}

// withholdUnroutedHosts adds the empty hosts that withholdForeignHosts has left to routes that were then refused.
func (b *build) withholdUnroutedHosts(e *entrance) {
	built := func(_ *route, p place) bool {
		return b.config.Hosts[routing.HostKey(p.listener.Socket.PodPort, p.listener.Hostname, p.host)] != nil
	}
	for _, h := range b.foreignHosts(e, built) {
		if b.config.Hosts[e.prefix+h.name] == nil {
			b.config.Hosts[e.prefix+h.name] = h.Host
		}
	}
}
