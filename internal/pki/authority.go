// Package pki implements the cluster's public key infrastructure: its certificate
// authority, the certificates of members, nodes and users, the join tokens, and the TLS
// configurations that verify them.
//
// It makes three guarantees. A member or node is identified by the public key that the
// cluster has pinned for it, under a chain to the cluster's CA; the validity dates of
// its certificate are ignored, so a machine that was off for months reconnects by
// itself. For users the dates are enforced. A renewed certificate has the same key and
// is used from the next connection on, without closing a listener.
package pki

import (
	"cmp"
	"crypto"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/sha256"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/hex"
	"errors"
	"fmt"
	"math/big"
	"net"
	"net/netip"
	"time"

	"github.com/wherry-project/wherry/internal/base/certparse"
)

// Lifetimes of certificates. Members and nodes renew theirs after two thirds of the
// lifetime. The CA is replaced on demand, never because of its age.
const (
	AuthorityLife = 100 * 365 * 24 * time.Hour
	HostLife      = 30 * 24 * time.Hour
	UserLife      = 365 * 24 * time.Hour

	// skew is how far a machine's clock may be behind the signer's.
	skew = 10 * time.Minute
)

// Authority is a cluster's certificate authority. It is safe for concurrent use.
type Authority struct {
	cert *x509.Certificate
	key  crypto.Signer
	rest []byte // see [CAs]
}

// NewAuthority creates the CA of a new cluster (ECDSA P-256). It is valid from 1970, so that
// its certificates work even if the clock was ahead when it was created.
func NewAuthority(cluster string, now time.Time) (*Authority, error) {
	key, err := NewKey()
	if err != nil {
		return nil, err
	}
	serial, err := newSerial()
	if err != nil {
		return nil, err
	}
	tmpl := &x509.Certificate{
		SerialNumber:          serial,
		Subject:               pkix.Name{CommonName: "wherry-ca", Organization: []string{cluster}, SerialNumber: serial.Text(16)},
		NotBefore:             time.Unix(0, 0),
		NotAfter:              now.Add(AuthorityLife),
		KeyUsage:              x509.KeyUsageCertSign | x509.KeyUsageDigitalSignature | x509.KeyUsageCRLSign,
		BasicConstraintsValid: true,
		IsCA:                  true,
		MaxPathLenZero:        true,
	}
	der, err := x509.CreateCertificate(rand.Reader, tmpl, tmpl, key.Public(), key)
	if err != nil {
		return nil, fmt.Errorf("sign the cluster CA: %w", err)
	}
	cert, err := certparse.Certificate(der)
	if err != nil {
		return nil, fmt.Errorf("read the cluster CA back: %w", err)
	}
	return &Authority{cert: cert, key: key}, nil
}

// OpenAuthority returns the authority for CA certificates and a private key (PKCS #8
// DER), as returned by CAs and Key.
func OpenAuthority(cas, key []byte) (*Authority, error) {
	all, err := ParseCAs(cas)
	if err != nil {
		return nil, err
	}
	c := all.current
	k, err := parseKey(key)
	if err != nil {
		return nil, fmt.Errorf("cluster CA key: %w", err)
	}
	if pub, ok := c.PublicKey.(*ecdsa.PublicKey); !ok || !pub.Equal(k.Public()) {
		return nil, errors.New("cluster CA: the key is not the certificate's")
	}
	return &Authority{cert: c, key: k, rest: all.der()[len(c.Raw):]}, nil
}

// Certificate returns the CA certificate.
func (a *Authority) Certificate() *x509.Certificate { return a.cert }

// Key returns the CA's private key as PKCS #8 DER. Callers must encrypt it before they
// store or send it.
func (a *Authority) Key() ([]byte, error) { return x509.MarshalPKCS8PrivateKey(a.key) }

// Hash returns the hash that identifies the CA in join tokens, see [Hash].
func (a *Authority) Hash() string { return Hash(a.cert) }

// Hash returns the SHA-256 of a certificate's public key (its SubjectPublicKeyInfo), in
// hex. Join tokens contain the hash of the CA; the cluster pins the hashes of members
// and nodes.
func Hash(c *x509.Certificate) string {
	sum := sha256.Sum256(c.RawSubjectPublicKeyInfo)
	return hex.EncodeToString(sum[:])
}

// KeyHash returns the Hash that a certificate for this public key will have.
func KeyHash(pub crypto.PublicKey) (string, error) {
	der, err := x509.MarshalPKIXPublicKey(pub)
	if err != nil {
		return "", fmt.Errorf("public key: %w", err)
	}
	sum := sha256.Sum256(der)
	return hex.EncodeToString(sum[:]), nil
}

// Request describes the certificate to issue. The caller decides all of it: only the
// key is taken from a CSR.
type Request struct {
	// User and Groups become the common name and the organizations.
	User   string
	Groups []string
	// Names and Addresses are the subject alternative names for use as a TLS server. If both are
	// empty, the certificate is only a client certificate.
	Names     []string
	Addresses []netip.Addr
	// Life is the certificate's lifetime; zero means HostLife.
	Life time.Duration
}

// Sign returns a certificate (DER) for a public key, valid from now.
func (a *Authority) Sign(pub crypto.PublicKey, req Request, now time.Time) ([]byte, error) {
	if req.User == "" {
		return nil, errors.New("sign certificate: no user")
	}
	serial, err := newSerial()
	if err != nil {
		return nil, err
	}
	life := req.Life
	life = cmp.Or(life, HostLife)
	tmpl := &x509.Certificate{
		SerialNumber:          serial,
		Subject:               pkix.Name{CommonName: req.User, Organization: req.Groups},
		NotBefore:             now.Add(-skew),
		NotAfter:              now.Add(life),
		KeyUsage:              x509.KeyUsageDigitalSignature,
		ExtKeyUsage:           []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth},
		BasicConstraintsValid: true,
		DNSNames:              req.Names,
	}
	for _, addr := range req.Addresses {
		tmpl.IPAddresses = append(tmpl.IPAddresses, net.IP(addr.Unmap().AsSlice()))
	}
	if len(tmpl.DNSNames)+len(tmpl.IPAddresses) > 0 {
		tmpl.ExtKeyUsage = append(tmpl.ExtKeyUsage, x509.ExtKeyUsageServerAuth)
	}
	der, err := x509.CreateCertificate(rand.Reader, tmpl, a.cert, pub, a.key)
	if err != nil {
		return nil, fmt.Errorf("sign certificate of %s: %w", req.User, err)
	}
	return der, nil
}

// NewKey generates a private key (ECDSA P-256).
func NewKey() (crypto.Signer, error) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return nil, fmt.Errorf("generate key: %w", err)
	}
	return key, nil
}

func parseKey(der []byte) (crypto.Signer, error) {
	k, err := certparse.PrivateKey(der)
	if err != nil {
		return nil, err
	}
	s, ok := k.(crypto.Signer)
	if !ok {
		return nil, fmt.Errorf("a %T does not sign", k)
	}
	return s, nil
}

func newSerial() (*big.Int, error) {
	n, err := rand.Int(rand.Reader, new(big.Int).Lsh(big.NewInt(1), 127))
	if err != nil {
		return nil, fmt.Errorf("generate serial number: %w", err)
	}
	return n.Add(n, big.NewInt(1)), nil
}
