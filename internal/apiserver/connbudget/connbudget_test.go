package connbudget

import (
	"context"
	"net"
	"net/http"
	"net/netip"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/wherry-project/wherry/internal/base/connlimit"
	"github.com/wherry-project/wherry/internal/testkit/faketime"
)

// socket is a connection that always has data. As a listener it accepts itself.
type socket struct {
	net.Conn
	local, remote *net.TCPAddr
	closed        atomic.Bool

	served net.Conn
	ctx    context.Context
}

func (s *socket) Accept() (net.Conn, error)   { return s, nil }
func (s *socket) Addr() net.Addr              { return s.local }
func (s *socket) LocalAddr() net.Addr         { return s.local }
func (s *socket) RemoteAddr() net.Addr        { return s.remote }
func (s *socket) Read(p []byte) (int, error)  { return len(p), nil }
func (s *socket) Write(p []byte) (int, error) { return len(p), nil }

func (s *socket) Close() error {
	s.closed.Store(true)
	return nil
}

func (s *socket) send(bytes int) { s.served.Read(make([]byte, bytes)) }

func connect(t *testing.T, b *Budget, from string) *socket {
	t.Helper()
	s := &socket{local: new(net.TCPAddr), remote: net.TCPAddrFromAddrPort(netip.AddrPortFrom(netip.MustParseAddr(from), 1))}
	s.ctx = context.WithValue(t.Context(), http.LocalAddrContextKey, s.local)
	var err error
	if s.served, err = b.Listener(s).Accept(); err != nil {
		t.Fatal(err)
	}
	return s
}

func TestOnlyUntrustedConnectionsAreCharged(t *testing.T) {
	for name, load := range map[string]func(*Budget, *socket){
		"received bytes": func(_ *Budget, s *socket) { s.send(64 << 10) },
		"sent bytes":     func(_ *Budget, s *socket) { s.served.Write(make([]byte, 64<<10)) },
		"headers":        func(b *Budget, s *socket) { b.Request(s.ctx, http.Header{"A": {strings.Repeat("a", 1<<20)}}) },
		"requests": func(b *Budget, s *socket) {
			for range 32 {
				b.Request(s.ctx, nil)
			}
		},
	} {
		for _, trusted := range []bool{false, true} {
			b := New(1 << 20)
			s := connect(t, b, "192.0.2.1")
			b.Trust(s.ctx, func() bool { return trusted })
			load(b, s)
			if served := b.Request(s.ctx, nil); served != trusted || s.closed.Load() == trusted {
				t.Errorf("%s, trusted=%t: served=%t, closed=%t", name, trusted, served, s.closed.Load())
			}
			s.served.Close()
			if b.used != 0 || len(b.clients) != 0 || b.connOf(s.ctx) != nil {
				t.Errorf("%s, trusted=%t: the closed connection is still registered, with %d bytes", name, trusted, b.used)
			}
		}
	}
}

func TestFloodDisplacesNoHandshake(t *testing.T) {
	for _, tt := range []struct {
		name, from   string
		count, bytes int
	}{
		{"another address", "192.0.2.2", 2000, 0},
		{"many addresses", "2001:db8:N::2", 20, 0},
		{"small connections from the same network", "2001:db8::2", 50, 0},
		{"large connections from the same network", "2001:db8::2", 50, 128 << 10},
	} {
		b := New(16 << 20)
		address := func(n int) string { return strings.ReplaceAll(tt.from, "N", strconv.Itoa(n+1)) }
		first := connect(t, b, address(0))
		first.send(tt.bytes)
		flood := func(count int) {
			for i := range count {
				connect(t, b, address(i)).send(tt.bytes)
			}
		}
		flood(600)
		user := connect(t, b, "2001:db8::1")
		user.send(5 << 10)
		flood(tt.count)
		if user.closed.Load() || !first.closed.Load() {
			t.Errorf("%s: the user's connection closed=%t, the flood's closed=%t", tt.name, user.closed.Load(), first.closed.Load())
		}
	}
}

