// Package verify configures TLS to check the certificates of backends and of clients.
package verify

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"net/url"
	"slices"

	"github.com/wherry-project/wherry/internal/base/certparse"
	"github.com/wherry-project/wherry/internal/routing"
)

// Backend returns the configuration of a client that accepts only the servers that policy describes. It shows own, unless
// that is nil, to the servers that ask for a certificate.
func (p *Pools) Backend(policy *routing.BackendTLS, own *tls.Certificate) *tls.Config {
	var roots *x509.CertPool // nil means those of the system
	if !policy.SystemCAs {
		roots = p.pool(policy.CAs)
	}
	config := &tls.Config{
		ServerName:            policy.ServerName,
		InsecureSkipVerify:    true, // crypto/tls can check no other name than ServerName
		VerifyPeerCertificate: certparse.CheckChain,
		VerifyConnection:      func(state tls.ConnectionState) error { return check(state.PeerCertificates, roots, policy) },
	}
	if own != nil {
		config.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return own, nil }
	}
	return config
}

func check(chain []*x509.Certificate, roots *x509.CertPool, policy *routing.BackendTLS) error {
	if len(chain) == 0 {
		return errors.New("the endpoint sent no certificate")
	}
	leaf := chain[0]
	intermediates := x509.NewCertPool()
	for _, c := range chain[1:] {
		intermediates.AddCert(c)
	}
	// The handshake has proven that the endpoint has the key of a pinned certificate.
	// Devices seldom renew their certificates, and often put no name into them.
	pinned := isPinned(leaf, policy)
	if !pinned {
		if _, err := leaf.Verify(x509.VerifyOptions{Roots: roots, Intermediates: intermediates}); err != nil {
			return err
		}
	}
	if len(policy.DNSNames)+len(policy.URIs) == 0 {
		if pinned && len(leaf.DNSNames) == 0 {
			return nil
		}
		return leaf.VerifyHostname(policy.ServerName)
	}
	if slices.ContainsFunc(policy.DNSNames, func(name string) bool { return leaf.VerifyHostname(name) == nil }) ||
		slices.ContainsFunc(leaf.URIs, func(u *url.URL) bool { return slices.Contains(policy.URIs, u.String()) }) {
		return nil
	}
	return fmt.Errorf("the endpoint's certificate has none of the subjectAltNames %q", slices.Concat(policy.DNSNames, policy.URIs))
}

// isPinned reports whether the policy trusts the endpoint's certificate itself.
func isPinned(leaf *x509.Certificate, policy *routing.BackendTLS) bool {
	for block, rest := pem.Decode([]byte(policy.CAs)); block != nil; block, rest = pem.Decode(rest) {
		if bytes.Equal(block.Bytes, leaf.Raw) {
			return true
		}
	}
	return false
}

// Clients makes a server ask for client certificates, unless policy is nil.
func (p *Pools) Clients(config *tls.Config, policy *routing.ClientValidation) {
	if policy == nil {
		return
	}
	config.ClientCAs = p.pool(policy.CAs)
	config.VerifyPeerCertificate = certparse.CheckChain
	config.ClientAuth = tls.RequireAndVerifyClientCert
	if policy.Optional {
		config.ClientAuth = tls.RequestClientCert
	}
}
