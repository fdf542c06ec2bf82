package cost

import (
	"crypto/ed25519"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"net/url"
	"slices"
)

// ManyNames returns a self-signed certificate with the given numbers of DNS names and of empty URIs.
func ManyNames(dnsNames, uris int) tls.Certificate {
	key := ed25519.NewKeyFromSeed(make([]byte, ed25519.SeedSize))
	template := &x509.Certificate{
		DNSNames: slices.Repeat([]string{"web.test"}, dnsNames),
		URIs:     slices.Repeat([]*url.URL{{}}, uris),
	}
	der := must(x509.CreateCertificate(rand.Reader, template, template, key.Public(), key))
	return tls.Certificate{Certificate: [][]byte{der}, PrivateKey: key}
}