func TestMonitorIsDisconnectedBetweenChecks(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		b := New(128 << 20)
		monitor, user := connect(t, b, "192.0.2.1"), connect(t, b, "192.0.2.2")
		token := http.Header{"Authorization": {strings.Repeat("a", 128<<10)}}
		for i := 0; b.connOf(monitor.ctx).retirement == nil; i++ {
			time.Sleep(time.Second)
			if !b.Request(monitor.ctx, token) || !b.Request(user.ctx, token) {
				t.Fatalf("request %d was refused", i)
			}
		}
		b.Trust(user.ctx, func() bool { return true })
		time.Sleep(time.Second)
		if !monitor.closed.Load() || user.closed.Load() {
			t.Errorf("the monitor's connection closed=%t, the user's closed=%t", monitor.closed.Load(), user.closed.Load())
		}
	})
}

func TestGrowingHeap(t *testing.T) {
	for _, causedByFlood := range []bool{true, false} {
		faketime.Test(t, func(t *testing.T) {
			b := New(128 << 20)
			user, flood := connect(t, b, "192.0.2.1"), connect(t, b, "192.0.2.2")
			flood.send(128 << 10)
			b.heap = func() int64 {
				if causedByFlood && flood.closed.Load() {
					return 0
				}
				return 1 << 30
			}
			user.send(5 << 10)
			if user.closed.Load() || !flood.closed.Load() {
				t.Errorf("caused by the flood=%t: user closed=%t, flood closed=%t", causedByFlood, user.closed.Load(), flood.closed.Load())
			}
			user.send(4 << 20)
			if !b.Request(user.ctx, nil) {
				t.Errorf("caused by the flood=%t: a large request was refused after the heap had stopped growing", causedByFlood)
			}
		})
	}
}

// Otherwise each wave of a flood raises the baseline for the next wave.
func TestMemoryOfClosedConnectionsRaisesNoBaseline(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		b := New(128 << 20)
		user := connect(t, b, "192.0.2.1")
		user.send(denseBytes)
		start := time.Now()
		b.heap = func() int64 { return int64(max(0, 1<<30-time.Since(start).Seconds()*(2<<30))) }
		b.reclaimed = make(chan struct{})
		b.reclaim(0)
		if b.baseline != 0 || user.closed.Load() {
			t.Errorf("the baseline is %d MiB, and the user's connection closed=%t; want 0 and false", b.baseline>>20, user.closed.Load())
		}
	})
}

func TestQueuedRequestOfAClosedConnectionIsRefused(t *testing.T) {
	b := New(1 << 20)
	s := connect(t, b, "192.0.2.1")
	queued, cancel := context.WithCancel(s.ctx)
	cancel()
	s.served.Close()
	if b.Request(queued, nil) {
		t.Error("the request is served, and no connection is charged")
	}
}

// With compression, a hundred bytes can stand for a header of 240 KiB, which a paused request holds.
func TestRequestIsChargedBeforeItPauses(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		b := New(4 * spared)
		s := connect(t, b, "192.0.2.1")
		s.send(denseBytes)
		b.reclaimed = make(chan struct{})
		defer close(b.reclaimed)
		go b.Request(s.ctx, http.Header{"Cookie": {strings.Repeat("a", 4*spared)}})
		time.Sleep(time.Second)
		if !s.closed.Load() {
			t.Error("the connection stays open")
		}
	})
}

// queue is a listener that accepts a new socket from one address at each call.
type queue struct {
	net.Listener
	accepted []*socket
}

func (q *queue) Accept() (net.Conn, error) {
	s := &socket{local: new(net.TCPAddr), remote: &net.TCPAddr{IP: net.IPv4(192, 0, 2, 1)}}
	q.accepted = append(q.accepted, s)
	return s, nil
}

func TestMachineOutlastsThePodsBehindItsAddress(t *testing.T) {
	b := New(1 << 30)
	sockets := &queue{}
	l := b.Listener(connlimit.Listener(sockets, 2))
	for i := range 5 {
		c, err := l.Accept()
		if err != nil {
			t.Fatal(err)
		}
		if i == 0 {
			b.TrustMachine(context.WithValue(t.Context(), http.LocalAddrContextKey, c.LocalAddr()))
		}
	}
	if node, pod := sockets.accepted[0], sockets.accepted[1]; node.closed.Load() || !pod.closed.Load() {
		t.Errorf("closed: the node's connection %v, the pod's %v; want only the pod's", node.closed.Load(), pod.closed.Load())
	}
}
