package pki

import (
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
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

// CheckSubject returns an error if a user may not request a certificate for a subject: for a group in [ReservedGroups], or for
// the user of a member.
func CheckSubject(subject pkix.Name) error {
	for _, group := range subject.Organization {
		if slices.Contains(ReservedGroups(), group) {
			return errors.New("membership in the group " + group + " cannot be requested")
		}
	}
	// Extension API servers let the front proxy assert any identity.
	if strings.HasPrefix(subject.CommonName, memberPrefix) || subject.CommonName == FrontProxyUser {
		return errors.New("the user " + subject.CommonName + " is reserved for members of the cluster")
	}
	return nil
}

// SignClient returns a client certificate (DER) for a user's certificate request, with
// the request's key, subject and alternative names and the given key usages. It is
// valid from now for life, but no longer than the CA. The subject must pass [CheckSubject].
func (a *Authority) SignClient(r *x509.CertificateRequest, usage x509.KeyUsage, life time.Duration, now time.Time) ([]byte, error) {
	if err := r.CheckSignature(); err != nil {
		return nil, fmt.Errorf("sign certificate of %s: %w", r.Subject.CommonName, err)
	}
	if err := CheckSubject(r.Subject); err != nil {
		return nil, fmt.Errorf("sign certificate: %w", err)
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
