package main

import (
	"context"
	"fmt"
	"net"
	"os"

	"github.com/wherry-project/wherry/internal/apiserver/authn"
	"github.com/wherry-project/wherry/internal/apiserver/oidc"
	"github.com/wherry-project/wherry/internal/store"
)

// tokenIssuer returns the issuer of service account tokens.
func (d *controld) tokenIssuer() string {
	return "https://kubernetes.default.svc." + d.member.Settings.Domain
}

// readProviders returns the configured OpenID providers, or nil if there is no configuration.
func (d *controld) readProviders() (*oidc.Issuers, error) {
	if d.cfg.AuthenticationConfig == "" {
		return nil, nil
	}
	providers, err := oidc.New(oidc.Config{
		Read: func() ([]byte, error) { return os.ReadFile(d.cfg.AuthenticationConfig) }, Changed: func() { d.users.Recheck() },
		Own: d.tokenIssuer(), Domain: d.member.Settings.Domain, DialService: d.dialService, Log: d.log,
	})
	if err != nil {
		return nil, fmt.Errorf("authentication-config: %s: %w", d.cfg.AuthenticationConfig, err)
	}
	return providers, nil
}

// dialService connects to a Service through the nodes' sessions, which are created after its users.
func (d *controld) dialService(ctx context.Context, namespace, name string, port int32) (net.Conn, error) {
	return d.calls.Streams.DialService(ctx, namespace, name, port)
}

// followUsers ends the watches and streams of a token as soon as its local user is revoked, or its key is deleted.
func (d *controld) followUsers(ctx context.Context) error {
	return d.cluster.Follow(ctx, store.AnyOf(authn.LocalUsers, authn.TokenKeys()), func() error {
		d.users.Recheck()
		return nil
	})
}
