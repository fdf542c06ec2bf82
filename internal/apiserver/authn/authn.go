// Package authn authenticates requests: by client certificate, by bearer token through a hook, or
// as system:anonymous. It also handles impersonation.
package authn

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"slices"
	"strings"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/pki"
)

// The user and groups that authentication itself assigns.
const (
	Anonymous       = "system:anonymous"
	Unauthenticated = "system:unauthenticated"
	Authenticated   = "system:authenticated"
)

// Verifier accepts or rejects a client certificate; *pki.Verifier implements it. For a connection
// without a certificate it returns pki.NoRole.
type Verifier interface {
	Peer(s *tls.ConnectionState) (pki.Peer, error)
}

// Config configures an Authenticator.
type Config struct {
	Verifier Verifier
	// CatchUp waits until a restarted member no longer has tokens and permissions that were revoked before. It may be nil.
	CatchUp func(ctx context.Context) error
	// Token returns the user of a bearer token. An error rejects the request. A nil Token rejects all
	// tokens.
	Token func(ctx context.Context, token string) (api.User, error)
	// StillValid is Accounts.StillValid. If it is nil, long-running requests outlast the revocation of their token.
	StillValid func(token string) error
	// Authorize checks that u may perform verb (impersonate) on t. If it is nil, impersonation is not
	// allowed.
	Authorize func(u api.User, t api.Target, verb string) error
	// AuthorizePath is Authorize for a non-resource path. If it is nil, constrained impersonation is not allowed.
	AuthorizePath func(u api.User, verb, path string) error
	// Accepted is called with the user of each request whose credentials are valid, before any impersonation. It may be nil.
	Accepted func(ctx context.Context, u api.User)
	// Log receives the reasons for rejected requests, at level debug. It may be nil.
	Log *slog.Logger
}

// Authenticator determines the user of a request. It is safe for concurrent use.
type Authenticator struct {
	cfg  Config
	held held
}

// New returns an Authenticator.
func New(cfg Config) *Authenticator { return &Authenticator{cfg: cfg} }

// Request returns the user of an HTTP request, after applying any impersonation headers. Errors
// have the apierr kind Unauthorized, Forbidden or BadRequest. If only the impersonation is refused,
// the authenticated user is returned with the error, for the audit log.
func (a *Authenticator) Request(r *http.Request) (api.User, error) {
	u, err := a.User(r.Context(), r.TLS, r.Header.Get("Authorization"))
	if err != nil {
		return api.User{}, err
	}
	return a.impersonate(r.Context(), u, r.Header)
}

// User returns the user of a connection or of the token in an Authorization header. A token takes
// precedence over a certificate.
func (a *Authenticator) User(ctx context.Context, s *tls.ConnectionState, authorization string) (api.User, error) {
	if token, ok := bearer(authorization); ok {
		return a.token(ctx, token)
	}
	p, err := a.cfg.Verifier.Peer(s)
	switch {
	case errors.Is(err, pki.ErrPinned): // members and nodes get the reason, for their logs
		return api.User{}, apierr.New(apierr.ErrUnauthorized, "Unauthorized: %w", err)
	case err != nil:
		return api.User{}, a.refuse(fmt.Errorf("client certificate: %w", err))
	case p.Role == pki.NoRole:
		return api.User{Name: Anonymous, Groups: []string{Unauthenticated}}, nil
	case p.User == "":
		return api.User{}, a.refuse(errors.New("the client certificate has no common name, so it names no user"))
	case p.Role == pki.Node: // the UID tells the machine from a successor of the same name
		return a.accept(ctx, api.User{Name: p.User, UID: p.Key, Groups: p.Groups}), nil
	case p.Role == pki.User && !slices.Contains(p.Groups, pki.MastersGroup): // an administrator's permissions are not in the state
		if err := a.catchUp(ctx); err != nil {
			return api.User{}, err
		}
	}
	return a.accept(ctx, api.User{Name: p.User, Groups: p.Groups}), nil
}

func (a *Authenticator) catchUp(ctx context.Context) error {
	if a.cfg.CatchUp == nil {
		return nil
	}
	return a.cfg.CatchUp(ctx)
}

func (a *Authenticator) token(ctx context.Context, token string) (api.User, error) {
	if a.cfg.Token == nil {
		return api.User{}, a.refuse(errors.New("bearer tokens are not accepted here"))
	}
	if err := a.catchUp(ctx); err != nil {
		return api.User{}, err
	}
	u, err := a.cfg.Token(ctx, token)
	if err == nil {
		err = a.holdToken(ctx, token, u)
	}
	if err != nil {
		return api.User{}, a.refuse(fmt.Errorf("bearer token: %w", err))
	}
	return a.accept(ctx, u), nil
}

func (a *Authenticator) accept(ctx context.Context, u api.User) api.User {
	u = Known(u)
	if a.cfg.Accepted != nil {
		a.cfg.Accepted(ctx, u)
	}
	return u
}

// refuse returns the error for a user who could not be authenticated. The client does not learn the
// reason, which is only logged. Temporary failures are returned unchanged, because clients discard
// credentials that are reported as invalid.
func (a *Authenticator) refuse(why error) error {
	switch apierr.KindOf(why) {
	case apierr.ErrUnavailable, apierr.ErrTimeout, apierr.ErrServerTimeout:
		return why
	}
	if a.cfg.Log != nil {
		a.cfg.Log.Debug("the request is not authenticated", "err", why)
	}
	return &refusal{apierr.Unauthorized(""), why}
}

// refusal pairs the client's error with a reason that is only logged.
type refusal struct{ answer, why error }

// Error includes the reason, for logs.
func (r *refusal) Error() string { return r.answer.Error() + ": " + r.why.Error() }

// Unwrap returns the client's error first.
func (r *refusal) Unwrap() []error { return []error{r.answer, r.why} }

// bearer extracts the token from an Authorization header.
func bearer(header string) (string, bool) {
	scheme, token, ok := strings.Cut(strings.TrimSpace(header), " ")
	token = strings.TrimSpace(token)
	return token, ok && strings.EqualFold(scheme, "bearer") && token != ""
}

// Known adds the group of all authenticated users.
func Known(u api.User) api.User {
	if !slices.Contains(u.Groups, Authenticated) {
		u.Groups = append(slices.Clone(u.Groups), Authenticated)
	}
	return u
}
