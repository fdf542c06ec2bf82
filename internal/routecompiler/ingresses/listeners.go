package ingresses

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/routecompiler/gateways"
	"github.com/wherry-project/wherry/internal/routing"
)

// listenerSize covers a listener or a port, without the keys of its certificates.
const listenerSize = 2 << 10

// listener is a routing.Listener under construction.
type listener struct {
	*routing.Listener
	hosts map[string]*listenerHost
	// protection says why the listener's routes answer 503, and remedy what to do. Both are empty otherwise.
	protection, remedy string
}

// ingressGateway returns the Gateway that the setting ingress-gateway names, or nil.
func (b *build) ingressGateway() *gateways.Resolved {
	for _, g := range b.model.Gateways {
		if g.NeedsService && b.settings.Gateway == g.Namespace+"/"+g.Name {
			return g
		}
	}
	return nil
}

// addGateways adds the Gateways and their routes to a Config that has the Ingresses.
func (b *build) addGateways(list []*ingress) {
	b.listenerProblems = nil
	b.attachments = nil
	listeners := map[*gateways.Listener]*listener{}
	for _, g := range b.model.Gateways {
		b.addPorts(g, listeners)
	}
	b.shareGateway(list)
	b.addListenerRoutes(listeners)
	b.addNames()
}

func (b *build) listenerProblem(obj *api.Dynamic, outage bool, reason, format string, args ...any) {
	b.listenerProblems = append(b.listenerProblems, Problem{obj, reason, fmt.Sprintf(format, args...), outage})
}

func (b *build) addPorts(g *gateways.Resolved, listeners map[*gateways.Listener]*listener) {
	annotation := protectingAnnotation(g.Annotations)
	for _, s := range g.Sockets {
		port := &routing.Port{Gateway: g.Source, Number: s.Number, Addresses: g.Reachable, ClientValidation: s.Validation}
		if g.BackendKeyPair.Name != "" {
			port.BackendKeyPair = b.addKeyPair(g.Namespace, g.BackendKeyPair)
			if port.BackendKeyPair == "" {
				b.listenerProblem(g.Object, true, reasonLimit, "the backends of port %d get no client certificate: %s; remove some",
					s.Number, tooLarge)
			}
		}
		if v := s.Validation; v != nil && !b.reserve(s.Namespace, len(v.CAs)+len(v.CAs)/8) {
			port.ClientValidation = &routing.ClientValidation{Optional: v.Optional}
			b.listenerProblem(g.Object, true, reasonLimit, "port %d trusts no client certificate: %s; remove some", s.Number, tooLarge)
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
			listeners[spec] = l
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

// addKeyPair adds a valid Secret to the Config, and returns its key. It returns "" if that exceeds the namespace's limit.
func (b *build) addKeyPair(namespace string, secret api.Key) string {
	p := b.keyPair(secret.Namespace, secret.Name, routing.AnyHost)
	if b.config.KeyPairs[p.key] == nil {
		if !b.reserve(namespace, backendSize+p.size) {
			return ""
		}
		b.config.KeyPairs[p.key] = p.KeyPair
	}
	return p.key
}

func (b *build) newListener(spec *gateways.Listener) *listener {
	l := &listener{Listener: &routing.Listener{Protocol: spec.Protocol, Hostname: spec.Hostname, Unavailable: spec.Unavailable()},
		hosts: map[string]*listenerHost{}}
	if l.Unavailable != "" {
		return l
	}
	fits := b.reserve(spec.Object.Namespace, listenerSize+len(spec.KeyPairs)*backendSize)
	for _, secret := range spec.KeyPairs {
		if fits {
			key := b.addKeyPair(spec.Object.Namespace, secret)
			fits = key != ""
			l.KeyPairs = append(l.KeyPairs, key)
		}
	}
	switch {
	case !fits:
		l.KeyPairs = nil
		l.Unavailable = tooLarge
		b.listenerProblem(spec.Object, true, reasonLimit, "listener %s serves nothing: %s; remove some", spec.Name, tooLarge)
	case !spec.Managed || spec.Hostname == routing.AnyHost || b.hasCertificate(l.Listener, spec.Hostname):
	case b.issuable(spec.Hostname):
		l.Managed = spec.Hostname
		l.CertificateSource = spec.Source
	default:
		b.listenerProblem(spec.Object, false, reasonCertificate, "listener %s: ACME issues %s only through a DNS provider, so each "+
			"route's host gets a certificate of its own; create the Secret %s/%s", spec.Name, spec.Hostname, routing.Namespace,
			routing.DNSProviderSecret)
	}
	return l
}

// issuable reports whether a managed certificate can be obtained for a name or a wildcard.
func (b *build) issuable(name string) bool {
	return !isWildcard(name) || FromCA(b.config.Options, name) || b.config.Options.ACME.DNS != nil
}

// hasCertificate reports whether one of a listener's own certificates is valid for a name or a wildcard.
func (b *build) hasCertificate(l *routing.Listener, name string) bool {
	return l.Managed != "" && (l.Managed == name || l.Managed == routing.WildcardOf(name)) ||
		slices.ContainsFunc(l.KeyPairs, func(key string) bool { return b.config.KeyPairs[key].Covers(name) })
}

// shareGateway serves the Ingresses on the ports 80 and 443 of the Gateway that the setting ingress-gateway names.
func (b *build) shareGateway(list []*ingress) {
	if b.settings.Gateway == "" {
		return
	}
	var plain, secure bool
	g := b.ingressGateway()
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
		switch usesTLS := len(in.Spec.TLS) > 0; {
		case g == nil || len(g.Sockets) == 0:
			b.outage(in, ReasonGatewayMissing, start+"is missing, invalid or of another class, so the Ingress is not served; create or "+
				"correct the Gateway, or clear the setting", b.settings.Gateway)
		case !secure && (usesTLS || !plain):
			b.outage(in, ReasonGatewayMissing, start+"has no HTTPS listener on port 443, so the Ingress is not served there; add one",
				b.settings.Gateway)
		case !plain:
			findings := b.problems[in]
			findings.record(ReasonGatewayMissing, !usesTLS, start+"has no HTTP listener on port 80, so the Ingress is not served "+
				"there; add one", b.settings.Gateway)
			b.problems[in] = findings
		}
	}
}

// addNames gives each host in the home zone the addresses of its owner's oldest route, unless an Ingress serves the host.
func (b *build) addNames() {
	zone := b.config.Options.Zone
	if zone == "" {
		return
	}
	for _, r := range b.routes {
		for _, p := range r.places {
			h := b.hosts[p.host]
			inZone := p.host == zone || strings.HasSuffix(p.host, "."+zone)
			if !p.claimed || !inZone || h == nil || h.owner != r.Namespace || h.ownerHasIngress || b.config.Names[p.host] != nil {
				continue
			}
			if b.config.Names == nil {
				b.config.Names = make(map[string]*routing.ZoneName, len(b.routes))
			}
			b.config.Names[p.host] = &routing.ZoneName{Addresses: p.listener.Gateway.Assigned}
		}
	}
}
