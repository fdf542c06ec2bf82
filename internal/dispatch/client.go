package dispatch

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/gen/internalv1"
	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/store"
)

// ErrNotConnected is found by errors.Is in the error of a call whose node cannot be reached, or
// disconnected during the call. No answer of a node has it. The error's kind is apierr.ErrUnavailable.
var ErrNotConnected = errors.New("the node is not connected")

func notConnected(format string, args ...any) error {
	return notConnectedError{apierr.Unavailable(format, args...)}
}

type notConnectedError struct{ error }

// Unwrap returns the API error and ErrNotConnected.
func (e notConnectedError) Unwrap() []error { return []error{e.error, ErrNotConnected} }

// Client returns the client of a node's service. It holds no resources: each call uses the tunnel of the
// node's current session. A call waits up to Config.Wait for a session, but fails at once if the node is
// known to be lost. Errors are those of package apierr. Callers must not trust the answers.
func (s *Server) Client(node string) internalv1.NodeClient {
	return s.ClientFor(node, "")
}

// ClientFor is like Client, for calls that the users of a namespace cause. They count against its share of the
// node's tunnel.
func (s *Server) ClientFor(node, namespace string) internalv1.NodeClient {
	return internalv1.NewNodeClient(nodeConn{s, node, namespace})
}

// Prepare begins to open the tunnel to a node, if the node has a session, and does not wait. A caller that
// has other work to do first saves its call a round trip.
func (s *Server) Prepare(node string) {
	se := s.session(node)
	if se == nil {
		return
	}
	if t, err := se.acquire(""); err == nil { // the call reports the error
		t.client.Connect()
		t.release("")
	}
}

// nodeConn sends calls through the tunnel to a node.
type nodeConn struct {
	s         *Server
	node      string
	namespace string
}

func (c nodeConn) acquire(ctx context.Context) (*tunnel, error) {
	se, err := c.s.await(ctx, c.node)
	if err != nil {
		return nil, err
	}
	return se.acquire(c.namespace)
}

// Invoke implements grpc.ClientConnInterface.
func (c nodeConn) Invoke(ctx context.Context, method string, request, answer any, options ...grpc.CallOption) error {
	t, err := c.acquire(ctx)
	if err != nil {
		return err
	}
	defer t.release(c.namespace)
	return t.explain(ctx, t.client.Invoke(ctx, method, request, answer, options...))
}

// NewStream implements grpc.ClientConnInterface.
func (c nodeConn) NewStream(
	ctx context.Context, desc *grpc.StreamDesc, method string, options ...grpc.CallOption,
) (grpc.ClientStream, error) {
	t, err := c.acquire(ctx)
	if err != nil {
		return nil, err
	}
	release := sync.OnceFunc(func() { t.release(c.namespace) })
	options = append(slices.Clip(options), grpc.OnFinish(func(error) { release() }))
	stream, err := t.client.NewStream(ctx, desc, method, options...)
	if err != nil {
		release()
		return nil, t.explain(ctx, err)
	}
	return nodeStream{stream, func(err error) error { return t.explain(ctx, err) }}, nil
}

// nodeStream is a stream whose errors are explained.
type nodeStream struct {
	grpc.ClientStream
	explain func(error) error
}

// SendMsg implements grpc.ClientStream.
func (s nodeStream) SendMsg(m any) error { return s.explain(s.ClientStream.SendMsg(m)) }

// RecvMsg implements grpc.ClientStream.
func (s nodeStream) RecvMsg(m any) error { return s.explain(s.ClientStream.RecvMsg(m)) }

// explain converts the error of a call to an API error. Failures of the transport name the node.
func (t *tunnel) explain(ctx context.Context, err error) error {
	code := status.Code(err)
	cutOff := code == codes.Unavailable || code == codes.Canceled
	switch {
	case code == codes.DeadlineExceeded && errors.Is(ctx.Err(), context.DeadlineExceeded):
		return apierr.New(apierr.ErrTimeout, "node %q did not respond in time", t.se.node)
	case cutOff && ctx.Err() == nil && t.hasEnded():
		return t.cause
	}
	return apierr.FromGRPC(err)
}

// await returns the session of a node. It waits up to Config.Wait, unless the node is known to be lost.
func (s *Server) await(ctx context.Context, node string) (*session, error) {
	if se := s.session(node); se != nil && s.sendsHeartbeats(node) {
		return se, nil
	}
	if err := s.CheckNotLost(ctx, node); err != nil {
		return nil, err
	}
	late := time.NewTimer(s.cfg.Wait)
	defer late.Stop()
	for {
		s.mu.Lock()
		se := s.sessions[node]
		entered := s.entered
		s.mu.Unlock()
		if se != nil {
			return se, nil
		}
		select {
		case <-entered:
			continue
		case <-ctx.Done():
		case <-late.C:
		}
		return nil, notConnected(
			"node %q has no session with this control plane member; is noded running there and can it reach this machine?", node)
	}
}

// Responsive reports whether a node has a session with this member, and has sent a heartbeat recently.
func (s *Server) Responsive(node string) bool { return s.Connected(node) && s.sendsHeartbeats(node) }

// sendsHeartbeats reports whether a node has sent a heartbeat recently. The session of a machine that has
// lost power stays until TCP gives up.
func (s *Server) sendsHeartbeats(node string) bool {
	at, ok := s.LastHeartbeat(node)
	return ok && time.Since(at) <= missed*s.cfg.Heartbeat()
}

// CheckNotLost returns the error with which a call would fail at once: the node is silent and the node life cycle
// controller has given it up, or the node has neither an object nor a session.
func (s *Server) CheckNotLost(ctx context.Context, node string) error {
	if s.Responsive(node) {
		return nil
	}
	snap, err := s.cfg.Store.Snapshot(ctx, store.At{Level: store.Any})
	if err != nil {
		return err
	}
	object, exists := snap.Lookup(api.Key{Resource: "nodes", Name: node}).(*corev1.Node)
	switch {
	case !exists && !s.Connected(node):
		return notConnected("node %q is not in the cluster", node)
	case exists && Lost(object):
		return notConnected("node %q is lost: it has stopped sending heartbeats; "+
			"check that noded runs there and can reach the control plane", node)
	}
	return nil
}

// Lost reports whether a node was marked as lost, because its heartbeats have stopped.
func Lost(node *corev1.Node) bool {
	return slices.ContainsFunc(node.Status.Conditions, func(c corev1.NodeCondition) bool {
		return c.Type == corev1.NodeReady && c.Status == corev1.ConditionUnknown
	})
}
