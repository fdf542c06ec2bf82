package main

import (
	"fmt"

	"github.com/wherry-project/wherry/internal/apiserver/authn"
)

// staticTokens reads the configured token file, or returns nil if there is none.
// It reports an invalid file at startup.
func (c config) staticTokens() (authn.Tokens, error) {
	if c.TokenAuthFile == "" {
		return nil, nil
	}
	t, err := authn.ReadTokens(c.TokenAuthFile)
	if err != nil {
		return nil, fmt.Errorf("token-auth-file: %w", err)
	}
	return t, nil
}
