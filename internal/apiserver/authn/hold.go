package authn

import (
	"context"
	"crypto/tls"
	"errors"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/pki"
)

// held is the set of long-running requests, each with its connection.
type held struct {
	mu  sync.Mutex
	all map[*holding]struct{}
}

type holding struct {
	state *tls.ConnectionState
	// token is that of a local user, a service account or an OpenID provider; it is set when the request is authenticated.
	token  atomic.Pointer[string]
	expiry atomic.Pointer[time.Timer]
	end    context.CancelCauseFunc
}

var errExpired = errors.New("the token has expired; log in again")

type holdingKey struct{}

// Hold returns a context for a long-running request. It ends when a [Recheck] finds that the client's
// credentials have been revoked, and when an OpenID provider's token expires. Call Hold
// first and authenticate the user with the returned context, so that no revocation in between is
// missed. Call release when the request has finished.
//
// [Recheck]: Authenticator.Recheck
func (a *Authenticator) Hold(ctx context.Context, s *tls.ConnectionState) (_ context.Context, release func()) {
	ctx, end := context.WithCancelCause(ctx)
	h := &holding{state: s, end: end}
	a.held.mu.Lock()
	defer a.held.mu.Unlock()
	if a.held.all == nil {
		a.held.all = map[*holding]struct{}{}
	}
	a.held.all[h] = struct{}{}
	return context.WithValue(ctx, holdingKey{}, h), func() {
		a.held.mu.Lock()
		delete(a.held.all, h)
		a.held.mu.Unlock()
		end(nil)
		if t := h.expiry.Load(); t != nil {
			t.Stop()
		}
	}
}

// holdToken ties the held request in ctx, if there is one, to the accepted token of u, if that token can lapse.
// It then checks the token again, because a Recheck since the authentication has not seen the token.
func (a *Authenticator) holdToken(ctx context.Context, token string, u api.User) error {
	canLapse := isLocal(token) || !u.Expires.IsZero() || strings.HasPrefix(u.Name, serviceAccount)
	if !canLapse || a.cfg.StillValid == nil {
		return nil
	}
	h, ok := ctx.Value(holdingKey{}).(*holding)
	if !ok {
		return nil
	}
	if h.token.CompareAndSwap(nil, new(token)) && !u.Expires.IsZero() {
		h.expiry.Store(time.AfterFunc(time.Until(u.Expires), func() { h.refuse(errExpired) }))
	}
	return a.cfg.StillValid(token)
}

func (h *holding) refuse(why error) {
	h.end(apierr.New(apierr.ErrUnauthorized, "Unauthorized: %w", why))
}

// Recheck ends the held requests of members and nodes whose key was removed, of users whose certificate was issued by a
// replaced CA, and of revoked tokens. Call it when a pinned key, the CA, a token key, a local user or the OpenID providers have changed.
func (a *Authenticator) Recheck() {
	a.held.mu.Lock()
	all := slices.Collect(maps.Keys(a.held.all))
	a.held.mu.Unlock()
	for _, h := range all {
		var err error
		if token := h.token.Load(); token != nil { // its client may show any certificate, and checking an unknown one asks the leader
			err = a.cfg.StillValid(*token)
		} else {
			_, err = a.cfg.Verifier.Peer(h.state)
		}
		if refused(err) {
			h.refuse(err)
		}
	}
}

// Revoked returns the cause if a held request ended because its credentials were revoked, and otherwise nil.
func Revoked(ctx context.Context) error {
	if err := context.Cause(ctx); refused(err) {
		return err
	}
	return nil
}

// refused reports whether the error means that a key was removed, the certificate's CA replaced, or a token revoked or expired.
func refused(err error) bool {
	return errors.Is(err, pki.ErrPinned) || errors.Is(err, pki.ErrNotOurs) || errors.Is(err, errRevoked) || errors.Is(err, errExpired)
}

// heldStream is a stream with the context of a held request.
type heldStream struct {
	grpc.ServerStream
	ctx context.Context
}

// Context implements grpc.ServerStream.
func (s heldStream) Context() context.Context { return s.ctx }

// RecvMsg implements grpc.ServerStream. It rejects messages that arrive after a revocation.
func (s heldStream) RecvMsg(m any) error {
	err := s.ServerStream.RecvMsg(m)
	if why := Revoked(s.ctx); why != nil {
		return why
	}
	return err
}
