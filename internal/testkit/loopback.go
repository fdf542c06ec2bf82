package testkit

import (
	"fmt"
	"net"
	"net/netip"
	"os"
	"sync/atomic"
	"testing"

	"golang.org/x/sys/unix"
)

// loopbacks counts the addresses that Loopback has returned.
var loopbacks atomic.Uint32

// Loopback returns a loopback address that no other call and no concurrent test program uses. A
// port that was free on it therefore stays free. This allows a test to choose a server's port
// before the server listens, or to reuse the port after a restart.
func Loopback() netip.Addr {
	pid := os.Getpid()
	n := loopbacks.Add(1)
	return netip.AddrFrom4([4]byte{127, byte(16 + n%224), byte(pid >> 8), byte(pid)})
}

// FreePort returns a free port of an address.
func FreePort(t testing.TB, addr netip.Addr) uint16 {
	t.Helper()
	l, err := net.Listen("tcp", netip.AddrPortFrom(addr, 0).String())
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	return uint16(l.Addr().(*net.TCPAddr).Port)
}

// Refusing returns a HOST:PORT that refuses every connection for the duration of the test: the port
// is bound, but nothing listens on it.
func Refusing(t testing.TB) string {
	t.Helper()
	fd, err := unix.Socket(unix.AF_INET, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { unix.Close(fd) })
	if err := unix.Bind(fd, &unix.SockaddrInet4{Addr: [4]byte{127, 0, 0, 1}}); err != nil {
		t.Fatal(err)
	}
	at, err := unix.Getsockname(fd)
	if err != nil {
		t.Fatal(err)
	}
	return fmt.Sprintf("127.0.0.1:%d", at.(*unix.SockaddrInet4).Port)
}
