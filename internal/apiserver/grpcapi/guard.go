package grpcapi

import (
	"context"
	"log/slog"
	"strings"

	"google.golang.org/grpc"

	"github.com/wherry-project/wherry/internal/base/guard"
)

// Guard has interceptors that fail a call whose handler panics. gRPC itself would let the panic end the process.
type Guard struct{ Log *slog.Logger }

// raftService is not guarded: its handlers run Raft's own code, and a member must not go on after a panic there.
const raftService = "/wherry.internal.v1.Raft/"

// Unary is the interceptor for unary calls.
func (g Guard) Unary(ctx context.Context, req any, info *grpc.UnaryServerInfo, next grpc.UnaryHandler) (resp any, err error) {
	if strings.HasPrefix(info.FullMethod, raftService) {
		return next(ctx, req)
	}
	err = guard.Call(g.Log, func() (err error) {
		resp, err = next(ctx, req)
		return err
	})
	return resp, err
}

// Stream is the interceptor for streams.
func (g Guard) Stream(srv any, s grpc.ServerStream, info *grpc.StreamServerInfo, next grpc.StreamHandler) error {
	if strings.HasPrefix(info.FullMethod, raftService) {
		return next(srv, s)
	}
	return guard.Call(g.Log, func() error { return next(srv, s) })
}
