package server

import (
	"bufio"
	"crypto/tls"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"runtime"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/wherry-project/wherry/internal/base/liveheap"
	"github.com/wherry-project/wherry/internal/testkit"
	"github.com/wherry-project/wherry/internal/testkit/faketime"
)

// memoryBed is a server whose heap has one byte for each connection, and a number of further bytes.
type memoryBed struct {
	*testing.T
	server  *Server
	address string
	further atomic.Int64
}

func newMemoryBed(t *testing.T, maxHeap int64, handler http.Handler) *memoryBed {
	b := &memoryBed{T: t, server: &Server{MaxHeap: maxHeap}}
	b.server.guard.size = func() int64 { return b.unevicted() + b.further.Load() }
	b.serve(handler)
	return b
}

func (b *memoryBed) serve(handler http.Handler) {
	t := b.T
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	b.address = l.Addr().String()
	served := make(chan error)
	go func() {
		served <- b.server.Serve(t.Context(), slog.New(slog.DiscardHandler), Port{Listener: l, Handler: handler})
	}()
	t.Cleanup(func() {
		if err := <-served; err != nil {
			t.Error(err)
		}
	})
}

// unevicted counts a connection as gone as soon as it is evicted, so that no result depends on how fast it closes.
func (b *memoryBed) unevicted() (n int64) {
	b.server.mu.Lock()
	defer b.server.mu.Unlock()
	for c := range b.server.conns {
		if !c.isClosed() {
			n++
		}
	}
	return n
}

// connect returns a function that sends a request over one connection.
func (b *memoryBed) connect(from string) (ask func() error) {
	c, err := (&net.Dialer{LocalAddr: &net.TCPAddr{IP: net.ParseIP(from)}}).DialContext(b.Context(), "tcp", b.address)
	if err != nil {
		b.Fatal(err)
	}
	b.Cleanup(func() { c.Close() })
	answers := bufio.NewReader(c)
	return func() error {
		if _, err := fmt.Fprint(c, "HEAD / HTTP/1.1\r\nHost: x\r\n\r\n"); err != nil {
			return err
		}
		response, err := http.ReadResponse(answers, &http.Request{Method: http.MethodHead})
		if err != nil {
			return err
		}
		return response.Body.Close()
	}
}

func TestFullHeapClosesConnectionsOfTheBusiestClient(t *testing.T) {
	const flood = 90
	b := newMemoryBed(t, flood+1, http.NotFoundHandler())
	honest := b.connect("127.0.0.2")
	if err := honest(); err != nil {
		t.Fatal(err)
	}
	for range flood {
		if err := b.connect("127.0.0.3")(); err != nil {
			t.Fatal(err)
		}
	}
	b.further.Store(1)
	testkit.Eventually(t, time.Minute, func() error { // no client sends anything meanwhile
		runtime.GC()
		if n := b.server.Connections(); n > flood {
			return fmt.Errorf("%d connections are open", n)
		}
		return nil
	})
	if err := honest(); err != nil {
		t.Error("the honest client has lost its connection:", err)
	}
}

func TestLargeHeapWithoutConnectionsStopsNoService(t *testing.T) {
	b := newMemoryBed(t, 100, http.NotFoundHandler())
	b.further.Store(1000)
	if err := b.connect("127.0.0.2")(); err != nil {
		t.Fatal(err)
	}
	if floor := b.server.guard.floor.Load(); floor != 1000 {
		t.Errorf("the limit has risen by %d, want 1000", floor)
	}
}

func TestOtherMemoryIsFreedBeforeConnectionsClose(t *testing.T) {
	b := &memoryBed{T: t, server: &Server{MaxHeap: 100}}
	b.server.guard.size = b.further.Load
	b.server.FreeMemory = func() { b.further.Store(0) }
	b.serve(http.NotFoundHandler())
	ask := b.connect("127.0.0.2")
	if err := ask(); err != nil {
		t.Fatal(err)
	}
	b.further.Store(1000)
	b.server.startReclaim()
	if err := ask(); err != nil {
		t.Error("the client has lost its connection:", err)
	}
}

