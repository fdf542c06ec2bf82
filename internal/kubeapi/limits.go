package kubeapi

import (
	"cmp"
	"context"
	"errors"
	"io"
	"net/http"
	"strings"
	"time"

	"google.golang.org/grpc"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/apiserver/authn"
	"github.com/wherry-project/wherry/internal/apiserver/connbudget"
	"github.com/wherry-project/wherry/internal/base/apierr"
)

// Limits bounds the load that clients can cause.
type Limits struct {
	// Reads and Writes bound the concurrent requests. Long-running requests do not
	// count.
	Reads, Writes int
	// Bodies bounds the bytes of all request bodies together. A body counts from
	// its first byte until the request is answered. Anonymous requests have an eighth as much of their own.
	Bodies int64
	// Answers bounds the bytes of large gRPC responses that are not sent yet.
	Answers int64
	// Untrusted bounds the estimated memory, in bytes, of the connections on which no user with a role has authenticated.
	Untrusted int64
	// Time bounds the duration of a request that is not long-running.
	Time time.Duration
	// Unread is how long a write to a watcher or log reader may block because the
	// client does not read.
	Unread time.Duration
	// Body bounds the bytes of one request body.
	Body int64
}

func (l Limits) orDefault() Limits {
	l.Reads = cmp.Or(l.Reads, 400)
	l.Writes = cmp.Or(l.Writes, 200)
	l.Bodies = cmp.Or(l.Bodies, 128<<20)
	l.Answers = cmp.Or(l.Answers, 256<<20)
	l.Untrusted = cmp.Or(l.Untrusted, 128<<20)
	l.Time = cmp.Or(l.Time, time.Minute)
	l.Unread = cmp.Or(l.Unread, time.Minute)
	l.Body = cmp.Or(l.Body, 3<<20)
	return l
}

// Flight bounds the concurrent requests over HTTPS and gRPC together, and the
// bytes of request bodies over HTTPS. It divides both fairly between users. It
// is safe for concurrent use.
type Flight struct {
	reads, writes, bodies, answers, slow *pool
	// For requests without credentials, anonymous replaces reads and writes, and anonymousBodies replaces bodies. One machine or
	// tenant can have enough addresses to empty a pool.
	anonymous, anonymousBodies *pool
	untrusted                  *connbudget.Budget

	time time.Duration
}

// NewFlight returns a Flight with the given limits. For gRPC calls it also
// enforces the time limit.
func NewFlight(l Limits) *Flight {
	l = l.orDefault()
	return &Flight{
		reads: newPool(int64(l.Reads)), writes: newPool(int64(l.Writes)), anonymous: newPool(int64(l.Reads)),
		bodies: newPool(l.Bodies), answers: newPool(l.Answers), slow: newPool(slowMessages), time: l.Time,
		anonymousBodies: newPool(l.Bodies / 8), untrusted: connbudget.New(l.Untrusted),
	}
}

// Untrusted returns the budget of Limits.Untrusted. It applies only to the listeners that it wraps.
func (f *Flight) Untrusted() *connbudget.Budget { return f.untrusted }

// enter acquires a concurrency slot for a request and returns the function that releases it.
func (f *Flight) enter(u api.User, address string, mutating bool) (leave func(), err error) {
	places := f.reads
	switch {
	case u.Name == authn.Anonymous:
		places = f.anonymous
	case mutating:
		places = f.writes
	}
	place := places.reservation(u, address)
	if err := place.take(1); err != nil {
		return nil, err
	}
	return place.leave, nil
}

// EnterWrite is enter for a gRPC stream that writes.
func (f *Flight) EnterWrite(u api.User) (leave func(), err error) { return f.enter(u, "", true) }

// bodyCost is the overhead that each request with a body counts against
// Limits.Bodies, for its buffers and its reading goroutine.
const bodyCost = 16 << 10

// receive reads the request body. Its bytes count against the user's part of
// Limits.Bodies until release is called.
func (s *Server) receive(c *call) (release func(), err error) {
	bodies := s.flight.bodies
	if c.user.Name == authn.Anonymous {
		bodies = s.flight.anonymousBodies
	}
	room := bodies.reservation(c.user, c.r.RemoteAddr)
	defer func() {
		if err != nil {
			room.leave()
		}
	}()
	limit := s.cfg.Limits.Body
	if c.r.ContentLength > limit {
		return nil, apierr.TooLarge("limit is %d", limit)
	}
	if err := room.take(bodyCost); err != nil {
		return nil, err
	}
	c.sent, err = io.ReadAll(counted{http.MaxBytesReader(c.reply.w, c.r.Body, limit), room})
	var large *http.MaxBytesError
	switch {
	case errors.As(err, &large):
		return nil, apierr.TooLarge("limit is %d", limit)
	case errors.Is(err, apierr.ErrTooManyRequests):
		return nil, err
	case err != nil:
		return nil, apierr.BadRequest("read the request's body: %w", err)
	}
	return room.leave, nil
}

// counted is a reader that counts the bytes read against a reservation.
type counted struct {
	io.Reader
	room *reservation
}

// Read implements io.Reader.
func (c counted) Read(p []byte) (int, error) {
	n, err := c.Reader.Read(p)
	if full := c.room.take(int64(n)); full != nil {
		return n, full
	}
	return n, err
}

// Unary returns the interceptor that applies the limits of HTTPS requests, on
// concurrency and time, to gRPC calls of Resources and to the reads of other
// services. It must run after the interceptor that refuses anonymous calls.
func (f *Flight) Unary(user func(context.Context) (api.User, error)) grpc.UnaryServerInterceptor {
	return func(ctx context.Context, req any, info *grpc.UnaryServerInfo, next grpc.UnaryHandler) (any, error) {
		if !strings.HasPrefix(info.FullMethod, resources) && !reads(info.FullMethod) {
			return next(ctx, req)
		}
		u, err := user(ctx)
		if err != nil {
			return nil, err
		}
		leave, err := f.enter(u, "", !reads(info.FullMethod))
		if err != nil {
			return nil, err
		}
		defer leave()
		ctx, cancel := context.WithTimeout(ctx, f.time)
		defer cancel()
		return next(ctx, req)
	}
}

// resources is the prefix of the API's gRPC methods.
const resources = "/wherry.v1.Resources/"

// reads reports whether a method counts against Limits.Reads. The other unary methods outside Resources are for administrators
// and daemons, and some take hours.
func reads(method string) bool {
	switch method {
	case wherryv1.Resources_ListKinds_FullMethodName, wherryv1.Resources_Get_FullMethodName, wherryv1.Resources_List_FullMethodName,
		wherryv1.Status_GetStatus_FullMethodName, wherryv1.Status_ExplainObject_FullMethodName, wherryv1.Status_GetUsage_FullMethodName,
		wherryv1.Routes_ListRoutes_FullMethodName, wherryv1.History_ListRestorePoints_FullMethodName:
		return true
	}
	return false
}
