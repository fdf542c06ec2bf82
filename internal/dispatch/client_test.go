package dispatch_test

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/gen/internalv1"
	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/base/bytestream"
	"github.com/wherry-project/wherry/internal/dispatch"
	"github.com/wherry-project/wherry/internal/testkit"
)

// patience limits the waits for things that happen at once.
const patience = time.Minute

// fakeNode serves calls in the tunnels of a session.
type fakeNode struct {
	internalv1.UnimplementedNodeServer
	// opened and closed count the tunnels.
	opened, closed atomic.Int32
	// disconnect ends the session, but leaves the tunnel open.
	disconnect func() error
	// waiting receives the context of each call that waits.
	waiting chan context.Context
}

// HasImage behaves as the reference says.
func (n *fakeNode) HasImage(ctx context.Context, r *internalv1.HasImageRequest) (*internalv1.HasImageResponse, error) {
	switch r.GetReference() {
	case "wait":
		n.waiting <- ctx
		<-ctx.Done()
		return nil, ctx.Err()
	case "missing":
		return nil, apierr.NotFound("images", "missing")
	case "unavailable":
		return nil, status.Error(codes.Unavailable, "the registry is down")
	case "large answer":
		return &internalv1.HasImageResponse{Id: strings.Repeat("x", 5<<20)}, nil
	case "large error":
		return nil, status.Error(codes.NotFound, strings.Repeat("x", 2<<20))
	}
	return &internalv1.HasImageResponse{Id: r.GetReference()}, nil
}

// Dial echoes.
func (*fakeNode) Dial(stream internalv1.Node_DialServer) error {
	for {
		m, err := stream.Recv()
		if err == nil {
			err = stream.Send(&internalv1.DialResponse{Data: m.GetData()})
		}
		if err != nil {
			return err
		}
	}
}

// connectNode starts a session as n1, and serves its tunnels until the test ends.
func (m *member) connectNode() *fakeNode {
	m.t.Helper()
	s := m.welcomed()
	n := &fakeNode{disconnect: s.CloseSend, waiting: make(chan context.Context, 1)}
	var serving sync.WaitGroup
	m.t.Cleanup(serving.Wait)
	serving.Go(func() {
		for r, err := s.Recv(); err == nil; r, err = s.Recv() {
			if r.GetOpenTunnel() != nil {
				serving.Go(func() { n.serveTunnel(m.t.Context(), m.node) })
			}
		}
	})
	return n
}

func (n *fakeNode) serveTunnel(ctx context.Context, member internalv1.NodesClient) {
	n.opened.Add(1)
	defer n.closed.Add(1)
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	stream, err := member.Tunnel(ctx)
	if err != nil {
		return // the test has ended
	}
	server := grpc.NewServer(grpc.UnaryInterceptor(apierr.ServerUnary), grpc.WaitForHandlers(true))
	internalv1.RegisterNodeServer(server, n)
	context.AfterFunc(ctx, server.Stop)
	send := func(b []byte) error { return stream.Send(&internalv1.TunnelRequest{Data: b}) }
	_ = server.Serve(bytestream.Listener(bytestream.NewConn("member", bytestream.Payloads(stream.Recv), send, cancel)))
}

// call asks n1 for an image.
func (m *member) call(ctx context.Context, reference string) error {
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	_, err := m.nodes.Client("n1").HasImage(ctx, &internalv1.HasImageRequest{Reference: reference})
	return err
}

// awaitTunnels waits until the node has opened and closed these numbers of tunnels.
func (n *fakeNode) awaitTunnels(t *testing.T, opened, closed int32) {
	t.Helper()
	testkit.Eventually(t, patience, func() error {
		if o, c := n.opened.Load(), n.closed.Load(); o != opened || c != closed {
			return fmt.Errorf("%d tunnels were opened and %d closed, want %d and %d", o, c, opened, closed)
		}
		return nil
	})
}

func echo(stream internalv1.Node_DialClient) error {
	if err := stream.Send(&internalv1.DialRequest{Data: []byte("ping")}); err != nil {
		return err
	}
	_, err := stream.Recv()
	return err
}

func TestTunnelIsOpenOnlyWhileItIsUsed(t *testing.T) {
	const idle = 10 * time.Millisecond
	m := newMemberWith(t, n1(), func(c *dispatch.Config) { c.Idle = idle })
	n := m.connectNode()
	n.awaitTunnels(t, 0, 0)

	ctx, hangUp := context.WithCancel(t.Context())
	defer hangUp()
	stream, err := m.nodes.Client("n1").Dial(ctx)
	if err != nil {
		t.Fatal(err)
	}
	if err := m.call(t.Context(), "a"); err != nil {
		t.Fatal(err)
	}
	time.Sleep(5 * idle)
	if err := echo(stream); err != nil {
		t.Fatalf("a stream that was silent for longer than the idle time: %v", err)
	}
	n.awaitTunnels(t, 1, 0)

	hangUp()
	n.awaitTunnels(t, 1, 1)
	if err := m.call(t.Context(), "a"); err != nil {
		t.Fatalf("a call after the tunnel was closed: %v", err)
	}
	n.awaitTunnels(t, 2, 2)
}

