// Package oidc authenticates users by the ID tokens of OpenID Connect providers, as Kubernetes'
// AuthenticationConfiguration describes them. The providers' keys are fetched in the background, so a
// provider that is down delays no other request.
package oidc

import (
	"bytes"
	"context"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/certparse"
	"github.com/wherry-project/wherry/internal/base/wake"
)

// Config configures Issuers.
type Config struct {
	// Read returns an AuthenticationConfiguration, in YAML or JSON. Run calls it periodically.
	Read func() ([]byte, error)
	// Changed is called after Run has applied a new configuration.
	Changed func()
	// Own is the issuer of service account tokens, which the configuration must not name.
	Own string
	// Domain is the cluster's DNS domain.
	Domain string
	// DialService connects to a port of a Service.
	DialService func(ctx context.Context, namespace, name string, port int32) (net.Conn, error)
	Log         *slog.Logger
}

// Issuers are the configured providers. It is safe for concurrent use.
type Issuers struct {
	cfg     Config
	byURL   atomic.Pointer[map[string]*issuer]
	file    []byte // the last text that was read, even if it is invalid; only New and Run use it
	invalid atomic.Bool
}

// Invalid reports whether the last reload has failed, as New would.
func (s *Issuers) Invalid() bool { return s.invalid.Load() }

// Failure says why the keys of a provider cannot be fetched, or returns "". Of several such providers it
// names the first by URL.
func (s *Issuers) Failure() string {
	all := *s.byURL.Load()
	for _, url := range slices.Sorted(maps.Keys(all)) {
		if last := all[url].keys.latest.Load(); last.err != nil && !last.at.IsZero() {
			return strings.ToValidUTF8(fmt.Sprintf("%s: %.300s", url, last.err), "?")
		}
	}
	return ""
}

// reloadEvery is how often the configuration is read.
const reloadEvery = 10 * time.Second

// Run follows the configuration and the keys of its providers until ctx ends.
func (s *Issuers) Run(ctx context.Context) error {
	var running sync.WaitGroup
	defer running.Wait()
	stops := map[*keys]context.CancelFunc{}
	for {
		all := *s.byURL.Load()
		for k, stop := range stops {
			if i, ok := all[k.issuer]; !ok || i.keys != k {
				stop()
				delete(stops, k)
			}
		}
		for _, i := range all {
			if stops[i.keys] == nil {
				own, stop := context.WithCancel(ctx)
				stops[i.keys] = stop
				running.Go(func() { i.keys.run(own) })
			}
		}
		if !s.awaitChange(ctx) {
			return nil
		}
		s.cfg.Changed()
	}
}

// awaitChange reads the configuration until it has applied a new one. It returns false if ctx ends first.
func (s *Issuers) awaitChange(ctx context.Context) bool {
	for wake.Wait(ctx, nil, time.After(reloadEvery)) {
		file, err := s.cfg.Read()
		if bytes.Equal(file, s.file) { // also keeps an error from being logged again
			continue
		}
		s.file = file
		if err == nil {
			err = s.load()
		}
		s.invalid.Store(err != nil)
		if err == nil {
			s.cfg.Log.Info("authentication-config reloaded", "providers", len(*s.byURL.Load()))
			return true
		}
		s.cfg.Log.Error("reload authentication-config failed; the former configuration stays, but controld will not start with this file",
			"err", err)
	}
	return false
}

// User returns the user of a token. ours is false if the token names none of the providers. An error of
// the kind Unavailable means that the token may be valid, but the provider's keys cannot be fetched.
func (s *Issuers) User(ctx context.Context, token string) (u api.User, ours bool, err error) {
	i, ok := (*s.byURL.Load())[claimedIssuer(token)]
	if !ok {
		return api.User{}, false, nil
	}
	err = certparse.CheckToken(token)
	if err == nil {
		u, err = i.authenticate(ctx, token, false)
	}
	if err != nil {
		return api.User{}, true, fmt.Errorf("token of %s: %w", i.config.Issuer.URL, err)
	}
	return u, true, nil
}

// StillValid checks a token that User has accepted against the current configuration. It does not
// check the signature again, and does not block.
func (s *Issuers) StillValid(ctx context.Context, token string) error {
	i, ok := (*s.byURL.Load())[claimedIssuer(token)]
	if !ok {
		return errors.New("the provider was removed")
	}
	_, err := i.authenticate(ctx, token, true)
	return err
}

// claimedIssuer returns the issuer that a JSON web token names, without verifying anything, or "".
func claimedIssuer(token string) string {
	payload, err := unverifiedPayload(token)
	if err != nil {
		return ""
	}
	var claims struct {
		Issuer string `json:"iss"`
	}
	if json.Unmarshal(payload, &claims) != nil {
		return ""
	}
	return claims.Issuer
}

// unverifiedPayload returns the claims of a JSON web token as JSON.
func unverifiedPayload(token string) ([]byte, error) {
	_, rest, _ := strings.Cut(token, ".")
	payload, _, _ := strings.Cut(rest, ".")
	return base64.RawURLEncoding.DecodeString(payload)
}
