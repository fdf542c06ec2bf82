package nodelink

import (
	"context"
	"errors"
	"net"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/gen/internalv1"
)

// deafMember sends a CA, and reads nothing.
type deafMember struct {
	internalv1.UnimplementedNodesServer
}

func (deafMember) Session(s internalv1.Nodes_SessionServer) error {
	ack := &internalv1.HeartbeatAck{HeartbeatMillis: 1000, Ca: []byte("another CA")}
	if err := s.Send(&internalv1.SessionResponse{Message: &internalv1.SessionResponse_HeartbeatAck{HeartbeatAck: ack}}); err != nil {
		return err
	}
	<-s.Context().Done()
	return nil
}

// A member can block the session's writer, so the reader must check the member too.
func TestMessagesOfARemovedMemberAreNotHandled(t *testing.T) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	server := grpc.NewServer()
	internalv1.RegisterNodesServer(server, deafMember{})
	go func() { _ = server.Serve(listener) }() // it ends with Stop
	defer server.Stop()

	removed := errors.New("removed")
	l, _ := newLink()
	l.cfg.Describe = func() *corev1.Node { return &corev1.Node{} }
	l.cfg.Dial = func(address string) (*grpc.ClientConn, error) {
		return grpc.NewClient(address, grpc.WithTransportCredentials(insecure.NewCredentials()))
	}
	l.cfg.Refused = func(context.Context) error { return removed }
	l.cfg.Adopt = func([]byte) error {
		t.Error("the node has adopted the member's CA")
		return nil
	}
	if err := l.session(t.Context(), t.Context(), listener.Addr().String()); !errors.Is(err, removed) {
		t.Errorf("the session ends with %v, want %v", err, removed)
	}
}
