package certparse

import (
	"crypto"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/asn1"
	"encoding/pem"
	"fmt"
	"math/big"
	"strings"
)

const (
	// maxPrivateDER has room for an RSA key of maxRSABits, which takes 4.7 KB.
	maxPrivateDER = 6 << 10
	// maxPrimeBits keeps the primes balanced: the larger prime determines the cost of a signature.
	maxPrimeBits = maxRSABits/2 + 64
)

// PrivateKey parses a PKCS #8 private key in DER.
func PrivateKey(der []byte) (crypto.PrivateKey, error) {
	if err := checkPrivate(der); err != nil {
		return nil, err
	}
	return x509.ParsePKCS8PrivateKey(der)
}

// KeyPair parses a certificate chain and its private key in PEM, like tls.X509KeyPair.
func KeyPair(chain, key []byte) (tls.Certificate, error) {
	if leaf := firstBlock(chain, func(kind string) bool { return kind == "CERTIFICATE" }); leaf != nil {
		if _, err := Certificate(leaf.Bytes); err != nil {
			return tls.Certificate{}, err
		}
	}
	isKey := func(kind string) bool { return kind == "PRIVATE KEY" || strings.HasSuffix(kind, " PRIVATE KEY") }
	if private := firstBlock(key, isKey); private != nil {
		if err := checkPrivate(private.Bytes); err != nil {
			return tls.Certificate{}, err
		}
	}
	return tls.X509KeyPair(chain, key)
}

// firstBlock returns the first PEM block whose type matches, or nil. tls.X509KeyPair parses only that block.
func firstBlock(text []byte, matches func(kind string) bool) *pem.Block {
	for block, rest := pem.Decode(text); block != nil; block, rest = pem.Decode(rest) {
		if matches(block.Type) {
			return block
		}
	}
	return nil
}

// pkcs8 is the beginning of a PrivateKeyInfo (RFC 5208).
type pkcs8 struct {
	Version   int
	Algorithm pkix.AlgorithmIdentifier
	Key       []byte
}

// pkcs1 is an RSAPrivateKey (RFC 8017). As in crypto/x509, the CRT values are optional.
type pkcs1 struct {
	Version       int
	N, E, D, P, Q *big.Int
	Dp, Dq, Qinv  *big.Int        `asn1:"optional"`
	MorePrimes    []asn1.RawValue `asn1:"optional"`
}

// checkPrivate checks a private key in PKCS #1, PKCS #8 or SEC 1 before crypto/x509 computes with it. It leaves
// malformed keys to the parser.
func checkPrivate(der []byte) error {
	if err := checkSize("private key", der, maxPrivateDER); err != nil {
		return err
	}
	var wrapped pkcs8
	if tryDecode(der, &wrapped) {
		der = wrapped.Key
	}
	var key pkcs1
	if !tryDecode(der, &key) {
		return nil
	}
	if err := checkRSA(key.N.BitLen()); err != nil {
		return err
	}
	if max(key.P.BitLen(), key.Q.BitLen()) > maxPrimeBits || len(key.MorePrimes) > 0 {
		return fmt.Errorf("%w RSA key: it must have two primes of at most %d bits", ErrUnsupported, maxPrimeBits)
	}
	if key.Dp == nil || key.Dq == nil || key.Qinv == nil { // computing them takes an exponentiation
		return fmt.Errorf("%w RSA key: it lacks the CRT values", ErrUnsupported)
	}
	return nil
}

// tryDecode fills a structure from DER, and reports whether that was possible.
func tryDecode(der []byte, into any) bool {
	_, err := asn1.Unmarshal(der, into)
	return err == nil
}
