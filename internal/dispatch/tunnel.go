package dispatch

import (
	"cmp"
	"context"
	"fmt"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/wherry-project/wherry/gen/internalv1"
	"github.com/wherry-project/wherry/internal/apiserver/authz"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/base/bytestream"
)

const (
	// openTimeout bounds how long a node may take to open a tunnel and to begin serving.
	openTimeout = 10 * time.Second
	// idleTimeout is the default of Config.Idle. It is longer than the interval at which autoscalers read
	// the usage.
	idleTimeout = 30 * time.Second
	// maxCalls bounds the concurrent calls in a tunnel.
	maxCalls = 512
	// reservedCalls of them are left for the calls of the cluster itself.
	reservedCalls = 64
	// maxAnswer bounds each message of a node, and maxTrailer its errors, in bytes.
	maxAnswer  = 4 << 20
	maxTrailer = 1 << 20
)

// tunnel is a gRPC connection to a node, inside a stream that the node opens at this member's request. It
// connects once; after its end, the session makes a new tunnel for the next call.
type tunnel struct {
	se       *session
	client   *grpc.ClientConn
	dialed   atomic.Bool
	attached atomic.Bool
	arrived  chan net.Conn // has room for the node's stream

	once  sync.Once
	ended chan struct{}
	cause error // set before ended is closed

	// Guarded by session.mu.
	calls       int
	byNamespace map[string]int // the calls on behalf of each namespace
	idle        *time.Timer    // runs while there is no call
}

// newTunnel returns a tunnel that connects at its first call.
func newTunnel(se *session) (*tunnel, error) {
	t := &tunnel{se: se, arrived: make(chan net.Conn, 1), ended: make(chan struct{}), byNamespace: map[string]int{}}
	var err error
	t.client, err = grpc.NewClient("passthrough:///node",
		grpc.WithContextDialer(t.dial),
		grpc.WithTransportCredentials(insecure.NewCredentials()), // the session's connection has TLS
		grpc.WithConnectParams(grpc.ConnectParams{Backoff: backoff.DefaultConfig, MinConnectTimeout: openTimeout}),
		grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(maxAnswer)),
		grpc.WithMaxHeaderListSize(maxTrailer),
		grpc.WithStaticStreamWindowSize(bytestream.StreamWindow),
		grpc.WithStaticConnWindowSize(bytestream.ConnWindow),
		grpc.WithReadBufferSize(0), // the bytes are in memory already
		grpc.WithDisableServiceConfig(),
		grpc.WithDisableRetry(),
	)
	return t, err
}

// dial asks the node for the stream, and waits for it.
func (t *tunnel) dial(ctx context.Context, _ string) (net.Conn, error) {
	if t.dialed.Swap(true) {
		t.disconnect()
		return nil, t.cause
	}
	request := &internalv1.SessionResponse_OpenTunnel{OpenTunnel: &internalv1.OpenTunnel{}}
	if t.se.push(ctx, &internalv1.SessionResponse{Message: request}) == nil {
		select {
		case conn := <-t.arrived:
			return conn, nil
		case <-t.ended:
		case <-ctx.Done():
		}
	}
	t.end(notConnected("node %q did not open a tunnel within %s", t.se.node, openTimeout))
	return nil, t.cause
}

// end closes the tunnel. Its calls fail with the first cause.
func (t *tunnel) end(cause error) {
	t.once.Do(func() {
		t.cause = cause
		close(t.ended)
		go func() { // gRPC's own goroutines call end, and Close waits for them
			t.se.forget(t)
			_ = t.client.Close() // fails only if it is closed already
		}()
	})
}

func (t *tunnel) disconnect() {
	t.end(notConnected("the connection to node %q was lost", t.se.node))
}

func (t *tunnel) hasEnded() bool {
	select {
	case <-t.ended:
		return true
	default:
		return false
	}
}

// Tunnel implements internalv1.NodesServer. It passes the stream to the tunnel that waits for it.
func (s *Server) Tunnel(stream internalv1.Nodes_TunnelServer) error {
	u, err := s.cfg.Identify(stream.Context())
	if err != nil {
		return err
	}
	node, ok := authz.NodeName(u)
	if !ok {
		return apierr.Forbidden("nodes", "", fmt.Errorf("tunnels are for nodes, and %q is not a node", u.Name))
	}
	t := s.tunnelTo(node)
	if t == nil || t.attached.Swap(true) {
		return apierr.New(apierr.ErrNotFound, "no call is waiting for a tunnel to node %q", node)
	}
	defer t.disconnect()
	send := func(b []byte) error { return stream.Send(&internalv1.TunnelResponse{Data: b}) }
	t.arrived <- bytestream.NewConn(node, bytestream.Payloads(stream.Recv), send, t.disconnect)
	select {
	case <-t.ended:
		return nil
	case <-stream.Context().Done():
		return stream.Context().Err()
	}
}

// tunnelTo returns the tunnel of a node's session, or nil.
func (s *Server) tunnelTo(node string) *tunnel {
	se := s.session(node)
	if se == nil {
		return nil
	}
	se.mu.Lock()
	defer se.mu.Unlock()
	return se.tunnel
}

// acquire returns the session's tunnel, which stays open until release is called. A namespace may have as many
// calls as are left for the other namespaces; "" stands for the cluster itself.
func (se *session) acquire(namespace string) (*tunnel, error) {
	se.mu.Lock()
	defer se.mu.Unlock()
	if se.ended {
		return nil, notConnected("node %q disconnected", se.node)
	}
	if se.tunnel == nil || se.tunnel.hasEnded() {
		t, err := newTunnel(se)
		if err != nil {
			return nil, fmt.Errorf("connect to node %q: %w", se.node, err)
		}
		se.tunnel = t
	}
	t := se.tunnel
	if t.calls >= maxCalls {
		return nil, apierr.Unavailable("node %q already serves %d calls and streams for this member", se.node, maxCalls)
	}
	if has := t.byNamespace[namespace]; namespace != "" && has >= maxCalls-reservedCalls-t.calls {
		return nil, apierr.Unavailable("node %q is too busy for another stream of namespace %q, which has %d there: close some",
			se.node, namespace, has)
	}
	t.calls++
	t.byNamespace[namespace]++
	t.stopIdleLocked()
	return t, nil
}

// release ends a call. After the last call, the tunnel is closed unless another call begins in time.
func (t *tunnel) release(namespace string) {
	t.se.mu.Lock()
	defer t.se.mu.Unlock()
	t.calls--
	t.byNamespace[namespace]--
	if t.byNamespace[namespace] == 0 {
		delete(t.byNamespace, namespace)
	}
	if t.calls == 0 && !t.hasEnded() {
		t.idle = time.AfterFunc(cmp.Or(t.se.s.cfg.Idle, idleTimeout), t.closeIfIdle)
	}
}

func (t *tunnel) closeIfIdle() {
	t.se.mu.Lock()
	defer t.se.mu.Unlock()
	if t.calls == 0 {
		t.disconnect()
	}
}

func (t *tunnel) stopIdleLocked() {
	if t.idle != nil {
		t.idle.Stop()
	}
}

// forget drops a tunnel that has ended.
func (se *session) forget(t *tunnel) {
	se.mu.Lock()
	defer se.mu.Unlock()
	t.stopIdleLocked()
	if se.tunnel == t {
		se.tunnel = nil
	}
}

// endCalls ends the session's calls, and refuses further calls.
func (se *session) endCalls() {
	se.mu.Lock()
	defer se.mu.Unlock()
	se.ended = true
	if se.tunnel != nil {
		se.tunnel.disconnect()
	}
}
