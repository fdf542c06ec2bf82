package kubeapi

import (
	"context"
	"strings"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/status"
	"google.golang.org/grpc/tap"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/apiserver/authn"
)

// slowMessages is the number of unary calls that may wait for a slow message at
// a time. gRPC reads the message before any interceptor runs, so the caller is
// not authenticated yet, and each of a thousand calls on one connection may hold
// 4 MiB. Most messages arrive together with their headers. Slow messages compete
// for these places, which are shared fairly between client addresses.
const slowMessages = 64

// arrivalKey is the context key of the function to call when the message of a
// call has arrived.
type arrivalKey struct{}

// Tap implements grpc.InTapHandle. It cancels calls whose message arrives slowly
// if there are too many of them, and any call whose message has not arrived
// within the time limit of a request.
func (f *Flight) Tap(ctx context.Context, info *tap.Info) (context.Context, error) {
	if expansion(info.Header) > maxExpansion {
		return ctx, status.Error(codes.InvalidArgument, "metadata: too many values, or too much binary data; send less")
	}
	ctx, cancel := context.WithCancel(ctx) // canceled with the call's own context
	there := new(atomic.Bool)
	end := func() {
		if !there.Load() {
			cancel()
		}
	}
	slow := time.AfterFunc(f.time/12, func() {
		place := f.slow.reservationByAddress(ctx)
		if ctx.Err() != nil || place.take(1) != nil {
			end()
			return
		}
		time.AfterFunc(f.time, end)
		context.AfterFunc(ctx, place.leave)
	})
	return context.WithValue(ctx, arrivalKey{}, func() { there.Store(true); slow.Stop() }), nil
}

// maxExpansion bounds the expansion of a call's metadata, which stays in memory until even a refusal has been sent.
const maxExpansion = 8 << 10

// expansion estimates the bytes that gRPC allocates for metadata even if the client repeats each value with a single byte.
func expansion(header map[string][]string) (size int) {
	for name, values := range header {
		for _, v := range values {
			size += 32
			if strings.HasSuffix(name, "-bin") {
				size += len(v)
			}
		}
	}
	return size
}

// reservationByAddress returns an empty reservation for a gRPC call whose user is not known.
func (p *pool) reservationByAddress(ctx context.Context) *reservation {
	address := ""
	if client, ok := peer.FromContext(ctx); ok {
		address = client.Addr.String()
	}
	return p.reservation(api.User{Name: authn.Anonymous}, address)
}

func arrived(ctx context.Context) {
	if markArrived, ok := ctx.Value(arrivalKey{}).(func()); ok {
		markArrived()
	}
}

// ArrivedUnary must be the first interceptor of a server that uses Tap.
func ArrivedUnary(ctx context.Context, req any, _ *grpc.UnaryServerInfo, next grpc.UnaryHandler) (any, error) {
	arrived(ctx)
	return next(ctx, req)
}

// ArrivedStream is like ArrivedUnary, for streams. Streams are authenticated
// before their first message is read, or else limited by OpenStreams.
func ArrivedStream(srv any, s grpc.ServerStream, _ *grpc.StreamServerInfo, next grpc.StreamHandler) error {
	arrived(s.Context())
	return next(srv, s)
}

// openStreams bounds the streams without valid credentials. Each may hold a message of 4 MiB for as long as its client likes.
const openStreams = 64

// OpenStreams returns the interceptor that limits the streams of health and reflection, which need no credentials.
func (f *Flight) OpenStreams(user func(context.Context) (api.User, error)) grpc.StreamServerInterceptor {
	return func(srv any, s grpc.ServerStream, info *grpc.StreamServerInfo, next grpc.StreamHandler) error {
		if !isOpen(info.FullMethod) || hasCredentials(s.Context(), user) {
			return next(srv, s)
		}
		place := f.open.reservationByAddress(s.Context())
		if err := place.take(1); err != nil {
			return err
		}
		defer place.leave()
		return next(srv, openStream{s, f})
	}
}

// isOpen reports whether a method belongs to health or reflection.
func isOpen(method string) bool { return strings.HasPrefix(method, "/grpc.") }

func hasCredentials(ctx context.Context, user func(context.Context) (api.User, error)) bool {
	u, err := user(ctx)
	return err == nil && u.Has(authn.Authenticated)
}
