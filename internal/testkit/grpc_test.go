package testkit

import (
	"net"
	"testing"

	"google.golang.org/grpc"
)

// TestStopRightAfterServe stops a server before its goroutine has run, which must not fail the test.
func TestStopRightAfterServe(t *testing.T) {
	for range 100 {
		l, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		stop := Serve(t, grpc.NewServer(), l)
		stop()
	}
}
