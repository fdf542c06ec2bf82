package grpcapi_test

import (
	"context"
	"errors"
	"strings"
	"testing"

	"google.golang.org/grpc"
	reflectionv1 "google.golang.org/grpc/reflection/grpc_reflection_v1"

	"github.com/wherry-project/wherry/gen/internalv1"
	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/apiserver/authz"
	"github.com/wherry-project/wherry/internal/apiserver/grpcapi"
)

// filledStream receives whatever the caller has put into the message.
type filledStream struct{ grpc.ServerStream }

func (filledStream) Context() context.Context { return context.Background() }

func (filledStream) RecvMsg(any) error { return nil }

func TestEveryMessageOfReflectionIsLimited(t *testing.T) {
	limit := grpcapi.SizeLimit{
		User:    func(context.Context) (api.User, error) { return api.User{}, nil },
		HasRole: func(api.User) bool { return false },
	}
	info := &grpc.StreamServerInfo{FullMethod: reflectionv1.ServerReflection_ServerReflectionInfo_FullMethodName}
	err := limit.Stream(nil, filledStream{}, info, func(_ any, s grpc.ServerStream) error {
		if err := s.RecvMsg(&reflectionv1.ServerReflectionRequest{}); err != nil {
			t.Errorf("the small first message gets %v", err)
		}
		return s.RecvMsg(&reflectionv1.ServerReflectionRequest{Host: strings.Repeat("a", authz.MaxWithoutRole)})
	})
	if !errors.Is(err, authz.ErrNoRole) {
		t.Errorf("the large second message gets %v, want %v", err, authz.ErrNoRole)
	}
}

func TestJoinMayBeLarger(t *testing.T) {
	limit := grpcapi.SizeLimit{
		User:    func(context.Context) (api.User, error) { return api.User{}, nil },
		HasRole: func(api.User) bool { return false },
	}
	info := &grpc.UnaryServerInfo{FullMethod: internalv1.Membership_Join_FullMethodName}
	serve := func(context.Context, any) (any, error) { return "joined", nil }
	for size, want := range map[int]error{8 << 10: nil, 32 << 10: authz.ErrNoRole} {
		_, err := limit.Unary(t.Context(), &internalv1.JoinRequest{Name: strings.Repeat("a", size)}, info, serve)
		if !errors.Is(err, want) {
			t.Errorf("a join of %d bytes gets %v, want %v", size, err, want)
		}
	}
}
