package ingresses

import (
	"slices"

	"github.com/wherry-project/wherry/internal/routing"
)

// lendsTo reports whether the routes of a namespace may be served under the Ingress's certificates.
func (in *ingress) lendsTo(namespace string) bool {
	return namespace == in.Namespace || lists(in.guests, namespace)
}

// borrow gives each host without a certificate the first of these that is valid for it: that of its own
// namespace's wildcard, the default certificate, that of another namespace's wildcard, and that of the catch-all host.
func (s *certificateSet) borrow() {
	catchAll := s.owners.hosts[routing.AnyHost]
	for name, h := range s.owners.hosts {
		if h == catchAll || h.certificate > 0 || h.routesOnly {
			continue
		}
		var wildcard *host
		if key := routing.WildcardOf(name); key != "" {
			wildcard = s.owners.hosts[key]
		}
		byDefault := s.defaultKeyPair(name)
		switch {
		case s.mayBorrow(h, wildcard) && wildcard.offeredBy.Namespace == h.owner:
			h.borrow(wildcard)
		case byDefault.fault == "":
			h.useKeyPair(byDefault.key)
		case s.mayBorrow(h, wildcard):
			h.borrow(wildcard)
		case s.mayBorrow(h, catchAll):
			h.borrow(catchAll)
		}
	}
	// Unknown names get the default certificate, whatever a namespace has offered for them.
	if p := s.defaultKeyPair(routing.AnyHost); p.fault == "" {
		pair := *p.KeyPair
		pair.Default = true
		s.byKey[p.key] = &pair
		catchAll.useKeyPair(p.key)
	}
}

// mayBorrow reports whether a host may get the certificate of lender, which may be nil. Between two namespaces, both must
// agree: the certificate's Ingress by its annotation, and the host's owner by asking for TLS or by sharing the host.
func (s *certificateSet) mayBorrow(h, lender *host) bool {
	if lender == nil || lender.offeredBy == nil || !lender.offeredBy.lendsTo(h.owner) {
		return false
	}
	if !slices.Contains(h.secured, h.owner) && !h.admits(lender.offeredBy.Namespace) {
		return false
	}
	return lender.Managed != "" || s.secrets.keyPairByKey(lender.KeyPair, h.name).fault == ""
}

func (h *host) borrow(lender *host) {
	h.useKeyPair(lender.KeyPair)
	h.Managed = lender.Managed
	h.CertificateSource = lender.CertificateSource
}

func (h *host) useKeyPair(key string) {
	h.certificate = borrowedRank
	h.KeyPair = key
	h.CertificateSource = routing.Source{}
}

// defaultKeyPair returns the certificate in the setting ingress-default-certificate, if it is valid for a host.
func (s *certificateSet) defaultKeyPair(host string) keyPair {
	if s.settings.DefaultCertificate == "" {
		return keyPair{fault: missing}
	}
	return s.secrets.keyPairByKey(s.settings.DefaultCertificate, host)
}

// defaultFault returns a clause that says why a host does not get the default certificate, or "".
func (s *certificateSet) defaultFault(h *host) string {
	p := s.defaultKeyPair(h.name)
	if p.fault == "" || s.settings.DefaultCertificate == "" {
		return ""
	}
	return " and the default certificate's Secret " + s.settings.DefaultCertificate + " " + p.fault
}
