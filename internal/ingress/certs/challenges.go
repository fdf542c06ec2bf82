package certs

import (
	"context"
	"io"
	"net/http"
	"strings"
	"time"

	"github.com/wherry-project/wherry/internal/base/wake"
)

const (
	challengePath = "/.well-known/acme-challenge/"
	// readInterval is the least time between two reads of the ledger that clients cause.
	readInterval = 500 * time.Millisecond
	// challengeTimeout limits how long a request waits for the ledger.
	challengeTimeout = 10 * time.Second
)

// challenge is an HTTP-01 challenge (RFC 8555, 8.3).
type challenge struct {
	Token  string `json:"token"`
	Answer string `json:"answer"`
}

// challenges has the result of the last read. The request that has filled turn owns the other fields.
type challenges struct {
	turn  chan struct{}
	began time.Time
	last  map[string]challenge
}

// Challenges answers the HTTP-01 challenge of any replica's order, and passes all other requests to next.
func (s *Store) Challenges(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if token, ok := strings.CutPrefix(r.URL.Path, challengePath); ok && r.Method == http.MethodGet {
			name, _, _ := strings.Cut(r.Host, ":")
			if answer := s.answer(r.Context(), canonical(name), token); answer != "" {
				w.Header().Set("Content-Type", "text/plain")
				_, _ = io.WriteString(w, answer) // the ACME server reports a failed write
				return
			}
		}
		next.ServeHTTP(w, r)
	})
}

// answer returns "" for an unknown challenge. All requests that arrived before a read began share its result, so a flood
// of requests neither loads the API server nor hides a new challenge.
func (s *Store) answer(ctx context.Context, name, token string) string {
	if _, w := s.current(); !hasKey(w.acme, name) {
		return ""
	}
	arrived := time.Now()
	c := &s.challenges
	ctx, cancel := context.WithTimeout(ctx, challengeTimeout)
	defer cancel()
	select {
	case c.turn <- struct{}{}:
		defer func() { <-c.turn }()
	case <-ctx.Done():
		return ""
	}
	known := func() bool { return hasKey(c.last, name) && c.last[name].Token == token }
	if !known() && !c.began.After(arrived) && wake.Sleep(ctx, time.Until(c.began.Add(readInterval))) {
		c.began = time.Now()
		// Other requests depend on this read, so the client must not be able to cancel it.
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), challengeTimeout)
		defer cancel()
		if secret, err := s.read(ctx, ledgerSecret); err != nil {
			s.Log.Debug("read challenge failed", "err", err)
		} else {
			c.last = decodeLedger(secret).Challenges
		}
	}
	if !known() {
		return ""
	}
	return c.last[name].Answer
}

func hasKey[V any](m map[string]V, key string) bool {
	_, ok := m[key]
	return ok
}
