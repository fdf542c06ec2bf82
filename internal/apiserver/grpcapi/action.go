package grpcapi

import (
	"context"
	"strings"
	"sync/atomic"

	"google.golang.org/grpc"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/apiserver/authn"
)

// UnaryAction names the action of a call in its context, which allows constrained impersonation. It must precede the
// interceptors that identify the caller.
func UnaryAction(ctx context.Context, req any, info *grpc.UnaryServerInfo, next grpc.UnaryHandler) (any, error) {
	if action, ok := unaryAction(info.FullMethod, req); ok {
		ctx = authn.WithAction(ctx, action)
	}
	return next(ctx, req)
}

// StreamAction is UnaryAction for streams, whose context has the action once the first message has arrived. Only interceptors that
// retain its context may follow it.
func StreamAction(srv any, s grpc.ServerStream, info *grpc.StreamServerInfo, next grpc.StreamHandler) error {
	return next(srv, &actionStream{ServerStream: s, method: info.FullMethod})
}

type actionStream struct {
	grpc.ServerStream
	method string
	begun  bool // only RecvMsg uses it, which is not called concurrently
	action atomic.Pointer[authn.Action]
}

// RecvMsg implements grpc.ServerStream.
func (s *actionStream) RecvMsg(m any) error {
	err := s.ServerStream.RecvMsg(m)
	if err == nil && !s.begun {
		s.begun = true
		if action, ok := streamAction(s.method, m); ok {
			s.action.Store(&action)
		}
	}
	return err
}

// Context implements grpc.ServerStream.
func (s *actionStream) Context() context.Context {
	if action := s.action.Load(); action != nil {
		return authn.WithAction(s.ServerStream.Context(), *action)
	}
	return s.ServerStream.Context()
}

func verbOf(method string) string {
	return strings.ToLower(method[strings.LastIndexByte(method, '/')+1:])
}

// unaryAction returns the action of a call, or false if the call is not about objects.
func unaryAction(method string, req any) (authn.Action, bool) {
	r, ok := req.(interface{ GetTarget() *wherryv1.Target })
	if !ok || !strings.HasPrefix(method, "/wherry.v1.Resources/") {
		return authn.Action{}, false
	}
	return authn.Action{Verb: verbOf(method), Target: target(r.GetTarget())}, true
}

// streamAction returns the action of a stream, or false unless the stream has exactly one. Connect can carry any HTTP method.
func streamAction(method string, first any) (authn.Action, bool) {
	t, verb := requested(method, first)
	if t == nil || first == nil || method == wherryv1.Pods_Connect_FullMethodName {
		return authn.Action{}, false
	}
	return authn.Action{Verb: verb, Target: *t}, true
}

// requested returns the object and the verb that a stream's first message requests,
// or nil if the stream is not about an object. If the caller was refused before
// the first message, only the resource is known.
func requested(method string, first any) (*api.Target, string) {
	pod := func(sub, namespace, name, verb string) (*api.Target, string) {
		return &api.Target{Version: "v1", Resource: "pods", Subresource: sub, Namespace: namespace, Name: name}, verb
	}
	switch m := first.(type) {
	case *wherryv1.WatchRequest:
		return new(target(m.GetTarget())), "watch"
	case *wherryv1.LogsRequest:
		return pod("log", m.GetNamespace(), m.GetPod(), "get")
	case *wherryv1.ListEndedPodsRequest:
		return pod("log", m.GetNamespace(), m.GetPod(), "get")
	case *wherryv1.EndedLogsRequest:
		return pod("log", m.GetRequest().GetNamespace(), m.GetRequest().GetPod(), "get")
	case *wherryv1.ExecRequest:
		if start := m.GetStart(); start != nil && len(start.GetCommand()) == 0 {
			return pod("attach", start.GetNamespace(), start.GetPod(), "create")
		}
		return pod("exec", m.GetStart().GetNamespace(), m.GetStart().GetPod(), "create")
	case *wherryv1.PortForwardRequest:
		return pod("portforward", m.GetStart().GetNamespace(), m.GetStart().GetPod(), "create")
	case *wherryv1.ConnectRequest:
		start := m.GetStart()
		name := start.GetName()
		if start.GetPort() != "" { // as in a URL path
			name += ":" + start.GetPort()
		}
		return &api.Target{Version: "v1", Resource: start.GetResource(), Subresource: "proxy",
			Namespace: start.GetNamespace(), Name: name}, "create"
	}
	switch method {
	case wherryv1.Pods_Logs_FullMethodName, wherryv1.Pods_ListEndedPods_FullMethodName, wherryv1.Pods_EndedLogs_FullMethodName:
		return pod("log", "", "", "get")
	case wherryv1.Pods_Exec_FullMethodName:
		return pod("exec", "", "", "create")
	case wherryv1.Pods_PortForward_FullMethodName:
		return pod("portforward", "", "", "create")
	case wherryv1.Pods_Connect_FullMethodName:
		return pod("proxy", "", "", "create")
	}
	return nil, ""
}
