package podstreams_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"testing"

	"google.golang.org/grpc"

	"github.com/wherry-project/wherry/gen/internalv1"
	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/base/bytestream"
	"github.com/wherry-project/wherry/internal/nodecalls/podstreams"
	"github.com/wherry-project/wherry/internal/testkit"
)

// oneNode is a cluster in which every name leads to the same node.
type oneNode struct{ client internalv1.NodeClient }

func (n oneNode) ClientFor(_, _ string) internalv1.NodeClient { return n.client }
func (oneNode) CheckNotLost(context.Context, string) error    { return nil }
func (oneNode) Prepare(string)                                {}
func (oneNode) Connected(string) bool                         { return true }
func (oneNode) Nodes() []string                               { return []string{"n1"} }

// fakeNode serves Dial with a function, after it has reported that the connection is established.
type fakeNode struct {
	internalv1.UnimplementedNodeServer
	serve func(internalv1.Node_DialServer) error
}

func (n fakeNode) Dial(stream internalv1.Node_DialServer) error {
	if _, err := stream.Recv(); err != nil {
		return err
	}
	if err := stream.Send(&internalv1.DialResponse{}); err != nil {
		return err
	}
	return n.serve(stream)
}

func nodeThatServes(t *testing.T, serve func(internalv1.Node_DialServer) error) oneNode {
	conn := testkit.GRPC(t, func(s *grpc.Server) { internalv1.RegisterNodeServer(s, fakeNode{serve: serve}) })
	return oneNode{internalv1.NewNodeClient(conn)}
}

// dial returns a connection whose context has ended already, which must not affect it.
func dial(t *testing.T, serve func(internalv1.Node_DialServer) error) net.Conn {
	t.Helper()
	testkit.Leaks(t)
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	s := &podstreams.Streams{Nodes: nodeThatServes(t, serve)}
	conn, err := s.DialBackend(ctx, api.Backend{Node: "n1", Address: "10.244.0.1:80"})
	if err != nil {
		t.Fatal(err)
	}
	return conn
}

func TestCloseDeliversWhatWasWritten(t *testing.T) {
	closed := make(chan struct{})
	received := make(chan string, 1)
	conn := dial(t, func(stream internalv1.Node_DialServer) error {
		<-closed
		data, err := io.ReadAll(bytestream.NewReader(bytestream.Payloads(stream.Recv)))
		received <- fmt.Sprintf("%s, %v", data, err)
		return nil
	})
	_, err := io.WriteString(conn, "last words")
	err = errors.Join(err, conn.Close())
	close(closed)
	if err != nil {
		t.Fatal(err)
	}
	if got, want := <-received, "last words, <nil>"; got != want {
		t.Errorf("the node received %q, want %q", got, want)
	}
}

func TestCloseEndsPendingReadsAndWrites(t *testing.T) {
	began := make(chan struct{})
	conn := dial(t, func(stream internalv1.Node_DialServer) error {
		_, err := stream.Recv()
		close(began)
		<-stream.Context().Done()
		return err
	})
	ended := make(chan error, 2)
	go func() {
		_, err := conn.Read(make([]byte, 1))
		ended <- err
	}()
	go func() {
		_, err := conn.Write(make([]byte, 64<<20)) // more than flow control allows
		ended <- err
	}()
	<-began
	if err := conn.Close(); err != nil {
		t.Fatal(err)
	}
	for range 2 {
		if err := <-ended; err == nil {
			t.Error("a pending read or write succeeded")
		}
	}
}

func TestBrokenConnectionIsNoEndOfData(t *testing.T) {
	conn := dial(t, func(internalv1.Node_DialServer) error { return apierr.Unavailable("connection reset") })
	defer conn.Close()
	if _, err := io.ReadAll(conn); !errors.Is(err, apierr.ErrUnavailable) {
		t.Errorf("got %v, want Unavailable", err)
	}
}
