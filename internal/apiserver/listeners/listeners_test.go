package listeners

import (
	"context"
	"net"
	"testing"

	"google.golang.org/grpc"
)

// TestStopRightAfterStart stops the gRPC server before its goroutine has run, which is not an error.
func TestStopRightAfterStart(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	for range 100 {
		l, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		if err := ServeGRPC(ctx, grpc.NewServer(), l, func() {}); err != nil {
			t.Fatal(err)
		}
	}
}