func TestPrepareOpensTheTunnelOfTheNextCall(t *testing.T) {
	m := newMemberWith(t, n1(), func(c *dispatch.Config) { c.Idle = time.Hour })
	n := m.connectNode()
	m.nodes.Prepare("absent")
	m.nodes.Prepare("n1")
	n.awaitTunnels(t, 1, 0)
	if err := m.call(t.Context(), "a"); err != nil {
		t.Fatal(err)
	}
	n.awaitTunnels(t, 1, 0)
}

func nodeThatIs(ready corev1.ConditionStatus) *corev1.Node {
	n := &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "n1"}}
	n.Status.Conditions = []corev1.NodeCondition{{Type: corev1.NodeReady, Status: ready}}
	return n
}

// TestCallToALostNode checks that a call fails at once if its node is known to be lost, and only then. A call
// that waited would end with another message.
func TestCallToALostNode(t *testing.T) {
	const lost = `node "n1" is lost`
	for _, tt := range []struct {
		name      string
		node      *corev1.Node
		connected bool
		heartbeat time.Duration
		want      string
	}{
		{"lost", nodeThatIs(corev1.ConditionUnknown), false, time.Hour, lost},
		{"lost, with a silent session", nodeThatIs(corev1.ConditionUnknown), true, time.Nanosecond, lost},
		{"removed", nil, false, time.Hour, `node "n1" is not in the cluster`},
		{"back, but still marked as lost", nodeThatIs(corev1.ConditionUnknown), true, time.Hour, ""},
		{"silent, but not marked as lost", nodeThatIs(corev1.ConditionTrue), true, time.Nanosecond, ""},
	} {
		t.Run(tt.name, func(t *testing.T) {
			m := newMemberWith(t, n1(), func(c *dispatch.Config) {
				c.Wait = time.Hour
				c.Heartbeat = func() time.Duration { return tt.heartbeat }
			})
			if tt.node != nil {
				m.write(tt.node)
			}
			if tt.connected {
				m.connectNode()
			}
			err := m.call(t.Context(), "a")
			if tt.want == "" {
				if err != nil {
					t.Errorf("the call failed: %v", err)
				}
				return
			}
			st := apierr.StatusOf(err)
			if !errors.Is(err, dispatch.ErrNotConnected) || st.Code != http.StatusServiceUnavailable ||
				!strings.HasPrefix(st.Message, tt.want) {
				t.Errorf("got %v with code %d, want ErrNotConnected with code 503 and the message %q", err, st.Code, tt.want)
			}
		})
	}
}

func TestCallWaitsForANodeThatReconnects(t *testing.T) {
	m := newMemberWith(t, n1(), func(c *dispatch.Config) { c.Wait = time.Hour })
	m.write(nodeThatIs(corev1.ConditionTrue))
	done := make(chan error, 1)
	go func() { done <- m.call(t.Context(), "a") }()
	select {
	case err := <-done:
		t.Fatalf("the call ended without a session: %v", err)
	case <-time.After(20 * time.Millisecond):
	}
	m.connectNode()
	if err := <-done; err != nil {
		t.Error(err)
	}
}

func TestAnswersOfANode(t *testing.T) {
	m := newMember(t, n1())
	m.connectNode()
	for _, tt := range []struct {
		reference string
		want      apierr.Kind
	}{
		{"missing", apierr.ErrNotFound},
		{"unavailable", apierr.ErrUnavailable},
		{"large answer", apierr.ErrTooManyRequests}, // gRPC's ResourceExhausted
		{"large error", apierr.ErrInternal},
		{"good", ""},
	} {
		err := m.call(t.Context(), tt.reference)
		if got := apierr.KindOf(err); got != tt.want || errors.Is(err, dispatch.ErrNotConnected) {
			t.Errorf("%s: got %q (%.100v), want %q and not ErrNotConnected", tt.reference, got, err, tt.want)
		}
	}
}

