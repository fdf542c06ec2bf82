package ingresses

import (
	"net/netip"

	"github.com/wherry-project/wherry/internal/routecompiler/gateways"
	"github.com/wherry-project/wherry/internal/routing"
)

// listenerSize covers a listener or a port, without the keys of its certificates.
const listenerSize = 2 << 10

// listener is a routing.Listener under construction.
type listener struct {
	*routing.Listener
	port   *routing.Port
	hosts  map[string]*listenerHost
	guards []*guard
}

// gatewayBuilder adds the ports of Gateways, the hosts of their listeners and the names of routes to the Config.
type gatewayBuilder struct {
	model        *gateways.Model
	routes       []*route // the oldest first
	guards       *guardSet
	config       *routing.Config
	owners       *hostOwners
	backends     *backendSet
	certificates *certificateSet
	auth         *authResolver
	budget       *budget
	problems     *problemLog

	listeners    map[*gateways.Listener]*listener
	blocks       map[string]int // the number of blocked hosts, by namespace; see maxBlocks
	attachments  []gateways.Attachment
	ingressPaths map[*routing.Host]map[string]*servedPaths // filled on demand
}

// addGateways adds the Gateways and their routes to a Config that has the Ingresses.
func (b *gatewayBuilder) addGateways(entrances []*entrance) {
	filters := b.filterGuests()
	for _, g := range b.model.AllGateways() {
		b.addPorts(g, filters)
	}
	for _, e := range entrances {
		b.shareGateway(e)
	}
	b.addListenerRoutes()
	b.addNames()
}

func (b *gatewayBuilder) addPorts(g *gateways.Resolved, filters map[*gateways.Listener]routing.NameFilter) {
	for _, s := range g.Sockets {
		port := &routing.Port{Gateway: g.Source, Number: s.Number, Addresses: g.Reachable, ClientValidation: s.Validation}
		if g.BackendKeyPair.Name != "" {
			port.BackendKeyPair = b.certificates.addKeyPair(g.Namespace, g.BackendKeyPair)
			if port.BackendKeyPair == "" {
				b.problems.addForListener(g.Object, true, reasonLimit, "the backends of port %d get no client certificate: %s; remove some",
					s.Number, tooLarge)
			}
		}
		if v := s.Validation; v != nil && !b.budget.reserve(s.Namespace, len(v.CAs)+len(v.CAs)/8) {
			port.ClientValidation = &routing.ClientValidation{Optional: v.Optional}
			b.problems.addForListener(g.Object, true, reasonLimit, "port %d trusts no client certificate: %s; remove some", s.Number,
				tooLarge)
		}
		for _, spec := range s.Listeners {
			l := b.newListener(spec)
			l.guards = b.guards.ofRoutes(spec)
			l.port = port
			l.Names = filters[spec]
			b.listeners[spec] = l
			port.Listeners = append(port.Listeners, l.Listener)
		}
		if s.PodPort == 0 {
			continue
		}
		if b.config.Ports == nil {
			b.config.Ports = map[uint16]*routing.Port{}
		}
		b.config.Ports[s.PodPort] = port
	}
}

func (b *gatewayBuilder) newListener(spec *gateways.Listener) *listener {
	l := &listener{Listener: &routing.Listener{Protocol: spec.Protocol, Hostname: spec.Hostname, Unavailable: spec.Unavailable()},
		hosts: map[string]*listenerHost{}}
	if l.Unavailable != "" {
		return l
	}
	fits := b.budget.reserve(spec.Object.Namespace, listenerSize+len(spec.KeyPairs)*backendSize)
	for _, secret := range spec.KeyPairs {
		if fits {
			key := b.certificates.addKeyPair(spec.Object.Namespace, secret)
			fits = key != ""
			l.KeyPairs = append(l.KeyPairs, key)
			l.CertificateSource = spec.Source
		}
	}
	switch {
	case !fits:
		l.KeyPairs = nil
		l.Unavailable = tooLarge
		b.problems.addForListener(spec.Object, true, reasonLimit, "listener %s serves nothing: %s; remove some", spec.Name, tooLarge)
	case !spec.Managed || spec.Hostname == routing.AnyHost || b.certificates.hasCertificate(l.Listener, spec.Hostname):
	case !b.owners.grantsListener(spec, spec.Hostname):
	case b.certificates.issuable(spec.Hostname):
		l.Managed = spec.Hostname
		l.CertificateSource = spec.Source
	default:
		b.problems.addForListener(spec.Object, false, reasonCertificate, "listener %s: ACME issues %s only through a DNS provider, so "+
			"each route's host gets a certificate of its own; create the Secret %s/%s", spec.Name, spec.Hostname, routing.Namespace,
			routing.DNSProviderSecret)
	}
	return l
}

// addNames gives each host in the home zone the addresses of its owner's oldest route, unless an Ingress serves the host.
func (b *gatewayBuilder) addNames() {
	zone := b.config.Options.Zone
	if zone == "" {
		return
	}
	for _, r := range b.routes {
		for _, p := range r.places {
			h := b.owners.hosts[p.host]
			inZone := inDomain(p.host, zone)
			// Only the owner decides where the name leads, or any namespace could divert the host's clients to its own Gateway.
			ownsHost := p.claimed && b.owners.grant(p.host, r.Namespace, p.listener) == mayResolve
			if !inZone || !ownsHost {
				continue
			}
			hasAddresses := h.ownerHasIngress || b.config.Names[p.host] != nil
			if hasAddresses {
				continue
			}
			b.addName(p.host, p.listener.Gateway.Assigned)
		}
	}
}

func (b *gatewayBuilder) addName(name string, addresses []netip.Addr) {
	if b.config.Names == nil {
		b.config.Names = make(map[string]*routing.ZoneName, len(b.routes))
	}
	b.config.Names[name] = &routing.ZoneName{Addresses: addresses}
}
