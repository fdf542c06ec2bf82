package ingresses

import (
	"slices"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/routecompiler/gateways"
	"github.com/wherry-project/wherry/internal/routing"
)

// addKeyPair adds a valid Secret to the Config, and returns its key. It returns "" if that exceeds the namespace's limit.
func (s *certificateSet) addKeyPair(namespace string, secret api.Key) string {
	p := s.secrets.keyPair(secret.Namespace, secret.Name, routing.AnyHost)
	if s.byKey[p.key] == nil {
		if !s.budget.reserve(namespace, backendSize+p.size) {
			return ""
		}
		s.byKey[p.key] = p.KeyPair
	}
	return p.key
}

// hasCertificate reports whether one of a listener's own certificates is valid for a name or a wildcard.
func (s *certificateSet) hasCertificate(l *routing.Listener, name string) bool {
	managedCovers := l.Managed == name || l.Managed == routing.WildcardOf(name)
	if l.Managed != "" && managedCovers {
		return true
	}
	return slices.ContainsFunc(l.KeyPairs, func(key string) bool { return s.byKey[key].Covers(name) })
}

// lacksCertificate reports whether a listener gets the connections for a name that its own certificates do not cover.
func (s *certificateSet) lacksCertificate(l *listener, name string) bool {
	return name != routing.AnyHost && !s.hasCertificate(l.Listener, name) && l.port.ListenerFor(name) == l.Listener
}

// warnOfCertificate tells the routes of a host if the listener's Secrets have only certificates for other names.
func (s *certificateSet) warnOfCertificate(spec *gateways.Listener, l *listener, name string, list []candidate) {
	if isWildcard(name) || !s.lacksCertificate(l, name) {
		return
	}
	for i, c := range list {
		if startsRoute(list, i) {
			s.problems.add(c.from.ingress, reasonCertificate, "no certificate of the listener %s is valid for %s, so clients get a "+
				"certificate error; use another name, or have a certificate for it added to the %s %s/%s", spec.Name, name,
				spec.Source.Kind, spec.Source.Namespace, spec.Source.Name)
		}
	}
}

// manage asks for a certificate for a host that the listener's own certificates do not cover. Only the host's
// owner and its guests get one.
func (s *certificateSet) manage(spec *gateways.Listener, l *listener, name string, out *routing.Host) {
	if !s.lacksCertificate(l, name) || !s.issuable(name) {
		return
	}
	firstWith := func(right hostRight) int {
		return slices.IndexFunc(out.Routes, func(r *routing.Route) bool { return s.owners.grant(name, r.Source.Namespace, spec) >= right })
	}
	i := firstWith(mayResolve) // the source gets the certificate's Events, so the owner goes before a guest
	if i < 0 {
		i = firstWith(mayCertify)
	}
	if i >= 0 {
		out.Managed = name
		out.CertificateSource = out.Routes[i].Source
	}
}
