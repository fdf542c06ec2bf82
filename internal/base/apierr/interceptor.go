package apierr

import (
	"context"

	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"
)

// ServerUnary converts the errors of unary methods to gRPC status errors; see [ToGRPC].
func ServerUnary(ctx context.Context, req any, _ *grpc.UnaryServerInfo, next grpc.UnaryHandler) (any, error) {
	resp, err := next(ctx, req)
	return resp, ToGRPC(err)
}

// ServerStream converts the errors of streaming methods to gRPC status errors; see [ToGRPC].
func ServerStream(srv any, s grpc.ServerStream, _ *grpc.StreamServerInfo, next grpc.StreamHandler) error {
	return ToGRPC(next(srv, s))
}

// ClientUnary converts the errors of unary calls to errors of this package; see [FromGRPC].
func ClientUnary(
	ctx context.Context, method string, req, reply any, cc *grpc.ClientConn, next grpc.UnaryInvoker, opts ...grpc.CallOption,
) error {
	return FromGRPC(next(ctx, method, req, reply, cc, opts...))
}

// ClientStream converts the errors of streaming calls to errors of this package; see [FromGRPC].
func ClientStream(
	ctx context.Context, desc *grpc.StreamDesc, cc *grpc.ClientConn, method string, next grpc.Streamer, opts ...grpc.CallOption,
) (grpc.ClientStream, error) {
	s, err := next(ctx, desc, cc, method, opts...)
	if err != nil {
		return nil, FromGRPC(err)
	}
	return clientStream{s}, nil
}

// clientStream is a stream that converts its errors with FromGRPC.
type clientStream struct{ grpc.ClientStream }

// Header waits for the server's header.
func (s clientStream) Header() (metadata.MD, error) {
	md, err := s.ClientStream.Header()
	return md, FromGRPC(err)
}

// SendMsg sends one message.
func (s clientStream) SendMsg(m any) error { return FromGRPC(s.ClientStream.SendMsg(m)) }

// RecvMsg receives one message. It returns io.EOF at the end of the stream.
func (s clientStream) RecvMsg(m any) error { return FromGRPC(s.ClientStream.RecvMsg(m)) }
