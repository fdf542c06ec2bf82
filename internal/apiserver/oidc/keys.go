package oidc

import (
	"context"
	"crypto"
	"errors"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/go-jose/go-jose/v4"
	kubeoidc "k8s.io/apiserver/plugin/pkg/authenticator/token/oidc"

	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/base/backoff"
	"github.com/wherry-project/wherry/internal/base/wake"
)

const (
	// refreshEvery bounds how long a key that the provider has withdrawn stays valid.
	refreshEvery = 10 * time.Minute
	// refreshAfter is the shortest time between two fetches that tokens cause. Anyone can send a token
	// with an unknown key.
	refreshAfter = 10 * time.Second
	// refreshWait is how long such a token waits for the fetch.
	refreshWait = 2 * time.Second
	// longestRetry is the longest delay between attempts to reach a provider that is down.
	longestRetry = 30 * time.Second
	// warnEvery is the shortest time between two warnings about a provider that stays down.
	warnEvery = time.Minute
)

// keys holds the signing keys of one provider. While the provider is down, the last keys stay valid.
type keys struct {
	issuer string
	fetch  func(context.Context) ([]crypto.PublicKey, error)
	log    *slog.Logger
	latest atomic.Pointer[fetched]
}

// fetched is the immutable state after one attempt to fetch the keys.
type fetched struct {
	set      keySet
	err      error // why the attempt failed; set then has the former keys
	at       time.Time
	outdated wake.Signal   // requests the next attempt
	replaced chan struct{} // closed after the next attempt
}

func newKeys(issuer string, fetch func(context.Context) ([]crypto.PublicKey, error), log *slog.Logger) *keys {
	k := &keys{issuer: issuer, fetch: fetch, log: log}
	k.latest.Store(&fetched{
		err:      errors.New("the provider has not answered yet"),
		replaced: make(chan struct{}),
	})
	return k
}

// run fetches the keys until ctx ends.
func (k *keys) run(ctx context.Context) {
	retry := backoff.Backoff{First: time.Second, Last: longestRetry}
	var warned time.Time
	for {
		set, err := k.fetch(ctx)
		if ctx.Err() != nil {
			return
		}
		last := k.latest.Load()
		next := &fetched{
			set:      last.set,
			err:      err,
			at:       time.Now(),
			outdated: wake.New(),
			replaced: make(chan struct{}),
		}
		wait := refreshEvery
		if err == nil {
			next.set = set
			retry.Reset()
		} else {
			wait = retry.Next()
		}
		warningDue := last.err == nil || time.Since(warned) >= warnEvery
		switch {
		case err == nil && last.err != nil:
			k.log.Info("keys of the OpenID provider fetched", "issuer", k.issuer, "keys", len(set))
		case err != nil && warningDue:
			warned = time.Now()
			k.log.Warn("fetch keys of the OpenID provider failed; retrying", "issuer", k.issuer, "err", err)
		}
		k.latest.Store(next)
		close(last.replaced)
		if !wake.Wait(ctx, next.outdated, time.After(wait)) {
			return
		}
	}
}

// keySet is a provider's public keys.
type keySet []crypto.PublicKey

// verify returns the payload of a token that one of the keys has signed.
func (s keySet) verify(token string) ([]byte, error) {
	var algorithms []jose.SignatureAlgorithm
	for _, name := range kubeoidc.AllValidSigningAlgorithms() {
		algorithms = append(algorithms, jose.SignatureAlgorithm(name))
	}
	signed, err := jose.ParseSignedCompact(token, algorithms)
	if err != nil {
		return nil, err
	}
	for _, key := range s {
		if payload, err := signed.Verify(key); err == nil {
			return payload, nil
		}
	}
	return nil, errors.New("none of the provider's keys has signed the token")
}

// verify returns the payload of a token that one of the keys has signed. If no key fits, the provider may
// have a new key: verify then waits for a fetch, unless the provider is known to be down or has just been
// asked.
func (k *keys) verify(ctx context.Context, token string) ([]byte, error) {
	known := k.latest.Load()
	payload, err := known.set.verify(token)
	if err != nil && known.err == nil && time.Since(known.at) >= refreshAfter {
		known.outdated.Send()
		wait, cancel := context.WithTimeout(ctx, refreshWait)
		defer cancel()
		select {
		case <-known.replaced:
		case <-wait.Done():
			return nil, k.unavailable()
		}
		known = k.latest.Load()
		payload, err = known.set.verify(token)
	}
	if err != nil && known.err != nil {
		return nil, k.unavailable()
	}
	return payload, err
}

// unavailable omits the cause, because the client is not authenticated.
func (k *keys) unavailable() error {
	return apierr.Unavailable("the keys of the OpenID provider %s cannot be fetched; controld's log has the reason", k.issuer)
}
