package certparse

import (
	"crypto/ecdh"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/rsa"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/asn1"
	"encoding/base64"
	"encoding/pem"
	"errors"
	"math/big"
	"slices"
	"strings"
	"testing"

	"github.com/wherry-project/wherry/internal/testkit/cost"
)

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

func failure[T any](_ T, err error) error { return err }

func inPEM(kind string, der []byte) []byte {
	return pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: der})
}

func inPKCS8(key []byte) []byte {
	rsaEncryption := pkix.AlgorithmIdentifier{Algorithm: asn1.ObjectIdentifier{1, 2, 840, 113549, 1, 1, 1}}
	return must(asn1.Marshal(pkcs8{Algorithm: rsaEncryption, Key: key}))
}

func TestLimits(t *testing.T) {
	pair := func(key []byte) error {
		text := slices.Concat(inPEM("EC PARAMETERS", nil), inPEM("RSA PRIVATE KEY", key))
		return failure(KeyPair(inPEM("CERTIFICATE", cost.Certificate(2048)), text))
	}
	public := func(key any) error { return failure(PublicKey(must(x509.MarshalPKIXPublicKey(key)))) }
	header := func(text string) error { return CheckToken(base64.RawURLEncoding.EncodeToString([]byte(text)) + "..") }
	small := big.NewInt(3)
	threePrimes := must(asn1.Marshal([]any{1, small, small, small, small, small, small, small, small, [][]int{{3, 3, 3}}}))
	for _, tt := range []struct {
		name    string
		err     error
		refused bool
	}{
		{"the largest certificate", failure(Certificate(cost.Certificate(8192))), false},
		{"a certificate with one bit more", failure(Certificate(cost.Certificate(8193))), true},
		{"a long certificate", failure(Certificate(make([]byte, maxDER+1))), true},
		{"a thousand names", failure(Certificate(cost.ManyNames(1000, 1).Certificate[0])), false},
		{"too many names", failure(Certificate(cost.ManyNames(5000, 0).Certificate[0])), true},
		{"a short certificate full of URIs", failure(Certificate(cost.ManyNames(0, 200).Certificate[0])), true},
		{"a large second certificate", failure(Certificates(slices.Concat(cost.Certificate(2048), cost.Certificate(8200)))), true},
		{"the largest request", failure(Request(cost.Request(8192))), false},
		{"a larger request", failure(Request(cost.Request(8200))), true},
		{"the largest public key", public(cost.PublicKey(8192)), false},
		{"a larger public key", public(cost.PublicKey(8200)), true},
		{"a key that cannot sign", public(must(ecdh.X25519().GenerateKey(rand.Reader)).PublicKey()), true},
		{"a pair with a large certificate", failure(KeyPair(inPEM("CERTIFICATE", cost.Certificate(8200)), nil)), true},
		{"the largest private key", pair(cost.PrivateKey(4096, 4096, true)), false},
		{"a larger private key", pair(cost.PrivateKey(4104, 4104, true)), true},
		{"the same in PKCS #8", pair(inPKCS8(cost.PrivateKey(4104, 4104, true))), true},
		{"the same alone", failure(PrivateKey(inPKCS8(cost.PrivateKey(4104, 4104, true)))), true},
		{"a long private key", pair(make([]byte, maxPrivateDER+1)), true},
		{"one large prime", pair(cost.PrivateKey(8, 8000, true)), true},
		{"three primes", pair(threePrimes), true},
		{"no CRT values", pair(cost.PrivateKey(1024, 1024, false)), true},
		{"a public web key", CheckWebKey([]byte(`{"kty":"RSA","n":"AQAB"}`)), false},
		{"a private web key", CheckWebKey([]byte(cost.WebKey(64))), true},
		{"a token with a public key", header(`{"jwk":{"n":"AQAB"}}`), false},
		{"a token with a private key", CheckToken(cost.Token("x", 64)), true},
		{"the same, followed by other spellings", header(`{"jwk":{"d":"Aw","D":null},"JWK":null}`), true},
		{"a long token", CheckToken("e30." + strings.Repeat("a", maxToken)), true},
	} {
		if got := errors.Is(tt.err, ErrUnsupported); got != tt.refused {
			t.Errorf("%s: %v, want a refusal: %t", tt.name, tt.err, tt.refused)
		}
	}
}

func TestOrdinaryKeyPairs(t *testing.T) {
	rsaKey := must(rsa.GenerateKey(rand.Reader, 2048))
	ecKey := must(ecdsa.GenerateKey(elliptic.P384(), rand.Reader))
	for _, tt := range []struct {
		kind   string
		public any
		der    []byte
	}{
		{"RSA PRIVATE KEY", rsaKey.Public(), x509.MarshalPKCS1PrivateKey(rsaKey)},
		{"PRIVATE KEY", rsaKey.Public(), must(x509.MarshalPKCS8PrivateKey(rsaKey))},
		{"EC PRIVATE KEY", ecKey.Public(), must(x509.MarshalECPrivateKey(ecKey))},
		{"PRIVATE KEY", ecKey.Public(), must(x509.MarshalPKCS8PrivateKey(ecKey))},
	} {
		cert := must(x509.CreateCertificate(rand.Reader, &x509.Certificate{}, &x509.Certificate{}, tt.public, ecKey))
		if _, err := KeyPair(inPEM("CERTIFICATE", cert), inPEM(tt.kind, tt.der)); err != nil {
			t.Errorf("%s for a %T: %v", tt.kind, tt.public, err)
		}
	}
}

func TestPoolSkipsLargeKeys(t *testing.T) {
	large := inPEM("CERTIFICATE", cost.Certificate(8200))
	if AppendToPool(x509.NewCertPool(), large) {
		t.Error("a key of 8,200 bits was added")
	}
	if !AppendToPool(x509.NewCertPool(), slices.Concat(large, inPEM("CERTIFICATE", cost.Certificate(4096)))) {
		t.Error("the certificate behind the large key was not added")
	}
}

// FuzzCost gives each input to every parser, and verifies the signature of a request as the callers do.
func FuzzCost(f *testing.F) {
	f.Add(cost.Request(8192))
	f.Add(cost.Request(30 << 13))
	f.Add(cost.Certificate(8192))
	f.Add(cost.PrivateKey(4096, 4096, true))
	f.Add(inPKCS8(cost.PrivateKey(23000, 8, false)))
	cert := inPEM("CERTIFICATE", cost.Certificate(2048))
	f.Fuzz(func(t *testing.T, der []byte) {
		cost.Bound(t, func() {
			if r, err := Request(der); err == nil {
				_ = r.CheckSignature() // only the cost matters
			}
			_, _ = Certificates(der)
			_, _ = PublicKey(der)
			_, _ = PrivateKey(der)
			_, _ = KeyPair(cert, inPEM("PRIVATE KEY", der))
		})
	})
}
