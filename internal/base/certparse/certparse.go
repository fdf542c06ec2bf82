// Package certparse parses certificates, certificate requests and keys. It is the only package that may, because it limits their
// type and size before any arithmetic: the cost of RSA grows with the square or the cube of a size that the sender chooses.
package certparse

import (
	"crypto"
	"crypto/ecdsa"
	"crypto/ed25519"
	"crypto/rsa"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
)

// ErrUnsupported is wrapped by the errors about a type or size beyond the limits.
var ErrUnsupported = errors.New("unsupported")

const (
	// maxRSABits is also the limit of crypto/tls for the keys of peers.
	maxRSABits = 8192
	// maxDER is the size of the largest certificate, request or public key. A thousand names fit into it.
	maxDER = 64 << 10
)

// CheckKey returns an error unless a public key is ECDSA, Ed25519, or RSA with at most 8,192 bits.
func CheckKey(key crypto.PublicKey) error {
	switch key := key.(type) {
	case *ecdsa.PublicKey, ed25519.PublicKey:
		return nil
	case *rsa.PublicKey:
		return checkRSA(key.N.BitLen())
	}
	return fmt.Errorf("%w type of key: use RSA, ECDSA or Ed25519", ErrUnsupported)
}

func checkRSA(bits int) error {
	if bits > maxRSABits {
		return fmt.Errorf("%w RSA key of %d bits: use at most %d", ErrUnsupported, bits, maxRSABits)
	}
	return nil
}

func checkSize(what string, der []byte, limit int) error {
	if len(der) > limit {
		return fmt.Errorf("%w %s of %d bytes: the limit is %d", ErrUnsupported, what, len(der), limit)
	}
	return nil
}

// Certificate parses a certificate in DER.
func Certificate(der []byte) (*x509.Certificate, error) {
	if err := CheckChain([][]byte{der}, nil); err != nil {
		return nil, err
	}
	c, err := x509.ParseCertificate(der)
	if err != nil {
		return nil, err
	}
	if err := CheckKey(c.PublicKey); err != nil {
		return nil, err
	}
	return c, nil
}

// Certificates parses concatenated certificates in DER. The limit on the size applies to all of them together.
func Certificates(der []byte) ([]*x509.Certificate, error) {
	if err := checkSize("certificates", der, maxDER); err != nil {
		return nil, err
	}
	all, err := x509.ParseCertificates(der)
	if err != nil {
		return nil, err
	}
	for _, c := range all {
		if err := CheckKey(c.PublicKey); err != nil {
			return nil, err
		}
	}
	return all, nil
}

// AppendToPool adds the usable certificates of a PEM text to a pool, and reports whether there was any.
func AppendToPool(pool *x509.CertPool, text []byte) bool {
	found := false
	for block, rest := pem.Decode(text); block != nil; block, rest = pem.Decode(rest) {
		if block.Type != "CERTIFICATE" || len(block.Headers) > 0 {
			continue
		}
		if c, err := Certificate(block.Bytes); err == nil {
			pool.AddCert(c)
			found = true
		}
	}
	return found
}

// Request parses a PKCS #10 request in DER. It does not check the signature.
func Request(der []byte) (*x509.CertificateRequest, error) {
	if err := checkSize("certificate request", der, maxDER); err != nil {
		return nil, err
	}
	r, err := x509.ParseCertificateRequest(der)
	if err != nil {
		return nil, err
	}
	if err := CheckKey(r.PublicKey); err != nil {
		return nil, err
	}
	return r, nil
}

// PublicKey parses a PKIX public key in DER.
func PublicKey(der []byte) (crypto.PublicKey, error) {
	if err := checkSize("public key", der, maxDER); err != nil {
		return nil, err
	}
	key, err := x509.ParsePKIXPublicKey(der)
	if err != nil {
		return nil, err
	}
	if err := CheckKey(key); err != nil {
		return nil, err
	}
	return key, nil
}
