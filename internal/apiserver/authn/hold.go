package authn

import (
	"context"
	"crypto/tls"
	"errors"
	"maps"
	"slices"
	"sync"

	"google.golang.org/grpc"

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
	end   context.CancelCauseFunc
}

// Hold returns a context for a long-running request. It ends when a [Recheck] finds that the key of
// the member or node at the other end has been revoked. Call Hold before authenticating the user,
// so that no revocation in between is missed, and release when the request has finished.
//
// [Recheck]: Authenticator.Recheck
func (a *Authenticator) Hold(ctx context.Context, s *tls.ConnectionState) (_ context.Context, release func()) {
	if s == nil || len(s.PeerCertificates) == 0 {
		return ctx, func() {}
	}
	ctx, end := context.WithCancelCause(ctx)
	h := &holding{s, end}
	a.held.mu.Lock()
	defer a.held.mu.Unlock()
	if a.held.all == nil {
		a.held.all = map[*holding]struct{}{}
	}
	a.held.all[h] = struct{}{}
	return ctx, func() {
		a.held.mu.Lock()
		delete(a.held.all, h)
		a.held.mu.Unlock()
		end(nil)
	}
}

// Recheck ends the held requests of members and nodes whose key was removed, and of users whose
// certificate was issued by a replaced CA. Call it when a pinned key or the CA has changed.
func (a *Authenticator) Recheck() {
	a.held.mu.Lock()
	all := slices.Collect(maps.Keys(a.held.all))
	a.held.mu.Unlock()
	for _, h := range all {
		if _, err := a.cfg.Verifier.Peer(h.state); refused(err) {
			h.end(apierr.New(apierr.ErrUnauthorized, "Unauthorized: %w", err))
		}
	}
}

// Revoked returns the cause if a held request ended because its key was revoked, and otherwise nil.
func Revoked(ctx context.Context) error {
	if err := context.Cause(ctx); refused(err) {
		return err
	}
	return nil
}

// refused reports whether the error means that a key was removed or the certificate's CA replaced.
func refused(err error) bool { return errors.Is(err, pki.ErrPinned) || errors.Is(err, pki.ErrNotOurs) }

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
