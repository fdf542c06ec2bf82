package pki

import (
	"crypto/rand"
	"crypto/x509"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"
)

// A user's certificate becomes valid backdate before it is issued, to allow for clock
// skew. If its lifetime is shorter than shortLife, backdate does not count towards it.
const (
	backdate  = 5 * time.Minute
	shortLife = 8 * time.Hour
)

// SignClient returns a client certificate (DER) for a user's certificate request, with
// the request's key, subject and alternative names and the given key usages. It is
// valid from now for life, but no longer than the CA. Groups in [ReservedGroups] are
// rejected, and so are
// the users of members.
func (a *Authority) SignClient(r *x509.CertificateRequest, usage x509.KeyUsage, life time.Duration, now time.Time) ([]byte, error) {
	if err := r.CheckSignature(); err != nil {
		return nil, fmt.Errorf("sign certificate of %s: %w", r.Subject.CommonName, err)
	}
	for _, group := range r.Subject.Organization {
		if slices.Contains(ReservedGroups(), group) {
			return nil, errors.New("sign certificate: membership in the group " + group + " cannot be requested")
		}
	}
	// Extension API servers let the front proxy assert any identity.
	if strings.HasPrefix(r.Subject.CommonName, memberPrefix) || r.Subject.CommonName == FrontProxyUser {
		return nil, errors.New("sign certificate: the user " + r.Subject.CommonName + " is reserved for members of the cluster")
	}
	serial, err := newSerial()
	if err != nil {
		return nil, err
	}
	tmpl := &x509.Certificate{
		SerialNumber: serial, Subject: r.Subject,
		DNSNames: r.DNSNames, EmailAddresses: r.EmailAddresses, IPAddresses: r.IPAddresses, URIs: r.URIs,
		NotBefore: now.Add(-backdate), NotAfter: now.Add(-backdate).Add(life),
		KeyUsage: usage, ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth},
		BasicConstraintsValid: true,
	}
	if life < shortLife {
		tmpl.NotAfter = now.Add(life)
	}
	if tmpl.NotAfter.After(a.cert.NotAfter) {
		tmpl.NotAfter = a.cert.NotAfter
	}
	der, err := x509.CreateCertificate(rand.Reader, tmpl, a.cert, r.PublicKey, a.key)
	if err != nil {
		return nil, fmt.Errorf("sign certificate of %s: %w", r.Subject.CommonName, err)
	}
	return der, nil
}
