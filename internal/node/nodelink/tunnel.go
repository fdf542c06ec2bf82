package nodelink

import (
	"context"
	"sync"

	"google.golang.org/grpc"

	"github.com/wherry-project/wherry/gen/internalv1"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/base/bytestream"
	"github.com/wherry-project/wherry/internal/base/guard"
)

const (
	// maxCalls bounds the concurrent calls in a tunnel. The member's own limit is lower.
	maxCalls = 1024
	// maxRequest bounds each message of a call, in bytes.
	maxRequest = 8 << 20
)

// serveTunnel opens a tunnel, and serves the member's calls in it until the member closes it or ctx ends. It
// returns after the calls have returned.
func (se *session) serveTunnel(ctx context.Context) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	stream, err := internalv1.NewNodesClient(se.conn).Tunnel(ctx)
	if err != nil {
		se.l.cfg.Log.Warn("open tunnel failed", "member", se.addr, "err", err)
		return
	}
	send := func(b []byte) error { return stream.Send(&internalv1.TunnelRequest{Data: b}) }
	conn := bytestream.NewConn(se.addr, bytestream.Payloads(stream.Recv), send, cancel)
	server := grpc.NewServer(
		grpc.ChainUnaryInterceptor(apierr.ServerUnary, se.unary),
		grpc.ChainStreamInterceptor(apierr.ServerStream, se.streaming),
		grpc.UnknownServiceHandler(unknownMethod),
		grpc.MaxConcurrentStreams(maxCalls),
		grpc.MaxRecvMsgSize(maxRequest),
		grpc.StaticStreamWindowSize(bytestream.StreamWindow),
		grpc.StaticConnWindowSize(bytestream.ConnWindow),
		grpc.ReadBufferSize(0), // the bytes are in memory already
		grpc.WaitForHandlers(true),
	)
	internalv1.RegisterNodeServer(server, se.l.cfg.Service)
	var serving sync.WaitGroup
	serving.Go(func() { _ = server.Serve(bytestream.Listener(conn)) }) // fails only if Stop comes first
	<-ctx.Done()
	server.Stop()
	serving.Wait()
}

type callerKey struct{}

// Caller returns the connection to the member that has made a unary call, given the call's context.
func Caller(ctx context.Context) grpc.ClientConnInterface {
	conn, _ := ctx.Value(callerKey{}).(grpc.ClientConnInterface)
	return conn
}

// unary runs a unary call. A panic ends only the call.
func (se *session) unary(
	ctx context.Context, request any, _ *grpc.UnaryServerInfo, next grpc.UnaryHandler,
) (answer any, err error) {
	err = guard.Call(se.l.cfg.Log, func() (err error) {
		answer, err = next(context.WithValue(ctx, callerKey{}, se.conn), request)
		return err
	})
	return answer, err
}

// streaming runs a streaming call. A panic ends only the call.
func (se *session) streaming(service any, stream grpc.ServerStream, _ *grpc.StreamServerInfo, next grpc.StreamHandler) error {
	return guard.Call(se.l.cfg.Log, func() error { return next(service, stream) })
}

// unknownMethod answers the calls that only newer members know.
func unknownMethod(_ any, stream grpc.ServerStream) error {
	method, _ := grpc.MethodFromServerStream(stream)
	return apierr.New(apierr.ErrMethodNotAllowed, "this node does not support the call %s: upgrade its noded", method)
}
