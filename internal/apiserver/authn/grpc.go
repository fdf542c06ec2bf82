package authn

import (
	"context"
	"crypto/tls"
	"net/http"
	"strings"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/peer"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/apierr"
)

// Call returns the user of a gRPC call. The metadata keys correspond to the HTTP headers:
// authorization, impersonate-user and so on.
func (a *Authenticator) Call(ctx context.Context) (api.User, error) {
	u, err := a.caller(ctx)
	if err != nil {
		return api.User{}, err
	}
	md, _ := metadata.FromIncomingContext(ctx)
	header := http.Header{}
	for key, values := range md {
		if strings.HasPrefix(key, "impersonate-") {
			header[http.CanonicalHeaderKey(key)] = values
		}
	}
	return a.impersonate(ctx, u, header)
}

// caller returns the user of a call before any impersonation.
func (a *Authenticator) caller(ctx context.Context) (api.User, error) {
	authorization := ""
	if v := metadata.ValueFromIncomingContext(ctx, "authorization"); len(v) > 0 {
		authorization = v[0]
	}
	return a.User(ctx, connection(ctx), authorization)
}

// connection returns the TLS connection of a call.
func connection(ctx context.Context) *tls.ConnectionState {
	if p, ok := peer.FromContext(ctx); ok {
		if info, ok := p.AuthInfo.(credentials.TLSInfo); ok {
			return &info.State
		}
	}
	return nil
}

// requireUser rejects anonymous calls, except to the services and methods in open. It leaves impersonation to the
// handler's Call, because the action of a stream is not known yet.
func (a *Authenticator) requireUser(ctx context.Context, method string, open []string) error {
	for _, o := range open {
		// Only a name that ends in a slash opens a whole service, so a method does not open others that begin with its name.
		inOpenService := strings.HasSuffix(o, "/") && strings.HasPrefix(method, o)
		if method == o || inOpenService {
			return nil
		}
	}
	u, err := a.caller(ctx)
	if err == nil && u.Has(Unauthenticated) {
		err = apierr.Unauthorized("Unauthorized: " + method + " needs a client certificate or a token")
	}
	return err
}

// ServerUnary rejects anonymous calls, except to the entries of open: full method names, or service
// names that end in a slash.
func (a *Authenticator) ServerUnary(open ...string) grpc.UnaryServerInterceptor {
	return func(ctx context.Context, req any, info *grpc.UnaryServerInfo, next grpc.UnaryHandler) (any, error) {
		if err := a.requireUser(ctx, info.FullMethod, open); err != nil {
			return nil, err
		}
		return next(ctx, req)
	}
}

// ServerStream is ServerUnary for streams. A stream ends when the credentials of its client are
// revoked; see Hold.
func (a *Authenticator) ServerStream(open ...string) grpc.StreamServerInterceptor {
	return func(srv any, s grpc.ServerStream, info *grpc.StreamServerInfo, next grpc.StreamHandler) error {
		ctx, release := a.Hold(s.Context(), connection(s.Context()))
		defer release()
		if err := a.requireUser(ctx, info.FullMethod, open); err != nil {
			return err
		}
		err := next(srv, heldStream{s, ctx})
		if why := Revoked(ctx); why != nil {
			return why
		}
		return err
	}
}
