package dispatch

import (
	"context"
	"net"
	"testing"
	"testing/synctest"

	"google.golang.org/grpc"
	"google.golang.org/grpc/peer"

	"github.com/wherry-project/wherry/gen/internalv1"
	"github.com/wherry-project/wherry/internal/testkit/faketime"
)

// streamFrom is the stream of a session from an address to the member at 192.0.2.1.
type streamFrom struct {
	grpc.BidiStreamingServer[internalv1.SessionRequest, internalv1.SessionResponse]
	address string
}

func (s streamFrom) Context() context.Context {
	return peer.NewContext(context.Background(), &peer.Peer{
		Addr:      &net.TCPAddr{IP: net.ParseIP(s.address), Port: 40000},
		LocalAddr: &net.TCPAddr{IP: net.ParseIP("192.0.2.1"), Port: 7443},
	})
}

func TestAwaitLocal(t *testing.T) {
	tests := []struct {
		name, node, from string
		want             bool
	}{
		{"the member's address", "c1", "192.0.2.1", true},
		{"loopback", "c1", "127.0.0.1", true},
		{"another machine with the member's name", "c1", "192.0.2.2", false},
		{"a pod", "c1", "10.244.0.5", false},
		{"another node", "n2", "192.0.2.1", false},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			faketime.Test(t, func(t *testing.T) {
				s := New(Config{})
				ctx, cancel := context.WithCancel(t.Context())
				result := make(chan bool, 1)
				go func() { result <- s.AwaitLocal(ctx, "c1") }()
				synctest.Wait()
				s.enter(&session{node: tt.node, stream: streamFrom{address: tt.from}})
				synctest.Wait()
				cancel()
				if got := <-result; got != tt.want {
					t.Errorf("with a session of %s from %s: %v, want %v", tt.node, tt.from, got, tt.want)
				}
			})
		})
	}
}
