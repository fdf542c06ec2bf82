// Package listeners opens the two ports of the API, HTTPS and gRPC, and runs the gRPC server.
package listeners

import (
	"context"
	"errors"
	"fmt"
	"net"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
	"google.golang.org/grpc"

	"github.com/wherry-project/wherry/internal/base/connlimit"
)

// KeepaliveTimeout is how long a client may take to acknowledge a ping or data.
const KeepaliveTimeout = 10 * time.Second

// maxConns bounds the connections to each port.
const maxConns = 8192

// Open listens on both addresses, or on neither.
func Open(ctx context.Context, httpsAddress, grpcAddress string) (https, rpc net.Listener, err error) {
	var lc net.ListenConfig
	lc.SetMultipathTCP(false) // a multipath socket refuses TCP_USER_TIMEOUT
	if https, err = lc.Listen(ctx, "tcp", httpsAddress); err != nil {
		return nil, nil, fmt.Errorf("https-port: %w", taken(err))
	}
	lc.Control = setUserTimeout
	if rpc, err = lc.Listen(ctx, "tcp", grpcAddress); err != nil {
		return nil, nil, fmt.Errorf("grpc-port: %w", errors.Join(taken(err), https.Close()))
	}
	return connlimit.Listener(https, maxConns), connlimit.Listener(rpc, maxConns), nil
}

// setUserTimeout makes the connections of a listener fail when their data stays unacknowledged for KeepaliveTimeout. gRPC
// sets this option only on connections that are not wrapped.
func setUserTimeout(_, _ string, c syscall.RawConn) (err error) {
	controlErr := c.Control(func(fd uintptr) {
		err = unix.SetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_USER_TIMEOUT, int(KeepaliveTimeout.Milliseconds()))
	})
	return errors.Join(controlErr, err)
}

// taken adds a hint to the error if the port is in use.
func taken(err error) error {
	if errors.Is(err, syscall.EADDRINUSE) {
		return fmt.Errorf("%w; another program has this port: is controld running already?", err)
	}
	return err
}

// ServeGRPC serves until ctx ends. Unary calls then get a short time to finish,
// after which sessions and streams are closed, since they never end by themselves.
func ServeGRPC(ctx context.Context, s *grpc.Server, l net.Listener, ready func()) error {
	served := make(chan error, 1)
	go func() { served <- s.Serve(l) }()
	ready()
	select {
	case err := <-served:
		return fmt.Errorf("serve gRPC: %w", err)
	case <-ctx.Done():
	}
	cut := time.AfterFunc(200*time.Millisecond, s.Stop)
	defer cut.Stop()
	s.GracefulStop()
	// ErrServerStopped means that ctx ended before Serve had started.
	if err := <-served; !errors.Is(err, grpc.ErrServerStopped) {
		return err
	}
	return nil
}
