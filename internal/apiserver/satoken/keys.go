package satoken

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/sha256"
	"crypto/x509"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"github.com/go-jose/go-jose/v4"

	"github.com/wherry-project/wherry/internal/base/cache"
	"github.com/wherry-project/wherry/internal/base/certparse"
)

// format is the format of the stored keys.
const format = 1

// Key signs tokens. Its ID is a hash of the public key.
type Key struct {
	ID      string
	Created time.Time
	private *ecdsa.PrivateKey
}

// KeySet holds the cluster's signing keys, newest first. The newest key signs tokens; all keys
// verify them. A KeySet is immutable.
type KeySet struct {
	keys []Key
	// verified has the claims of tokens with a valid signature, by the tokens' SHA-256. Checking the signature is a
	// large part of the cost of a small request.
	verified *cache.Cache[[sha256.Size]byte, Claims]
}

// maxVerified limits the total length of the tokens whose claims are cached.
const maxVerified = 2 << 20

func newKeySet(keys []Key) *KeySet {
	return &KeySet{keys: keys, verified: cache.New[[sha256.Size]byte, Claims](maxVerified)}
}

// New returns a set with one new key.
func New(now time.Time) (*KeySet, error) { return newKeySet(nil).Rotated(now, 0) }

// Rotated returns a set with an additional new key, which signs from now on. It omits keys that
// were replaced more than keep ago. By then, all tokens signed with them must have expired.
func (s *KeySet) Rotated(now time.Time, keep time.Duration) (*KeySet, error) {
	private, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return nil, fmt.Errorf("generate a key for tokens: %w", err)
	}
	fresh, err := newKey(private, now)
	if err != nil {
		return nil, err
	}
	return newKeySet(append([]Key{fresh}, s.keys...)).Pruned(now, keep), nil
}

// Pruned returns the set without keys that were replaced more than keep ago.
func (s *KeySet) Pruned(now time.Time, keep time.Duration) *KeySet {
	out := newKeySet(nil)
	for i, k := range s.keys {
		if i == 0 || now.Sub(s.keys[i-1].Created) <= keep {
			out.keys = append(out.keys, k)
		}
	}
	return out
}

// Newest returns a set with only the newest key.
func (s *KeySet) Newest() *KeySet { return newKeySet(s.keys[:min(len(s.keys), 1)]) }

func newKey(private *ecdsa.PrivateKey, created time.Time) (Key, error) {
	der, err := x509.MarshalPKIXPublicKey(&private.PublicKey)
	if err != nil {
		return Key{}, fmt.Errorf("encode a key for tokens: %w", err)
	}
	sum := sha256.Sum256(der)
	return Key{ID: base64.RawURLEncoding.EncodeToString(sum[:]), Created: created.UTC().Truncate(time.Second), private: private}, nil
}

// Keys returns the keys, newest first.
func (s *KeySet) Keys() []Key { return append([]Key(nil), s.keys...) }

// find returns the key with the given ID.
func (s *KeySet) find(id string) (Key, bool) {
	for _, k := range s.keys {
		if k.ID == id {
			return k, true
		}
	}
	return Key{}, false
}

// document is the stored form of a KeySet.
type document struct {
	Format int         `json:"format"`
	Keys   []storedKey `json:"keys"`
}

type storedKey struct {
	Created time.Time `json:"created"`
	Private []byte    `json:"private"` // PKCS #8
}

// Encode encodes the keys, including the private keys.
func (s *KeySet) Encode() ([]byte, error) {
	d := document{Format: format}
	for _, k := range s.keys {
		der, err := x509.MarshalPKCS8PrivateKey(k.private)
		if err != nil {
			return nil, fmt.Errorf("encode a key for tokens: %w", err)
		}
		d.Keys = append(d.Keys, storedKey{k.Created, der})
	}
	return json.Marshal(d)
}

// Decode decodes the output of Encode.
func Decode(b []byte) (*KeySet, error) {
	var d document
	if err := json.Unmarshal(b, &d); err != nil {
		return nil, fmt.Errorf("read the keys of tokens: %w", err)
	}
	if d.Format != format {
		return nil, fmt.Errorf("read the keys for tokens: they have format %d, but this version supports only %d: upgrade this member",
			d.Format, format)
	}
	s := newKeySet(nil)
	for _, k := range d.Keys {
		parsed, err := certparse.PrivateKey(k.Private)
		private, ok := parsed.(*ecdsa.PrivateKey)
		if err == nil && !ok {
			err = fmt.Errorf("unexpected key type %T", parsed)
		}
		if err != nil {
			return nil, fmt.Errorf("read a key of tokens: %w", err)
		}
		key, err := newKey(private, k.Created)
		if err != nil {
			return nil, err
		}
		s.keys = append(s.keys, key)
	}
	if len(s.keys) == 0 {
		return nil, errors.New("read the keys of tokens: the key set is empty")
	}
	return s, nil
}

// JWKS returns the public keys as a JSON Web Key Set, as published for OpenID Connect.
func (s *KeySet) JWKS() ([]byte, error) {
	set := jose.JSONWebKeySet{}
	for _, k := range s.keys {
		set.Keys = append(set.Keys, jose.JSONWebKey{Key: &k.private.PublicKey, KeyID: k.ID, Algorithm: string(Algorithm), Use: "sig"})
	}
	return json.Marshal(set)
}

// Discovery returns the OpenID Connect discovery document, through which clients find the keys of
// an issuer.
func Discovery(issuer, jwks string) ([]byte, error) {
	return json.Marshal(struct {
		Issuer     string   `json:"issuer"`
		JWKS       string   `json:"jwks_uri"`
		Responses  []string `json:"response_types_supported"`
		Subjects   []string `json:"subject_types_supported"`
		Algorithms []string `json:"id_token_signing_alg_values_supported"`
	}{issuer, jwks, []string{"id_token"}, []string{"public"}, []string{string(Algorithm)}})
}
