package cost

import (
	"crypto/ed25519"
	"crypto/rand"
	"crypto/rsa"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/asn1"
	"encoding/base64"
	"fmt"
	"math/big"
)

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

// Odd returns an odd number of the given size, which stands in for a modulus or a prime.
func Odd(bits int) *big.Int {
	n := new(big.Int).Lsh(big.NewInt(1), uint(bits))
	return n.Sub(n, big.NewInt(3))
}

// PublicKey returns a made-up RSA key.
func PublicKey(bits int) *rsa.PublicKey { return &rsa.PublicKey{N: Odd(bits), E: 1<<31 - 1} }

// Certificate returns the certificate of a CA, in DER, for a made-up RSA key.
func Certificate(bits int) []byte {
	signer := ed25519.NewKeyFromSeed(make([]byte, ed25519.SeedSize))
	template := &x509.Certificate{SerialNumber: big.NewInt(1), IsCA: true, BasicConstraintsValid: true}
	return must(x509.CreateCertificate(rand.Reader, template, &x509.Certificate{}, PublicKey(bits), signer))
}

// Request returns a certificate request, in DER, with a made-up RSA key and a wrong signature of the right length.
func Request(bits int) []byte {
	type info struct {
		Version    int
		Subject    pkix.RDNSequence
		Key        asn1.RawValue
		Attributes []asn1.RawValue `asn1:"tag:0"`
	}
	sha256WithRSA := asn1.ObjectIdentifier{1, 2, 840, 113549, 1, 1, 11}
	return must(asn1.Marshal(struct {
		Info      info
		Algorithm pkix.AlgorithmIdentifier
		Signature asn1.BitString
	}{
		Info:      info{Key: asn1.RawValue{FullBytes: must(x509.MarshalPKIXPublicKey(PublicKey(bits)))}},
		Algorithm: pkix.AlgorithmIdentifier{Algorithm: sha256WithRSA, Parameters: asn1.NullRawValue},
		Signature: asn1.BitString{Bytes: Odd(bits - 1).Bytes(), BitLength: bits},
	}))
}

// PrivateKey returns an RSA key in PKCS #1 with made-up primes of the given sizes.
func PrivateKey(p, q int, withCRT bool) []byte {
	small := big.NewInt(3)
	numbers := []*big.Int{new(big.Int), new(big.Int).Mul(Odd(p), Odd(q)), big.NewInt(65537), small, Odd(p), Odd(q)}
	if withCRT {
		numbers = append(numbers, small, small, small)
	}
	return must(asn1.Marshal(numbers))
}

// WebKey returns a private RSA key as a JSON Web Key, with a made-up prime of the given size.
func WebKey(bits int) string {
	encode := func(n *big.Int) string { return base64.RawURLEncoding.EncodeToString(n.Bytes()) }
	p := Odd(bits)
	n := new(big.Int).Mul(p, big.NewInt(3))
	return fmt.Sprintf(`{"kty":"RSA","e":"AQAB","d":"Aw","q":"Aw","p":%q,"n":%q}`, encode(p), encode(n))
}

// Token returns a JSON Web Token of an issuer, with a wrong signature and with WebKey in its header.
func Token(issuer string, bits int) string {
	encode := func(text string) string { return base64.RawURLEncoding.EncodeToString([]byte(text)) }
	return encode(`{"alg":"ES256","jwk":`+WebKey(bits)+`}`) + "." + encode(fmt.Sprintf(`{"iss":%q}`, issuer)) + ".AAAA"
}
