package connbudget

import (
	"context"
	"crypto/tls"
	"errors"
	"io"
	"net"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/stats"
	"google.golang.org/protobuf/proto"
)

// TLS is the option that secures a server's connections with config, and inspects those that are untrusted.
func TLS(config *tls.Config) grpc.ServerOption {
	return grpc.Creds(inspectedTLS{credentials.NewTLS(config)})
}

type inspectedTLS struct {
	credentials.TransportCredentials
}

// Clone implements credentials.TransportCredentials.
func (t inspectedTLS) Clone() credentials.TransportCredentials {
	return inspectedTLS{t.TransportCredentials.Clone()}
}

// ServerHandshake implements credentials.TransportCredentials.
func (t inspectedTLS) ServerHandshake(socket net.Conn) (net.Conn, credentials.AuthInfo, error) {
	secure, info, err := t.TransportCredentials.ServerHandshake(socket)
	if err != nil {
		return nil, nil, err
	}
	return inspect(secure, socket), info, nil
}

// Stream is the interceptor that charges the responses of streams. gRPC queues them until the client reads, and a request of a few
// bytes can ask reflection for a large one.
func (b *Budget) Stream(srv any, s grpc.ServerStream, _ *grpc.StreamServerInfo, next grpc.StreamHandler) error {
	if c := b.connOf(s.Context()); c != nil {
		s = chargedStream{s, c}
	}
	return next(srv, s)
}

type chargedStream struct {
	grpc.ServerStream
	conn *conn
}

// SendMsg implements grpc.ServerStream.
func (s chargedStream) SendMsg(m any) error {
	if message, ok := m.(proto.Message); ok && !s.conn.released.Load() {
		s.conn.charge(proto.Size(message), 0)
	}
	if s.conn.closed.Load() {
		return net.ErrClosed
	}
	return s.ServerStream.SendMsg(m)
}

// NoCompression is the option that refuses compressed requests, which take a thousand times the memory that they are charged for.
// A dependency registers gzip for the whole process.
func NoCompression() grpc.ServerOption {
	//lint:ignore SA1019 only this option overrides a registered compressor for one server
	return grpc.RPCDecompressor(noGzip{})
}

type noGzip struct{}

// Type implements grpc.Decompressor.
func (noGzip) Type() string { return "gzip" }

// Do implements grpc.Decompressor.
func (noGzip) Do(io.Reader) ([]byte, error) {
	return nil, errors.New("grpc-encoding: gzip is not supported; turn off the client's compression")
}

// CancelOnClose is the option that cancels the contexts of all calls when their connection closes. gRPC does not cancel a call that
// its tap handle has refused. The timer of that call's deadline, which the client chooses, would keep the connection in memory.
func CancelOnClose() grpc.ServerOption { return grpc.StatsHandler(canceler{}) }

type canceler struct{}

// cancelKey is the context key of the function that cancels a connection's context.
type cancelKey struct{}

// TagConn implements stats.Handler.
func (canceler) TagConn(ctx context.Context, _ *stats.ConnTagInfo) context.Context {
	ctx, cancel := context.WithCancel(ctx)
	return context.WithValue(ctx, cancelKey{}, cancel)
}

// HandleConn implements stats.Handler.
func (canceler) HandleConn(ctx context.Context, event stats.ConnStats) {
	if _, closed := event.(*stats.ConnEnd); closed {
		cancel := ctx.Value(cancelKey{}).(context.CancelFunc)
		cancel()
	}
}

// TagRPC implements stats.Handler.
func (canceler) TagRPC(ctx context.Context, _ *stats.RPCTagInfo) context.Context { return ctx }

// HandleRPC implements stats.Handler.
func (canceler) HandleRPC(context.Context, stats.RPCStats) {}
