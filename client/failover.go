package client

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	healthv1 "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
	"google.golang.org/protobuf/types/descriptorpb"
)

// isMemberFault reports whether err may be due to the member that got the call. A member without a quorum
// answers DeadlineExceeded when its own time limit has passed.
func isMemberFault(err error) bool {
	return status.Code(err) == codes.Unavailable || status.Code(err) == codes.DeadlineExceeded
}

// lacksLeader reports whether an answer is that of a member that may be cut off from the others.
func lacksLeader(reply any) bool {
	answer, ok := reply.(interface{ GetHasLeader() bool })
	return ok && !answer.GetHasLeader()
}

// unary leaves a member that cannot serve a call, or knows no leader. It repeats a call without side effects, at most once at each
// member. If no member does better, the result is the first answer without a leader, or else the first error, which tells the reason.
func (m *members) unary(
	ctx context.Context, method string, request, reply any, conn *grpc.ClientConn, invoke grpc.UnaryInvoker, options ...grpc.CallOption,
) error {
	var firstErr error
	var firstAnswer proto.Message
	var tried []string
	for {
		var member peer.Peer
		err := invoke(ctx, method, request, reply, conn, append(slices.Clip(options), grpc.Peer(&member))...)
		leaderless := err == nil && lacksLeader(reply)
		if !leaderless && !isMemberFault(err) {
			return err
		}
		firstErr = cmp.Or(firstErr, err)
		if leaderless && firstAnswer == nil {
			firstAnswer = proto.Clone(reply.(proto.Message))
		}
		if !isUntried(member, tried) {
			break
		}
		tried = append(tried, member.Addr.String())
		// The member is left even if the caller's time is up, or short deadlines would keep all later calls there.
		hasOthers := m.leave(member.Addr.String())
		if !hasOthers || hasSideEffects(method) || ctx.Err() != nil {
			break
		}
		// If the others are down, the connection returns to the same member, which would wait for a quorum again.
		if !isUntried(connectedMember(ctx, conn, invoke), tried) {
			break
		}
	}
	if firstAnswer == nil {
		return firstErr
	}
	proto.Reset(reply.(proto.Message))
	proto.Merge(reply.(proto.Message), firstAnswer)
	return nil
}

// isUntried reports whether a call has reached a member, and that member is not among the tried addresses.
func isUntried(member peer.Peer, tried []string) bool {
	return member.Addr != nil && !slices.Contains(tried, member.Addr.String())
}

// connectedMember returns the member that gets the next call, by a call that every member answers at once.
func connectedMember(ctx context.Context, conn *grpc.ClientConn, invoke grpc.UnaryInvoker) peer.Peer {
	var member peer.Peer
	request := &healthv1.HealthCheckRequest{Service: "liveness"}
	_ = invoke(ctx, healthv1.Health_Check_FullMethodName, request, &healthv1.HealthCheckResponse{}, conn, grpc.Peer(&member))
	return member
}

// hasSideEffects reports whether a method, such as /wherry.v1.Resources/Get, lacks the idempotency level NO_SIDE_EFFECTS.
func hasSideEffects(method string) bool {
	name := strings.ReplaceAll(strings.TrimPrefix(method, "/"), "/", ".")
	d, err := protoregistry.GlobalFiles.FindDescriptorByName(protoreflect.FullName(name))
	if err != nil {
		return true
	}
	options, _ := d.Options().(*descriptorpb.MethodOptions)
	return options.GetIdempotencyLevel() != descriptorpb.MethodOptions_NO_SIDE_EFFECTS
}

// stream leaves a member that cannot serve a stream.
func (m *members) stream(
	ctx context.Context, desc *grpc.StreamDesc, conn *grpc.ClientConn, method string, open grpc.Streamer, options ...grpc.CallOption,
) (grpc.ClientStream, error) {
	s, err := open(ctx, desc, conn, method, options...)
	if err != nil {
		return nil, err
	}
	return memberStream{s, m, ctx.Err}, nil
}

type memberStream struct {
	grpc.ClientStream
	members *members
	ended   func() error // not nil if the caller has ended the stream
}

// RecvMsg implements grpc.ClientStream.
func (s memberStream) RecvMsg(message any) error {
	err := s.ClientStream.RecvMsg(message)
	if !isMemberFault(err) || s.ended() != nil {
		return err
	}
	if member, ok := peer.FromContext(s.Context()); ok {
		s.members.leave(member.Addr.String())
	}
	return err
}
