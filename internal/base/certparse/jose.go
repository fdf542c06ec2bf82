package certparse

import (
	"encoding/base64"
	"encoding/json"
	"fmt"
	"strings"
)

// maxToken is the size of the largest JSON Web Token. A thousand groups fit into it.
const maxToken = 128 << 10

// webKey has the member that makes a JSON Web Key private.
type webKey struct {
	D json.RawMessage `json:"d"`
}

// CheckWebKey returns an error unless a JSON Web Key is public. Call it before a JOSE library parses the key,
// since those validate private keys of any size, and call CheckKey afterwards.
func CheckWebKey(text []byte) error {
	var key webKey
	if err := json.Unmarshal(text, &key); err != nil {
		return fmt.Errorf("JSON Web Key: %w", err)
	}
	return key.check()
}

func (k webKey) check() error {
	if k.D != nil {
		return fmt.Errorf("%w JSON Web Key: it is private", ErrUnsupported)
	}
	return nil
}

// CheckToken checks the size of a JSON Web Token, and the key in its header if it has any. Call it before a JOSE
// library parses the token.
func CheckToken(token string) error {
	if len(token) > maxToken {
		return fmt.Errorf("%w token of %d bytes: the limit is %d", ErrUnsupported, len(token), maxToken)
	}
	encoded, _, _ := strings.Cut(token, ".")
	text, err := base64.RawURLEncoding.DecodeString(encoded)
	if err != nil {
		return fmt.Errorf("header of the token: %w", err)
	}
	var header struct {
		Key webKey `json:"jwk"`
	}
	if err := json.Unmarshal(text, &header); err != nil {
		return fmt.Errorf("header of the token: %w", err)
	}
	return header.Key.check()
}
