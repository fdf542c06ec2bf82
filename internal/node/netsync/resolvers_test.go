package netsync

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"runtime/pprof"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/wherry-project/wherry/internal/network"
	"github.com/wherry-project/wherry/internal/testkit"
)

// listenSilently opens a port that accepts no connections. Once its queue is full, clients wait.
func listenSilently(t *testing.T, ns testkit.NetNS, at netip.AddrPort) {
	t.Helper()
	err := ns.Do(func() error {
		fd, err := unix.Socket(unix.AF_INET, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0)
		if err != nil {
			return err
		}
		t.Cleanup(func() { unix.Close(fd) })
		if err := unix.Bind(fd, &unix.SockaddrInet4{Addr: at.Addr().As4(), Port: int(at.Port())}); err != nil {
			return err
		}
		return unix.Listen(fd, 0)
	})
	if err != nil {
		t.Fatal(err)
	}
}

// tcpSockets returns the number of TCP sockets that are in use in a namespace.
func tcpSockets(t *testing.T, ns testkit.NetNS) (n int) {
	t.Helper()
	err := ns.Do(func() error {
		text, err := os.ReadFile("/proc/thread-self/net/sockstat")
		if err != nil {
			return err
		}
		_, count, _ := strings.Cut(string(text), "TCP: inuse")
		_, err = fmt.Sscan(count, &n)
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return n
}

// Every pod can name an upstream that accepts no connections, and Go ends a program that has 10,000 threads.
func TestSilentUpstreamHoldsNoThreads(t *testing.T) {
	ns := testkit.ScratchNetNS(t)
	upstream := netip.MustParseAddrPort("127.0.0.1:53")
	listenSilently(t, ns, upstream)
	p := &resolver{Pod: network.Pod{NetNS: ns.Path}}
	var dialing sync.WaitGroup
	defer dialing.Wait()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	threads := pprof.Lookup("threadcreate")
	before := threads.Count()

	const queries = 200
	for i := range queries {
		dialing.Go(func() {
			if conn, err := p.dial(ctx, "tcp", upstream); err == nil {
				<-ctx.Done()
				conn.Close()
			}
		})
		for tcpSockets(t, ns) <= i {
			if ctx.Err() != nil {
				t.Fatalf("query %d has no socket in the pod's namespace", i)
			}
			time.Sleep(time.Millisecond)
		}
	}

	if got := threads.Count() - before; got > queries/2 {
		t.Errorf("%d waiting queries hold %d threads, want at most %d", queries, got, queries/2)
	}
}

func TestResolverConnectsWithinItsNamespace(t *testing.T) {
	ns := testkit.ScratchNetNS(t)
	var listener net.Listener
	err := ns.Do(func() (err error) {
		listener, err = net.Listen("tcp", "127.0.0.1:0")
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	defer listener.Close()
	address := netip.MustParseAddrPort(listener.Addr().String())
	p := &resolver{Pod: network.Pod{NetNS: ns.Path}}

	conn, err := p.dial(t.Context(), "tcp", address)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	peer, err := listener.Accept()
	if err != nil {
		t.Fatal(err)
	}
	peer.Close()
	if _, err := conn.Read(make([]byte, 1)); !errors.Is(err, io.EOF) {
		t.Errorf("a read after the peer's close returned %v, want EOF", err)
	}

	if _, err := p.dial(t.Context(), "udp", netip.MustParseAddrPort("192.0.2.1:53")); !errors.Is(err, syscall.ENETUNREACH) {
		t.Errorf("a dial out of a namespace without routes returned %v, want ENETUNREACH", err)
	}
	p.NetNS = filepath.Join(t.TempDir(), "missing")
	if _, err := p.dial(t.Context(), "udp", address); !errors.Is(err, syscall.ENOENT) {
		t.Errorf("a dial in a missing namespace returned %v, want ENOENT", err)
	}
}
