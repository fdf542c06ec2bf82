package grpcapi_test

import (
	"context"
	"errors"
	"log/slog"
	"strings"
	"testing"

	"google.golang.org/grpc"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/gen/internalv1"
	"github.com/wherry-project/wherry/internal/apiserver/grpcapi"
	"github.com/wherry-project/wherry/internal/base/guard"
)

func TestGuardRecoversExceptInRaft(t *testing.T) {
	var log strings.Builder
	g := grpcapi.Guard{Log: slog.New(slog.NewTextHandler(&log, nil))}
	unary := func(method string) error {
		_, err := g.Unary(t.Context(), nil, &grpc.UnaryServerInfo{FullMethod: method},
			func(context.Context, any) (any, error) { panic("a bug") })
		return err
	}
	stream := func(method string) error {
		return g.Stream(nil, nil, &grpc.StreamServerInfo{FullMethod: method}, func(any, grpc.ServerStream) error { panic("a bug") })
	}
	for name, call := range map[string]func(string) error{"unary": unary, "stream": stream} {
		log.Reset()
		if err := call(wherryv1.Resources_Create_FullMethodName); !errors.Is(err, guard.ErrPanic) {
			t.Errorf("%s: got %v", name, err)
		}
		if !strings.Contains(log.String(), "a bug") || !strings.Contains(log.String(), "guard_test.go") {
			t.Errorf("%s: the log lacks the panic or its stack: %s", name, &log)
		}
		func() {
			defer func() { _ = recover() }()
			t.Errorf("%s: a panic in Raft became %v", name, call(internalv1.Raft_Append_FullMethodName))
		}()
	}
}
