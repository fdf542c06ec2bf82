package seal_test

import (
	"bytes"
	"crypto/ecdh"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/rsa"
	"crypto/x509"
	"strings"
	"testing"

	"github.com/wherry-project/wherry/internal/base/seal"
)

func newKey(t *testing.T, id uint32) seal.Key {
	t.Helper()
	k, err := seal.NewKey(id)
	if err != nil {
		t.Fatal(err)
	}
	return k
}

func TestSealOpen(t *testing.T) {
	k := newKey(t, 7)
	for _, plain := range [][]byte{nil, []byte("x"), bytes.Repeat([]byte("secret"), 1000)} {
		sealed, err := k.Seal("secrets/a/b", plain)
		if err != nil {
			t.Fatal(err)
		}
		if !seal.Is(sealed) || len(sealed) != len(plain)+seal.Overhead || len(plain) > 4 && bytes.Contains(sealed, plain[:5]) {
			t.Errorf("%d bytes became %q", len(plain), sealed)
		}
		if id, err := seal.KeyOf(sealed); id != 7 || err != nil {
			t.Errorf("key %d, %v", id, err)
		}
		second, err := k.Seal("secrets/a/b", plain)
		if err != nil || bytes.Equal(second, sealed) {
			t.Errorf("the same twice: %v", err)
		}
		got, err := k.Open("secrets/a/b", sealed)
		if err != nil || !bytes.Equal(got, plain) {
			t.Errorf("opened to %q, %v", got, err)
		}
	}
}

func TestOpenRefuses(t *testing.T) {
	k, other := newKey(t, 1), newKey(t, 1)
	sealed, err := k.Seal("secrets/a/b", []byte("value"))
	if err != nil {
		t.Fatal(err)
	}
	for i := range sealed {
		changed := bytes.Clone(sealed)
		changed[i] ^= 1
		if _, err := k.Open("secrets/a/b", changed); err == nil {
			t.Errorf("data with byte %d changed was decrypted", i)
		}
		if _, err := k.Open("secrets/a/b", sealed[:i]); err == nil {
			t.Errorf("data truncated at %d was decrypted", i)
		}
	}
	for name, open := range map[string]func() ([]byte, error){
		"another record":    func() ([]byte, error) { return k.Open("secrets/a/c", sealed) },
		"another key":       func() ([]byte, error) { return other.Open("secrets/a/b", sealed) },
		"a key of other id": func() ([]byte, error) { return newKey(t, 2).Open("secrets/a/b", sealed) },
		"no key":            func() ([]byte, error) { return seal.Key{}.Open("secrets/a/b", sealed) },
		"what was not sealed": func() ([]byte, error) {
			return k.Open("secrets/a/b", []byte("\n\x05value and more of it, so that it is long"))
		},
		"nothing":              func() ([]byte, error) { return k.Open("secrets/a/b", nil) },
		"of a newer format":    func() ([]byte, error) { b := bytes.Clone(sealed); b[1]++; return k.Open("secrets/a/b", b) },
		"sealed without a key": func() ([]byte, error) { return seal.Key{}.Seal("a", nil) },
	} {
		if b, err := open(); err == nil {
			t.Errorf("%s: opened to %q", name, b)
		}
	}
}

func member(t *testing.T) (*ecdh.PrivateKey, *ecdh.PublicKey) {
	t.Helper()
	k, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	der, err := x509.MarshalPKIXPublicKey(k.Public())
	if err != nil {
		t.Fatal(err)
	}
	pub, err := seal.PublicKey(der)
	if err != nil {
		t.Fatal(err)
	}
	own, err := k.ECDH()
	if err != nil {
		t.Fatal(err)
	}
	return own, pub
}

func TestWrap(t *testing.T) {
	k := newKey(t, 3)
	own, pub := member(t)
	unknownPeer, _ := member(t)
	wrapped, err := seal.Wrap(k, pub)
	if err != nil {
		t.Fatal(err)
	}
	if bytes.Contains(wrapped, k.Bytes()) {
		t.Error("the key is in its wrapping")
	}
	got, err := seal.Unwrap(wrapped, own)
	if err != nil || got.ID() != 3 || !bytes.Equal(got.Bytes(), k.Bytes()) {
		t.Errorf("unwrapped to key %d, %v", got.ID(), err)
	}
	if _, err := seal.Unwrap(wrapped, unknownPeer); err == nil {
		t.Error("another member unwrapped it")
	}
	for i := range wrapped {
		changed := bytes.Clone(wrapped)
		changed[i] ^= 1
		if _, err := seal.Unwrap(changed, own); err == nil {
			t.Errorf("a key with byte %d changed was unwrapped", i)
		}
		if _, err := seal.Unwrap(wrapped[:i], own); err == nil {
			t.Errorf("a key truncated at %d was unwrapped", i)
		}
	}
	weak, err := rsa.GenerateKey(rand.Reader, 2048)
	if err != nil {
		t.Fatal(err)
	}
	der, err := x509.MarshalPKIXPublicKey(weak.Public())
	if err != nil {
		t.Fatal(err)
	}
	if _, err := seal.PublicKey(der); err == nil || !strings.Contains(err.Error(), "P-256") {
		t.Errorf("an RSA key: %v", err)
	}
}

func TestCovers(t *testing.T) {
	for resource, want := range map[string]bool{
		"secrets": true, "authority.internal.wherry": true, "signingkeys" + seal.Suffix: true,
		"configmaps": false, "secrets.example.com": false, "identities.internal.wherry": false, "": false,
	} {
		if seal.Covers(resource) != want {
			t.Errorf("%q: %v", resource, !want)
		}
	}
}
