// Package dialerr gives a gRPC client the error of a failed connection. gRPC itself keeps only the error's
// text, and reports it with the code that a server uses when it cannot serve a call at the moment.
package dialerr

import (
	"context"
	"errors"
	"net"
	"sync"
	"sync/atomic"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/status"
)

// Stage is the step of connecting that has failed.
type Stage int

// The stages, in their order.
const (
	// Dial opens the TCP connection.
	Dial Stage = iota
	// Handshake is that of TLS.
	Handshake
	// Preface reads the server's first bytes. With TLS 1.3, a refused client certificate shows here.
	Preface
)

// Error is the error of a call that has reached no server. Its text and its chain are those of gRPC's error.
type Error struct {
	Stage Stage
	// Address is the address that was dialed.
	Address string
	// Cause is the error of the stage.
	Cause error

	call error
}

// Error implements error.
func (e *Error) Error() string { return e.call.Error() }

// Unwrap returns gRPC's error.
func (e *Error) Unwrap() error { return e.call }

// Dialer opens a TCP connection.
type Dialer func(ctx context.Context, address string) (net.Conn, error)

// Options returns the options with which the calls of one client fail with an [Error] if no connection can be
// made. They replace the options for credentials and dialer, and come before other chained interceptors.
//
// If dial is nil, gRPC dials by itself, as it must in order to use a proxy. A failure of the stage [Dial] is
// then returned as gRPC reports it.
func Options(creds credentials.TransportCredentials, dial Dialer) []grpc.DialOption {
	r := &recorder{}
	options := []grpc.DialOption{
		grpc.WithTransportCredentials(recordingCredentials{creds, r}),
		grpc.WithChainUnaryInterceptor(r.unary),
		grpc.WithChainStreamInterceptor(r.stream),
	}
	if dial != nil {
		options = append(options, grpc.WithContextDialer(r.dialer(dial)))
	}
	return options
}

// recorder holds the failure of a client's latest attempt to connect. Of several addresses it reports the first that
// got furthest, so that a server that is off does not hide why another has refused the client.
type recorder struct {
	recording sync.Mutex
	latest    atomic.Pointer[Error]
}

func (r *recorder) record(stage Stage, address string, err error) {
	if err == nil || errors.Is(err, context.Canceled) { // gRPC cancels an attempt that it no longer needs
		return
	}
	r.recording.Lock()
	defer r.recording.Unlock()
	if old := r.latest.Load(); old == nil || old.Address == address || stage > old.Stage {
		r.latest.Store(&Error{Stage: stage, Address: address, Cause: err})
	}
}

// explain adds the latest failure to the error of a call that got no connection.
func (r *recorder) explain(err error) error {
	latest := r.latest.Load()
	if latest == nil || status.Code(err) != codes.Unavailable {
		return err
	}
	explained := *latest
	explained.call = err
	return &explained
}

func (r *recorder) dialer(dial Dialer) Dialer {
	return func(ctx context.Context, address string) (net.Conn, error) {
		conn, err := dial(ctx, address)
		r.record(Dial, address, err)
		return conn, err
	}
}

func (r *recorder) unary(
	ctx context.Context, method string, request, reply any,
	cc *grpc.ClientConn, next grpc.UnaryInvoker, options ...grpc.CallOption,
) error {
	var server peer.Peer
	err := next(ctx, method, request, reply, cc, append(options, grpc.Peer(&server))...)
	if server.Addr != nil {
		return err
	}
	return r.explain(err)
}

// stream needs no peer: a server's error does not arrive before the stream exists.
func (r *recorder) stream(
	ctx context.Context, desc *grpc.StreamDesc, cc *grpc.ClientConn,
	method string, next grpc.Streamer, options ...grpc.CallOption,
) (grpc.ClientStream, error) {
	s, err := next(ctx, desc, cc, method, options...)
	return s, r.explain(err)
}

// recordingCredentials records the failures of the stages Handshake and Preface.
type recordingCredentials struct {
	credentials.TransportCredentials
	recorder *recorder
}

// ClientHandshake implements credentials.TransportCredentials.
func (c recordingCredentials) ClientHandshake(
	ctx context.Context, authority string, raw net.Conn,
) (net.Conn, credentials.AuthInfo, error) {
	conn, info, err := c.TransportCredentials.ClientHandshake(ctx, authority, raw)
	if err != nil {
		c.recorder.record(Handshake, raw.RemoteAddr().String(), err)
		return nil, nil, err
	}
	return &recordingConn{Conn: conn, recorder: c.recorder}, info, nil
}

// Clone implements credentials.TransportCredentials.
func (c recordingCredentials) Clone() credentials.TransportCredentials {
	return recordingCredentials{c.TransportCredentials.Clone(), c.recorder}
}

// recordingConn records the errors that occur before the server's first bytes.
type recordingConn struct {
	net.Conn
	recorder *recorder
	answered atomic.Bool
}

// Read implements net.Conn.
func (c *recordingConn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	if n > 0 && c.answered.CompareAndSwap(false, true) {
		c.recorder.latest.Store(nil)
	}
	c.note(err)
	return n, err
}

// Write implements net.Conn.
func (c *recordingConn) Write(p []byte) (int, error) {
	n, err := c.Conn.Write(p)
	c.note(err)
	return n, err
}

func (c *recordingConn) note(err error) {
	if err != nil && !c.answered.Load() && !errors.Is(err, net.ErrClosed) {
		c.recorder.record(Preface, c.RemoteAddr().String(), err)
	}
}
