package pki

import (
	"context"
	"crypto"
	"crypto/ecdh"
	"crypto/ecdsa"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	"github.com/wherry-project/wherry/internal/base/atomicfile"
	"github.com/wherry-project/wherry/internal/base/certparse"
	"github.com/wherry-project/wherry/internal/base/wallclock"
)

const (
	// KeyFile is the name of the private key's file in an identity directory.
	KeyFile  = "tls.key"
	certFile = "tls.crt"
	caFile   = "ca.crt"
)

// KeyPair is the identity of this member or node, stored as three files in one
// directory: the key, its certificate, and the cluster's CAs. The key never changes;
// the certificate and the CAs can be replaced while connections and listeners use them.
// It is safe for concurrent use.
type KeyPair struct {
	dir     string
	key     crypto.Signer
	cas     atomic.Pointer[CAs]
	cert    atomic.Pointer[tls.Certificate]
	change  sync.Mutex    // held while cas or cert is replaced
	adopted chan struct{} // signals a new CA: renew the certificate

	published string // see Publish; guarded by change
}

// NewKeyPair creates a key, certifies it, and writes both into dir like SaveKeyPair.
func (a *Authority) NewKeyPair(dir string, r Request, now time.Time) (*KeyPair, error) {
	key, err := NewKey()
	if err != nil {
		return nil, err
	}
	cert, err := a.Sign(key.Public(), r, now)
	if err != nil {
		return nil, err
	}
	return SaveKeyPair(dir, key, cert, a.CAs())
}

// SaveKeyPair writes a new identity into dir (created with mode 0700) and opens it.
// Each file has mode 0600 and is durable before it becomes visible. cert is DER; cas is
// the result of [Authority.CAs].
func SaveKeyPair(dir string, key crypto.Signer, cert, cas []byte) (*KeyPair, error) {
	known, err := ParseCAs(cas)
	if err != nil {
		return nil, err
	}
	if c, err := certparse.Certificate(cert); err != nil {
		return nil, err
	} else if err := c.CheckSignatureFrom(known.current); err != nil {
		return nil, fmt.Errorf("the certificate is not of this cluster's CA: %w", err)
	}
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return nil, err
	}
	keyPEM, err := EncodeKey(key)
	if err != nil {
		return nil, err
	}
	// The certificate is written last: its presence means that the identity is
	// complete.
	for _, f := range []struct {
		name string
		pem  []byte
	}{{KeyFile, keyPEM}, {caFile, known.pem()}, {certFile, EncodeCertificate(cert)}} {
		if err := atomicfile.Write(filepath.Join(dir, f.name), f.pem, 0o600); err != nil {
			return nil, err
		}
	}
	return OpenKeyPair(dir)
}

// OpenKeyPair reads the identity that SaveKeyPair wrote. If there is none, the error
// wraps fs.ErrNotExist.
func OpenKeyPair(dir string) (*KeyPair, error) {
	key, err := readPEM(filepath.Join(dir, KeyFile), "PRIVATE KEY")
	if err != nil {
		return nil, err
	}
	cas, err := os.ReadFile(filepath.Join(dir, caFile))
	if err != nil {
		return nil, err
	}
	cert, err := readPEM(filepath.Join(dir, certFile), "CERTIFICATE")
	if err != nil {
		return nil, err
	}
	k := &KeyPair{dir: dir, adopted: make(chan struct{}, 1)}
	if k.key, err = parseKey(key); err != nil {
		return nil, fmt.Errorf("%s: %w", filepath.Join(dir, KeyFile), err)
	}
	known, err := parsePEM(cas)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", filepath.Join(dir, caFile), err)
	}
	k.cas.Store(known)
	if err := k.use(cert); err != nil {
		return nil, fmt.Errorf("%s: %w", filepath.Join(dir, certFile), err)
	}
	return k, nil
}

// use makes cert the certificate that is presented to peers.
func (k *KeyPair) use(cert []byte) error {
	leaf, err := certparse.Certificate(cert)
	if err != nil {
		return err
	}
	if pub, ok := leaf.PublicKey.(*ecdsa.PublicKey); !ok || !pub.Equal(k.key.Public()) {
		return errors.New("the certificate is not for this key")
	}
	// Also present the CA, so that a joining machine can check it against its token,
	// followed by the endorsements that lead to it from older CAs.
	cas := k.cas.Load()
	shown := [][]byte{cert, cas.current.Raw}
	for _, c := range cas.rest {
		shown = append(shown, c.Raw)
	}
	k.cert.Store(&tls.Certificate{Certificate: shown, PrivateKey: k.key, Leaf: leaf})
	return nil
}

// Replace installs cert (DER, for the same key and signed by the same CA) as the
// identity's certificate: first on disk, then for all new connections.
func (k *KeyPair) Replace(cert []byte) error {
	k.change.Lock()
	defer k.change.Unlock()
	before := k.cert.Load()
	if err := k.use(cert); err != nil {
		return fmt.Errorf("renewed certificate: %w", err)
	}
	if !k.current() {
		k.cert.Store(before)
		return errors.New("renewed certificate: it is not of this cluster's CA")
	}
	if err := atomicfile.Write(filepath.Join(k.dir, certFile), EncodeCertificate(cert), 0o600); err != nil {
		k.cert.Store(before)
		return err
	}
	return k.publishLocked()
}

// current reports whether the certificate in use is signed by the current CA.
func (k *KeyPair) current() bool { return k.Leaf().CheckSignatureFrom(k.CA()) == nil }

