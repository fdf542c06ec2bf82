package csitest

import (
	"net"
	"testing"

	"google.golang.org/grpc"

	"github.com/wherry-project/wherry/internal/testkit"
)

// Listen serves a driver on a Unix socket until the test ends or stop is called, which removes the socket.
func Listen(t testing.TB, d *Driver, socket string) (stop func()) {
	t.Helper()
	l, err := (&net.ListenConfig{}).Listen(t.Context(), "unix", socket)
	if err != nil {
		t.Fatal(err)
	}
	s := grpc.NewServer()
	d.Serve(s)
	return testkit.Serve(t, s, l)
}
