package kubeapi

import (
	"context"
	"net"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/tap"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/apiserver/authn"
	"github.com/wherry-project/wherry/internal/base/wake"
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
// within the time limit of a request. It also charges the call to Limits.Untrusted.
func (f *Flight) Tap(ctx context.Context, info *tap.Info) (context.Context, error) {
	if !f.untrusted.Request(ctx, info.Header) {
		return ctx, net.ErrClosed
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
		context.AfterFunc(ctx, place.leave)
		wake.Sleep(ctx, f.time) // a timer would hold the call's metadata after the call has ended
		end()
	})
	unwatch := context.AfterFunc(ctx, func() { slow.Stop() }) // the timer holds the call's metadata
	markArrived := func() {
		there.Store(true)
		slow.Stop()
		unwatch()
	}
	return context.WithValue(ctx, arrivalKey{}, markArrived), nil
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
// before their first message is read, or else limited by Limits.Untrusted.
func ArrivedStream(srv any, s grpc.ServerStream, _ *grpc.StreamServerInfo, next grpc.StreamHandler) error {
	arrived(s.Context())
	return next(srv, s)
}