// Adopt switches to a new CA that the current CA has endorsed, and makes [KeyPair.RenewCertificate]
// renew the certificate. cas is the result of [Authority.CAs]. Adopting the same CAs again, or
// older CAs, has no effect.
func (k *KeyPair) Adopt(cas []byte) error {
	next, err := ParseCAs(cas)
	if err != nil {
		return err
	}
	k.change.Lock()
	defer k.change.Unlock()
	now := k.cas.Load()
	if Hash(next.current) == Hash(now.current) || next.followedBy(now) {
		return nil
	}
	if !now.followedBy(next) {
		return fmt.Errorf("%w: the trusted CA has not endorsed its successor", ErrNotOurs)
	}
	if err := atomicfile.Write(filepath.Join(k.dir, caFile), next.pem(), 0o600); err != nil {
		return err
	}
	k.cas.Store(next)
	if err := k.use(k.Leaf().Raw); err != nil {
		return err
	}
	select {
	case k.adopted <- struct{}{}:
	default: // a renewal is already pending
	}
	return nil
}

// CA returns the cluster's CA certificate.
func (k *KeyPair) CA() *x509.Certificate { return k.cas.Load().current }

// CAs returns the cluster's CAs, for [KeyPair.Adopt].
func (k *KeyPair) CAs() []byte { return k.cas.Load().der() }

// Trusted returns the cluster's CAs, for [Verifier.CAs].
func (k *KeyPair) Trusted() *CAs { return k.cas.Load() }

// Leaf returns the certificate in use.
func (k *KeyPair) Leaf() *x509.Certificate { return k.cert.Load().Leaf }

// Self returns this identity as its peers see it.
func (k *KeyPair) Self() Peer { return peerOf(k.Leaf()) }

// PublicDER returns the public key (PKIX).
func (k *KeyPair) PublicDER() []byte { return k.Leaf().RawSubjectPublicKeyInfo }

// Agree returns the private key for key agreement: it unwraps what was wrapped for the
// public key.
func (k *KeyPair) Agree() (*ecdh.PrivateKey, error) {
	key, ok := k.key.(*ecdsa.PrivateKey)
	if !ok {
		return nil, fmt.Errorf("unsupported key type %T: key wrapping needs ECDSA on P-256", k.key)
	}
	return key.ECDH()
}

// CSR returns a request (DER) for a new certificate of the same key, with the names and
// addresses to serve under.
func (k *KeyPair) CSR(names []string, addrs []netip.Addr) ([]byte, error) {
	return NewCSR(k.key, k.Leaf().Subject.CommonName, names, addrs)
}

// RenewIn returns the time until two thirds of the certificate's lifetime have passed. A
// certificate is due at once if a replaced CA signed it, or if it is not valid yet because it was
// issued while the clock was ahead.
func (k *KeyPair) RenewIn(now time.Time) time.Duration {
	c := k.Leaf()
	if !k.current() || now.Before(c.NotBefore) {
		return 0
	}
	return c.NotBefore.Add(c.NotAfter.Sub(c.NotBefore) / 3 * 2).Sub(now)
}

// Back-off between failed renewals.
const (
	renewFirst = 5 * time.Second
	renewLast  = 10 * time.Minute
)

// RenewCertificate renews the certificate whenever it is due, until ctx ends. renew
// gets a new certificate (DER) from the cluster. If it fails, RenewCertificate passes the
// error to failed, for logging, and retries with exponential back-off of up to ten
// minutes.
func (k *KeyPair) RenewCertificate(ctx context.Context, renew func(ctx context.Context) ([]byte, error), failed func(error)) error {
	retry := renewFirst
	for ctx.Err() == nil {
		wait := k.RenewIn(time.Now())
		if wait <= 0 {
			err := k.renew(ctx, renew)
			if err == nil {
				retry = renewFirst
				continue
			}
			if ctx.Err() == nil {
				failed(fmt.Errorf("renew certificate: %w", err))
			}
			wait = retry
			retry = min(2*retry, renewLast)
		}
		wallclock.Sleep(ctx, wait, k.adopted)
	}
	return nil
}

// renew obtains and installs one new certificate.
func (k *KeyPair) renew(ctx context.Context, renew func(ctx context.Context) ([]byte, error)) error {
	cert, err := renew(ctx)
	if err != nil {
		return err
	}
	if err := k.Replace(cert); err != nil {
		return err
	}
	if k.RenewIn(time.Now()) <= 0 {
		return errors.New("the new certificate is due for renewal already: is the clock right?")
	}
	return nil
}

// EncodeCertificate returns a certificate (DER) as PEM.
func EncodeCertificate(der []byte) []byte {
	return pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der})
}

func (c *CAs) pem() []byte {
	out := EncodeCertificate(c.current.Raw)
	for _, other := range c.rest {
		out = append(out, EncodeCertificate(other.Raw)...)
	}
	return out
}

// parsePEM parses the result of CAs.pem.
func parsePEM(text []byte) (*CAs, error) {
	var der []byte
	for block, rest := pem.Decode(text); block != nil; block, rest = pem.Decode(rest) {
		der = append(der, block.Bytes...)
	}
	return ParseCAs(der)
}

// EncodeKey returns a private key as PEM (PKCS #8).
func EncodeKey(key crypto.Signer) ([]byte, error) {
	der, err := x509.MarshalPKCS8PrivateKey(key)
	if err != nil {
		return nil, fmt.Errorf("encode key: %w", err)
	}
	return pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: der}), nil
}

func readPEM(path, kind string) ([]byte, error) {
	raw, err := os.ReadFile(path)
	if err != nil {
		return nil, err
	}
	block, _ := pem.Decode(raw)
	if block == nil || block.Type != kind {
		return nil, fmt.Errorf("%s: no PEM block %q", path, kind)
	}
	return block.Bytes, nil
}