func TestCallEnds(t *testing.T) {
	for _, tt := range []struct {
		name string
		end  func(*fakeNode, context.CancelFunc) error
		want error
	}{
		{"canceled", func(_ *fakeNode, cancel context.CancelFunc) error { cancel(); return nil }, context.Canceled},
		{"with the session", func(n *fakeNode, _ context.CancelFunc) error { return n.disconnect() }, dispatch.ErrNotConnected},
	} {
		t.Run(tt.name, func(t *testing.T) {
			m := newMember(t, n1())
			n := m.connectNode()
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			done := make(chan error, 1)
			go func() { done <- m.call(ctx, "wait") }()
			onNode := <-n.waiting
			if _, ok := onNode.Deadline(); !ok {
				t.Error("the call has no deadline on the node")
			}
			if err := tt.end(n, cancel); err != nil {
				t.Fatal(err)
			}
			if err := <-done; !errors.Is(err, tt.want) {
				t.Errorf("the call ended with %v, want %v", err, tt.want)
			}
			<-onNode.Done()
			if !errors.Is(onNode.Err(), context.Canceled) {
				t.Errorf("on the node, the call ended with %v, want it canceled", onNode.Err())
			}
		})
	}
}

func TestCallsAreLimited(t *testing.T) {
	m := newMember(t, n1())
	m.connectNode()
	ctx, hangUp := context.WithCancel(t.Context())
	defer hangUp()
	for i := range 512 {
		if _, err := m.nodes.Client("n1").Dial(ctx); err != nil {
			t.Fatalf("stream %d: %v", i, err)
		}
	}
	if err := m.call(t.Context(), "a"); !errors.Is(err, apierr.ErrUnavailable) {
		t.Errorf("a call beyond the limit: got %v, want Unavailable", err)
	}
	hangUp()
	testkit.Eventually(t, patience, func() error { return m.call(t.Context(), "a") })
}

func TestNamespacesShareATunnel(t *testing.T) {
	m := newMember(t, n1())
	m.connectNode()
	ctx, hangUp := context.WithCancel(t.Context())
	defer hangUp()
	take := func(namespace string) (streams int) {
		for ; streams <= 512; streams++ {
			if _, err := m.nodes.ClientFor("n1", namespace).Dial(ctx); err != nil {
				break
			}
		}
		return streams
	}
	if first, second := take("a"), take("b"); first != 224 || second != 112 {
		t.Errorf("two namespaces got %d and %d streams, want 224 and 112", first, second)
	}
	for i := range 20 {
		take(fmt.Sprint("other-", i))
	}
	if err := m.call(t.Context(), "a"); err != nil {
		t.Errorf("a call of the cluster, after the namespaces have taken all they can: %v", err)
	}
	hangUp()
	testkit.Eventually(t, patience, func() error {
		_, err := m.nodes.ClientFor("n1", "a").HasImage(t.Context(), &internalv1.HasImageRequest{})
		return err
	})
}

func TestTunnelIsRefused(t *testing.T) {
	for _, tt := range []struct {
		name string
		user api.User
		want apierr.Kind
	}{
		{"nobody asked for it", n1(), apierr.ErrNotFound},
		{"not a node", api.User{Name: "joe"}, apierr.ErrForbidden},
	} {
		t.Run(tt.name, func(t *testing.T) {
			s, err := newMember(t, tt.user).node.Tunnel(t.Context())
			if err == nil {
				_, err = s.Recv()
			}
			if !errors.Is(err, tt.want) {
				t.Errorf("got %v, want %s", err, tt.want)
			}
		})
	}
}

func TestNodeDisconnectsBeforeItOpensTheTunnel(t *testing.T) {
	m := newMember(t, n1())
	s := m.welcomed()
	done := make(chan error, 1)
	go func() { done <- m.call(t.Context(), "a") }()
	for m.next(s).GetOpenTunnel() == nil {
	}
	if err := s.CloseSend(); err != nil {
		t.Fatal(err)
	}
	if err := <-done; !errors.Is(err, dispatch.ErrNotConnected) {
		t.Errorf("got %v, want ErrNotConnected", err)
	}
}

// TestLeaveServicesAwaitsIngress checks that the ingress is asked about the right revision and nodes.
func TestLeaveServicesAwaitsIngress(t *testing.T) {
	m := newMemberWith(t, n1(), func(c *dispatch.Config) {
		c.AwaitIngress = func(_ context.Context, namespace string, revision uint64, present func(string) bool) error {
			return apierr.BadRequest("%s at %d, n2 present: %t", namespace, revision, present("n2"))
		}
	})
	m.write(&discoveryv1.EndpointSlice{ObjectMeta: meta("web")})
	_, err := m.node.LeaveServices(t.Context(), &internalv1.LeaveServicesRequest{PodNamespace: "demo", PodUid: "pod-1"})
	want := fmt.Sprintf("demo at %d, n2 present: false", m.store.Mem().Revision())
	if got := apierr.StatusOf(err).Message; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}
