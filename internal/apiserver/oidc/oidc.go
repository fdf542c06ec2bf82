// Package oidc authenticates users by the ID tokens of OpenID Connect providers, as Kubernetes' AuthenticationConfiguration
// describes them. The providers' keys are fetched in the background, so a provider that is down delays no other request.
package oidc

import (
	"context"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"log/slog"
	"net"
	"slices"
	"strings"
	"sync"

	gooidc "github.com/coreos/go-oidc/v3/oidc"
	"k8s.io/apiserver/pkg/apis/apiserver"
	authcel "k8s.io/apiserver/pkg/authentication/cel"

	"github.com/wherry-project/wherry/internal/api"
)

// Config configures Issuers.
type Config struct {
	// File is the content of an AuthenticationConfiguration, in YAML or JSON.
	File []byte
	// Own is the issuer of service account tokens, which File must not name.
	Own string
	// Domain is the cluster's DNS domain.
	Domain string
	// DialService connects to a port of a Service.
	DialService func(ctx context.Context, namespace, name string, port int32) (net.Conn, error)
	Log         *slog.Logger
}

// Issuers are the configured providers. It is safe for concurrent use.
type Issuers struct {
	byURL map[string]*issuer
}

type issuer struct {
	apiserver.JWTAuthenticator
	expressions authcel.CELMapper
	keys        *keys
}

// Run fetches the keys of the providers, and keeps them up to date until ctx ends.
func (s *Issuers) Run(ctx context.Context) error {
	var running sync.WaitGroup
	for _, i := range s.byURL {
		running.Go(func() { i.keys.run(ctx) })
	}
	running.Wait()
	return nil
}

// User returns the user of a token. ours is false if the token names none of the providers. An error of the kind Unavailable
// means that the token may be valid, but the provider's keys cannot be fetched.
func (s *Issuers) User(ctx context.Context, token string) (u api.User, ours bool, err error) {
	i, ok := s.byURL[claimedIssuer(token)]
	if !ok {
		return api.User{}, false, nil
	}
	claims, err := i.verify(ctx, token)
	if err == nil {
		u, err = i.user(ctx, claims)
	}
	if err != nil {
		return api.User{}, true, fmt.Errorf("token of %s: %w", i.Issuer.URL, err)
	}
	return u, true, nil
}

// claimedIssuer returns the issuer that a JSON web token names, without verifying anything, or "".
func claimedIssuer(token string) string {
	_, rest, _ := strings.Cut(token, ".")
	payload, _, _ := strings.Cut(rest, ".")
	var claims struct {
		Issuer string `json:"iss"`
	}
	if b, err := base64.RawURLEncoding.DecodeString(payload); err != nil || json.Unmarshal(b, &claims) != nil {
		return ""
	}
	return claims.Issuer
}

// verify checks a token's signature, issuer, dates and audience, and returns its claims.
func (i *issuer) verify(ctx context.Context, token string) (claims map[string]any, err error) {
	check := &signatureCheck{keys: i.keys}
	verified, err := gooidc.NewVerifier(i.Issuer.URL, check, &gooidc.Config{
		SkipClientIDCheck: true, // the library accepts only one audience
		SupportedSigningAlgs: []string{
			gooidc.RS256, gooidc.RS384, gooidc.RS512, gooidc.PS256, gooidc.PS384, gooidc.PS512,
			gooidc.ES256, gooidc.ES384, gooidc.ES512, gooidc.EdDSA,
		},
	}).Verify(ctx, token)
	switch {
	case check.err != nil:
		return nil, check.err
	case err != nil:
		return nil, err
	case !slices.ContainsFunc(verified.Audience, func(a string) bool { return slices.Contains(i.Issuer.Audiences, a) }):
		return nil, fmt.Errorf("the audience is %q, not one of %q", verified.Audience, i.Issuer.Audiences)
	}
	err = verified.Claims(&claims)
	return claims, err
}

// signatureCheck is the key set for one token. It retains its error, whose kind the library would drop.
type signatureCheck struct {
	keys *keys
	err  error
}

// VerifySignature implements gooidc.KeySet.
func (c *signatureCheck) VerifySignature(ctx context.Context, token string) (payload []byte, _ error) {
	payload, c.err = c.keys.verify(ctx, token)
	return payload, c.err
}
