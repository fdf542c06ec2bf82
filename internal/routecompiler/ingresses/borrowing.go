package ingresses

import (
	"slices"
	"strings"

	"github.com/wherry-project/wherry/internal/routing"
)

// lendsTo reports whether the routes of a namespace may be served under the Ingress's certificates.
func (in *ingress) lendsTo(namespace string) bool {
	return namespace == in.Namespace || lists(in.guests, namespace)
}

// borrowCertificates gives each host without a certificate the first of these that is valid for it: that of its own
// namespace's wildcard, the default certificate, that of another namespace's wildcard, and that of the catch-all host.
func (b *build) borrowCertificates() {
	catchAll := b.hosts[routing.AnyHost]
	for name, h := range b.hosts {
		if h == catchAll || h.certificate > 0 || h.routesOnly {
			continue
		}
		var wildcard *host
		if key := routing.WildcardOf(name); key != "" {
			wildcard = b.hosts[key]
		}
		byDefault := b.defaultKeyPair(name)
		switch {
		case b.mayBorrow(h, wildcard) && wildcard.offeredBy.Namespace == h.owner:
			h.borrow(wildcard)
		case byDefault.fault == "":
			h.useKeyPair(byDefault.key)
		case b.mayBorrow(h, wildcard):
			h.borrow(wildcard)
		case b.mayBorrow(h, catchAll):
			h.borrow(catchAll)
		}
	}
	// Unknown names get the default certificate, whatever a namespace has offered for them.
	if p := b.defaultKeyPair(routing.AnyHost); p.fault == "" {
		pair := *p.KeyPair
		pair.Default = true
		b.config.KeyPairs[p.key] = &pair
		catchAll.useKeyPair(p.key)
	}
}

// mayBorrow reports whether a host may get the certificate of lender, which may be nil. Between two namespaces, both must
// agree: the certificate's Ingress by its annotation, and the host's owner by asking for TLS or by sharing the host.
func (b *build) mayBorrow(h, lender *host) bool {
	if lender == nil || lender.offeredBy == nil || !lender.offeredBy.lendsTo(h.owner) {
		return false
	}
	if !slices.Contains(h.secured, h.owner) && !h.admits(lender.offeredBy.Namespace) {
		return false
	}
	return lender.Managed != "" || b.keyPairByKey(lender.KeyPair, h.name).fault == ""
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
func (b *build) defaultKeyPair(host string) keyPair {
	if b.settings.DefaultCertificate == "" {
		return keyPair{fault: missing}
	}
	return b.keyPairByKey(b.settings.DefaultCertificate, host)
}

// defaultFault returns a clause that says why a host does not get the default certificate, or "".
func (b *build) defaultFault(h *host) string {
	p := b.defaultKeyPair(h.name)
	if p.fault == "" || b.settings.DefaultCertificate == "" {
		return ""
	}
	return " and the default certificate's Secret " + b.settings.DefaultCertificate + " " + p.fault
}

// keyPairByKey is keyPair for NAMESPACE/SECRET.
func (b *build) keyPairByKey(key, host string) keyPair {
	namespace, name, _ := strings.Cut(key, "/")
	return b.keyPair(namespace, name, host)
}
