package testkit

import (
	"errors"
	"net"
	"sync"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/wherry-project/wherry/internal/base/apierr"
)

// GRPC starts a gRPC server on the loopback interface and connects to it. register adds the
// services; the server has gRPC's default limits, the project's error interceptors and the given
// options. Both ends close with the test.
func GRPC(t testing.TB, register func(*grpc.Server), options ...grpc.ServerOption) *grpc.ClientConn {
	t.Helper()
	srv := grpc.NewServer(append([]grpc.ServerOption{grpc.ChainUnaryInterceptor(apierr.ServerUnary),
		grpc.ChainStreamInterceptor(apierr.ServerStream)}, options...)...)
	register(srv)
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	Serve(t, srv, l)
	conn, err := grpc.NewClient(l.Addr().String(), grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithUnaryInterceptor(apierr.ClientUnary), grpc.WithStreamInterceptor(apierr.ClientStream))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	return conn
}

// Serve runs srv on l until the test ends or stop is called.
func Serve(t testing.TB, srv *grpc.Server, l net.Listener) (stop func()) {
	var served sync.WaitGroup
	served.Go(func() {
		// A short test can stop the server before this goroutine has started.
		if err := srv.Serve(l); err != nil && !errors.Is(err, grpc.ErrServerStopped) {
			t.Error(err)
		}
	})
	stop = func() {
		srv.Stop()
		served.Wait()
	}
	t.Cleanup(stop)
	return stop
}
