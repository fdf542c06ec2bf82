package ingresses

import (
	"cmp"
	"crypto/x509"
	"encoding/pem"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/base/certparse"
)

// Leaf returns the first certificate in PEM, or nil.
func Leaf(text []byte) *x509.Certificate {
	for block, rest := pem.Decode(text); block != nil; block, rest = pem.Decode(rest) {
		if cert, err := certparse.Certificate(block.Bytes); err == nil {
			return cert
		}
	}
	return nil
}

// Managed returns the newest certificate for each name, from the Secrets with routing.CertificateLabel.
func Managed(secrets []*corev1.Secret) map[string]*x509.Certificate {
	out := map[string]*x509.Certificate{}
	for _, s := range secrets {
		cert := cmp.Or(Leaf(s.Data["value"]), &x509.Certificate{})
		for _, name := range cert.DNSNames {
			if out[name] == nil || cert.NotAfter.After(out[name].NotAfter) {
				out[name] = cert
			}
		}
	}
	return out
}
