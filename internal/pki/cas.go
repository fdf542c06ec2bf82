package pki

import (
	"bytes"
	"crypto/rand"
	"crypto/x509"
	"errors"
	"fmt"
	"slices"

	"github.com/wherry-project/wherry/internal/base/certparse"
)

// maxFormer is the number of replaced CAs that are kept. A machine that was off during
// more rotations has to join again.
const maxFormer = 8

// CAs is a cluster's CA certificate and the chain of endorsements that leads to it from
// the CAs it has replaced. Each CA endorses its successor, so that a machine that was
// off during a rotation can still verify the new CA. An endorsement is a certificate
// for the successor's key, signed with the key of the previous CA.
type CAs struct {
	current *x509.Certificate
	// next is the next CA during a rotation; it already signs users' certificates.
	next *x509.Certificate
	// rest are the endorsements and the replaced CAs, newest first.
	rest []*x509.Certificate
}

// ParseCAs parses the result of [Authority.CAs].
func ParseCAs(der []byte) (*CAs, error) {
	all, err := certparse.Certificates(der)
	if err != nil {
		return nil, fmt.Errorf("cluster CA certificate: %w", err)
	}
	if len(all) == 0 || slices.ContainsFunc(all, func(c *x509.Certificate) bool { return !c.IsCA }) {
		return nil, errors.New("cluster CA certificate: not a CA")
	}
	return &CAs{current: all[0], rest: all[1:min(len(all), 1+2*maxFormer)]}, nil
}

// Certificate returns the CA that signs for members and nodes.
func (c *CAs) Certificate() *x509.Certificate { return c.current }

// WithNext returns a copy of c that also accepts users' certificates signed by next.
func (c *CAs) WithNext(next *x509.Certificate) *CAs {
	out := *c
	out.next = next
	return &out
}

func (c *CAs) der() []byte {
	out := slices.Clone(c.current.Raw)
	for _, other := range c.rest {
		out = append(out, other.Raw...)
	}
	return out
}

// check verifies everything about a certificate except its dates. The certificate must
// be signed by the current CA, or by a successor that the certificates presented with
// it lead to. If former is true, it is signed by a replaced CA and proves only that its
// holder has the key.
func (c *CAs) check(leaf *x509.Certificate, shown []*x509.Certificate, usage x509.ExtKeyUsage) (former bool, err error) {
	trusted := []*x509.Certificate{c.current}
	if c.next != nil {
		trusted = append(trusted, c.next)
	}
	shown = shown[:min(len(shown), 1+2*maxFormer)]
	for i := 0; i < len(trusted); i++ {
		if err = chain(leaf, trusted[i], usage); err == nil {
			return false, nil
		}
		for _, s := range shown {
			if !slices.ContainsFunc(trusted, func(t *x509.Certificate) bool { return Hash(t) == Hash(s) }) &&
				s.IsCA && s.CheckSignatureFrom(trusted[i]) == nil {
				trusted = append(trusted, s)
			}
		}
	}
	for _, old := range c.rest {
		if chain(leaf, old, usage) == nil {
			return true, nil
		}
	}
	return false, err
}

// followedBy reports whether the current CA of next is the current CA of c, or a successor that a
// chain of endorsements leads to.
func (c *CAs) followedBy(next *CAs) bool {
	at := c.current
	for range maxFormer + 1 {
		if bytes.Equal(at.RawSubjectPublicKeyInfo, next.current.RawSubjectPublicKeyInfo) {
			return true
		}
		i := slices.IndexFunc(next.rest, func(e *x509.Certificate) bool {
			return !bytes.Equal(e.RawSubjectPublicKeyInfo, at.RawSubjectPublicKeyInfo) && e.CheckSignatureFrom(at) == nil
		})
		if i < 0 {
			return false
		}
		at = next.rest[i]
	}
	return false
}

// CAs returns the CA's certificate and the endorsements that lead to it, for
// [ParseCAs].
func (a *Authority) CAs() []byte { return append(slices.Clone(a.cert.Raw), a.rest...) }

// Succeed returns next as the successor of a, endorsed by a.
func (a *Authority) Succeed(next *Authority) (*Authority, error) {
	serial, err := newSerial()
	if err != nil {
		return nil, err
	}
	tmpl := *next.cert
	tmpl.SerialNumber = serial
	endorsement, err := x509.CreateCertificate(rand.Reader, &tmpl, a.cert, next.cert.PublicKey, a.key)
	if err != nil {
		return nil, fmt.Errorf("endorse the next cluster CA: %w", err)
	}
	return &Authority{cert: next.cert, key: next.key, rest: append(endorsement, a.CAs()...)}, nil
}
