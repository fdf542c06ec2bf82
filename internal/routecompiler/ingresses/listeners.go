package ingresses

import (
	"maps"
	"slices"
	"strings"

	"github.com/wherry-project/wherry/internal/routecompiler/gateways"
	"github.com/wherry-project/wherry/internal/routing"
	"github.com/wherry-project/wherry/internal/settings"
)

// listenerSize covers a listener or a port, without the keys of its certificates.
const listenerSize = 2 << 10

// listener is a routing.Listener under construction.
type listener struct {
	*routing.Listener
	port  *routing.Port
	hosts map[string]*listenerHost
	// protection says why the listener's routes answer 503, and remedy what to do. Both are empty otherwise.
	protection, remedy string
}

// gatewayBuilder adds the ports of Gateways, the hosts of their listeners and the names of routes to the Config.
type gatewayBuilder struct {
	model        *gateways.Model
	routes       []*route // the oldest first
	settings     settings.Ingress
	config       *routing.Config
	owners       *hostOwners
	backends     *backendSet
	certificates *certificateSet
	auth         *authResolver
	budget       *budget
	problems     *problemLog

	listeners   map[*gateways.Listener]*listener
	blocks      map[string]int // the number of blocked hosts, by namespace; see maxBlocks
	attachments []gateways.Attachment
}

// ingressGateway returns the Gateway that the setting ingress-gateway names, or nil.
func ingressGateway(model *gateways.Model, s settings.Ingress) *gateways.Resolved {
	for _, g := range model.Gateways {
		if g.NeedsService && s.Gateway == g.Namespace+"/"+g.Name {
			return g
		}
	}
	return nil
}

// addGateways adds the Gateways and their routes to a Config that has the Ingresses.
func (b *gatewayBuilder) addGateways(list []*ingress) {
	filters := b.filterGuests()
	for _, g := range b.model.Gateways {
		b.addPorts(g, filters)
	}
	b.shareGateway(list)
	b.addListenerRoutes()
	b.addNames()
}

func (b *gatewayBuilder) addPorts(g *gateways.Resolved, filters map[*gateways.Listener]routing.NameFilter) {
	annotation := protectingAnnotation(g.Annotations)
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
			switch {
			case spec.Protection != "":
				l.protection = "the " + spec.Protection + " protects the listener " + spec.Name + " and is not applied"
				l.remedy = replacePolicy
			case annotation != "":
				l.protection = "the Gateway's annotation " + annotation + " is not applied and might protect the application"
				l.remedy = "annotate the routes, then have it removed from the Gateway"
			}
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

// protectingAnnotation returns an annotation of a Gateway that might be meant to refuse requests, or "".
func protectingAnnotation(annotations map[string]string) string {
	for _, key := range slices.Sorted(maps.Keys(annotations)) {
		if lower := strings.ToLower(key); forController.MatchString(lower) && mightProtect(lower, annotations[key]) {
			return key
		}
	}
	return ""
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

// shareGateway serves the Ingresses on the ports 80 and 443 of the Gateway that the setting ingress-gateway names.
func (b *gatewayBuilder) shareGateway(list []*ingress) {
	if b.settings.Gateway == "" {
		return
	}
	var plain, secure bool
	g := ingressGateway(b.model, b.settings)
	if g != nil {
		for _, s := range g.Sockets {
			isPlain := s.Number == 80 && s.Listeners[0].Protocol == routing.ListenerHTTP
			isSecure := s.Number == 443 && s.Listeners[0].UsesTLS()
			plain = plain || isPlain
			secure = secure || isSecure
			if port := b.config.Ports[s.PodPort]; port != nil {
				port.Ingresses = isPlain || isSecure
			}
		}
	}
	for _, in := range list {
		const start = "the setting ingress-gateway names the Gateway %s, which "
		usesTLS := len(in.Spec.TLS) > 0
		needsHTTPS := usesTLS || !plain
		switch {
		case g == nil || len(g.Sockets) == 0:
			b.problems.outage(in, ReasonGatewayMissing, start+"is missing, invalid or of another class, so the Ingress is not served; "+
				"create or correct the Gateway, or clear the setting", b.settings.Gateway)
		case needsHTTPS && !secure:
			b.problems.outage(in, ReasonGatewayMissing,
				start+"has no HTTPS listener on port 443, so the Ingress is not served there; add one", b.settings.Gateway)
		case !plain:
			b.problems.record(in, ReasonGatewayMissing, !usesTLS, start+"has no HTTP listener on port 80, so the Ingress is not "+
				"served there; add one", b.settings.Gateway)
		}
	}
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
			inZone := p.host == zone || strings.HasSuffix(p.host, "."+zone)
			// Only the owner decides where the name leads, or any namespace could divert the host's clients to its own Gateway.
			ownsHost := p.claimed && b.owners.grant(p.host, r.Namespace, p.listener) == mayResolve
			if !inZone || !ownsHost {
				continue
			}
			hasAddresses := h.ownerHasIngress || b.config.Names[p.host] != nil
			if hasAddresses {
				continue
			}
			if b.config.Names == nil {
				b.config.Names = make(map[string]*routing.ZoneName, len(b.routes))
			}
			b.config.Names[p.host] = &routing.ZoneName{Addresses: p.listener.Gateway.Assigned}
		}
	}
}
