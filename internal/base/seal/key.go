package seal

import (
	"crypto/aes"
	"crypto/cipher"
	"crypto/rand"
	"encoding/binary"
	"errors"
	"fmt"
	"strings"
)

// Sealed data consists of the mark, a format byte, the number of the key, a nonce, and the
// ciphertext. No protobuf message or JSON document begins with the mark.
const (
	mark         = 0x00
	recordFormat = 1
	keyBytes     = 32
	headBytes    = 2 + 4 // mark, format, number of the key
	nonceBytes   = 12
	tagBytes     = 16

	// Overhead is the difference in length between sealed and plain data.
	Overhead = headBytes + nonceBytes + tagBytes
)

var (
	// ErrNoKey means that the key with which the data was sealed is not available.
	ErrNoKey = errors.New("sealed with a key that is not available")
	// ErrDamaged means that sealed data was modified or belongs to another name.
	ErrDamaged = errors.New("encrypted data is damaged, or belongs to another object")
)

// Suffix is the suffix of the names of internal resources whose records are sealed.
const Suffix = ".sealed.wherry"

// Authority is the resource of the cluster's CA.
const Authority = "authority.internal.wherry"

// Identities is the resource of the keys of members and nodes.
const Identities = "identities.internal.wherry"

// Covers reports whether the records of a resource are sealed at rest: Secrets,
// the cluster's CA, and every resource whose name ends in [Suffix].
func Covers(resource string) bool {
	return resource == "secrets" || resource == Authority || strings.HasSuffix(resource, Suffix)
}

// Key seals and opens data. The zero Key returns ErrNoKey.
type Key struct {
	id   uint32
	aead cipher.AEAD
	raw  []byte
}

// NewKey generates a key with the given number, which must not be 0.
func NewKey(id uint32) (Key, error) {
	raw := make([]byte, keyBytes)
	if _, err := rand.Read(raw); err != nil {
		return Key{}, fmt.Errorf("generate data key: %w", err)
	}
	return OpenKey(id, raw)
}

// OpenKey returns the key whose Bytes are raw.
func OpenKey(id uint32, raw []byte) (Key, error) {
	if id == 0 || len(raw) != keyBytes {
		return Key{}, errors.New("data key: it needs a number and 32 bytes")
	}
	aead, err := newAEAD(raw)
	return Key{id: id, aead: aead, raw: append([]byte(nil), raw...)}, err
}

func newAEAD(raw []byte) (cipher.AEAD, error) {
	block, err := aes.NewCipher(raw)
	if err != nil {
		return nil, fmt.Errorf("data key: %w", err)
	}
	return cipher.NewGCM(block)
}

// ID returns the key's number.
func (k Key) ID() uint32 { return k.id }

// Bytes returns the secret key itself, to be wrapped or stored in an archive.
func (k Key) Bytes() []byte { return append([]byte(nil), k.raw...) }

// Seal encrypts plain. The name is authenticated but not stored; Open needs the same name.
func (k Key) Seal(name string, plain []byte) ([]byte, error) {
	if k.aead == nil {
		return nil, ErrNoKey
	}
	out := make([]byte, headBytes+nonceBytes, len(plain)+Overhead)
	out[0] = mark
	out[1] = recordFormat
	binary.BigEndian.PutUint32(out[2:], k.id)
	nonce := out[headBytes:]
	if _, err := rand.Read(nonce); err != nil {
		return nil, fmt.Errorf("seal: %w", err)
	}
	return k.aead.Seal(out, nonce, plain, aad(out[:headBytes], name)), nil
}

// Open decrypts data sealed by Seal.
func (k Key) Open(name string, sealed []byte) ([]byte, error) {
	id, err := KeyOf(sealed)
	if err != nil {
		return nil, err
	}
	if k.aead == nil || id != k.id {
		return nil, ErrNoKey
	}
	nonce := sealed[headBytes : headBytes+nonceBytes]
	plain, err := k.aead.Open(nil, nonce, sealed[headBytes+nonceBytes:], aad(sealed[:headBytes], name))
	if err != nil {
		return nil, ErrDamaged
	}
	return plain, nil
}

func aad(head []byte, name string) []byte {
	return append(append(make([]byte, 0, len(head)+len(name)), head...), name...)
}

// Is reports whether bytes are sealed.
func Is(b []byte) bool { return len(b) > 0 && b[0] == mark }

// KeyOf returns the number of the key with which data was sealed.
func KeyOf(sealed []byte) (uint32, error) {
	switch {
	case !Is(sealed), len(sealed) < Overhead:
		return 0, ErrDamaged
	case sealed[1] != recordFormat:
		return 0, fmt.Errorf("encrypted data has format %d, but this version supports only %d: it was written by a newer version",
			sealed[1], recordFormat)
	}
	return binary.BigEndian.Uint32(sealed[2:]), nil
}
