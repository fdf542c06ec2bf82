// Package outbound opens the daemons' own connections: to the control plane, to DNS servers and
// to image registries. Their packets have a mark that exempts them from the service rules, so
// that the external address of a user's Service cannot divert them.
package outbound

import (
	"context"
	"errors"
	"fmt"
	"net"
	"syscall"

	"golang.org/x/sys/unix"
)

// Mark is the bit in the mark of packets that belong to the daemons' own connections.
const Mark = 0x1000

// Dialer returns a dialer for marked connections.
func Dialer() *net.Dialer { return &net.Dialer{Control: mark} }

// DialTCP connects to HOST:PORT over TCP. It has the signature of gRPC's context dialer.
func DialTCP(ctx context.Context, address string) (net.Conn, error) {
	return Dialer().DialContext(ctx, "tcp", address)
}

// Resolver returns a resolver that uses marked connections.
func Resolver() *net.Resolver { return &net.Resolver{PreferGo: true, Dial: Dialer().DialContext} }

// mark sets the mark, which requires CAP_NET_ADMIN. Without it the daemon connects without a
// mark, like any other program of the machine.
func mark(_, _ string, c syscall.RawConn) error {
	var err error
	cerr := c.Control(func(fd uintptr) { err = unix.SetsockoptInt(int(fd), unix.SOL_SOCKET, unix.SO_MARK, Mark) })
	if err = errors.Join(cerr, err); err != nil && !errors.Is(err, unix.EPERM) {
		return fmt.Errorf("mark connection: %w", err)
	}
	return nil
}
