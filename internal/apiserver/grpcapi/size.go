package grpcapi

import (
	"context"
	"strings"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	"github.com/wherry-project/wherry/gen/internalv1"
	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/apiserver/authz"
)

// SizeLimit refuses the large messages of users without a role. The daemons' services check their callers themselves.
type SizeLimit struct {
	User    func(context.Context) (api.User, error)
	HasRole func(api.User) bool
}

// Unary is the interceptor for unary calls.
func (l SizeLimit) Unary(ctx context.Context, req any, info *grpc.UnaryServerInfo, next grpc.UnaryHandler) (any, error) {
	if !isDaemonTraffic(info.FullMethod) && !isJoin(info.FullMethod, req) {
		if err := l.check(ctx, req); err != nil {
			return nil, err
		}
	}
	return next(ctx, req)
}

// isJoin reports whether a call may be that of a joining machine. Such a machine has no role yet, and sends its labels and names.
func isJoin(method string, request any) bool {
	const maxJoin = 16 << 10
	m, ok := request.(proto.Message)
	joins := method == internalv1.Membership_Join_FullMethodName || method == internalv1.Membership_CheckJoin_FullMethodName
	return joins && ok && proto.Size(m) <= maxJoin
}

// Stream is the interceptor for streams.
func (l SizeLimit) Stream(srv any, s grpc.ServerStream, info *grpc.StreamServerInfo, next grpc.StreamHandler) error {
	if isDaemonTraffic(info.FullMethod) {
		return next(srv, s)
	}
	return next(srv, &limitedStream{ServerStream: s, limit: l, open: strings.HasPrefix(info.FullMethod, "/grpc.")})
}

func (l SizeLimit) check(ctx context.Context, request any) error {
	if m, ok := request.(proto.Message); !ok || proto.Size(m) <= authz.MaxWithoutRole {
		return nil
	}
	if u, err := l.User(ctx); err != nil || l.HasRole(u) {
		return err
	}
	return authz.ErrNoRole
}

// limitedStream checks only the first message, by which a stream is authorized, unless the stream is open.
type limitedStream struct {
	grpc.ServerStream
	limit   SizeLimit
	open    bool // the stream needs no credentials, so no message is authorized
	checked bool
}

// RecvMsg implements grpc.ServerStream.
func (s *limitedStream) RecvMsg(m any) error {
	if err := s.ServerStream.RecvMsg(m); err != nil || s.checked {
		return err
	}
	s.checked = !s.open
	return s.limit.check(s.Context(), m)
}