func TestRealHeapIsLimited(t *testing.T) {
	const requests, each = 16, 4 << 20
	liveheap.Collect()
	var began, ended atomic.Int64
	allocate := make(chan struct{})
	b := &memoryBed{T: t, server: &Server{MaxHeap: liveheap.Size() + requests*each/4}}
	b.serve(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		began.Add(1)
		defer ended.Add(1)
		<-allocate
		held := make([]byte, each)
		<-r.Context().Done()
		runtime.KeepAlive(held)
	}))
	var clients sync.WaitGroup
	t.Cleanup(clients.Wait)
	for range requests {
		ask := b.connect("127.0.0.2")
		clients.Go(func() { _ = ask() }) // fails when the connection is closed
	}
	awaitCount := func(what string, count *atomic.Int64, want int64) {
		testkit.Eventually(t, time.Minute, func() error {
			runtime.GC()
			if n := count.Load(); n < want {
				return fmt.Errorf("%d requests have %s, want %d", n, what, want)
			}
			return nil
		})
	}
	awaitCount("begun", &began, requests)
	close(allocate)
	awaitCount("ended", &ended, requests/4)
}

func TestEvictionEndsARequestWithAnUnreadBody(t *testing.T) {
	began, ended := make(chan struct{}), make(chan struct{})
	b := newMemoryBed(t, 100, http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		close(began)
		<-r.Context().Done()
		close(ended)
	}))
	c, err := new(net.Dialer).DialContext(t.Context(), "tcp", b.address)
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	if _, err := fmt.Fprint(c, "POST / HTTP/1.1\r\nHost: x\r\nContent-Length: 9\r\n\r\n"); err != nil {
		t.Fatal(err)
	}
	<-began
	for _, victim := range b.server.heaviestConns() {
		victim.evict()
	}
	select {
	case <-ended:
	case <-time.After(time.Minute):
		t.Error("the request outlives its connection")
	}
}

func TestBackendPausesUntilMemoryIsFreeOrItsConnectionCloses(t *testing.T) {
	for _, closes := range []bool{false, true} {
		faketime.Test(t, func(t *testing.T) {
			s := &Server{MaxHeap: 1}
			reclaimed := make(chan struct{})
			s.guard.reclaimed.Store(&reclaimed)
			socket, backend := net.Pipe()
			c := s.PauseWithClients(socket)
			var endedAsWanted atomic.Bool
			go func() {
				_, err := c.Read(make([]byte, 1))
				endedAsWanted.Store((err != nil) == closes)
			}()
			if _, err := backend.Write([]byte{1}); err != nil {
				t.Fatal(err)
			}
			synctest.Wait()
			if endedAsWanted.Load() {
				t.Error("the read did not pause")
			}
			if closes {
				c.Close()
			} else {
				close(reclaimed)
			}
			synctest.Wait()
			if !endedAsWanted.Load() {
				t.Errorf("the read still pauses, or has the wrong result; the connection is closed: %t", closes)
			}
		})
	}
}

func TestHandshakePausesUntilMemoryIsFreeOrItsConnectionIsEvicted(t *testing.T) {
	for _, evicts := range []bool{false, true} {
		faketime.Test(t, func(t *testing.T) {
			s := &Server{MaxHeap: 1}
			socket, client := net.Pipe()
			defer client.Close()
			var hasParsed atomic.Bool
			config := &tls.Config{GetCertificate: func(*tls.ClientHelloInfo) (*tls.Certificate, error) {
				hasParsed.Store(true)
				return nil, net.ErrClosed
			}}
			s.guard.size = func() int64 { return 0 }
			c, err := (&listener{Listener: &single{conn: socket}, server: s, tls: config}).Accept()
			if err != nil {
				t.Fatal(err)
			}
			reclaimed := make(chan struct{})
			s.guard.reclaimed.Store(&reclaimed)
			go c.Read(make([]byte, 1))
			go tls.Client(client, &tls.Config{ServerName: "x"}).Handshake()
			synctest.Wait()
			if hasParsed.Load() {
				t.Error("the handshake did not pause")
			}
			if evicts {
				c.(*conn).evict()
			} else {
				close(reclaimed)
			}
			synctest.Wait()
			if hasParsed.Load() == evicts {
				t.Errorf("evicted=%t: the ClientHello was parsed=%t", evicts, hasParsed.Load())
			}
		})
	}
}
