package server

import (
	"net"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/wherry-project/wherry/internal/testkit/faketime"
)

// response is a connection to a backend that has sent a byte.
type response struct {
	*BackendConn
	done        func()
	hasReturned atomic.Bool
	err         error
}

// receive reads a byte of a header for a namespace.
func receive(t *testing.T, s *Server, namespace string) *response {
	socket, peer := net.Pipe()
	t.Cleanup(func() { peer.Close() })
	r := &response{BackendConn: s.PauseWithClients(socket)}
	r.done = r.AwaitHeader(namespace)
	go peer.Write([]byte("H"))
	go func() {
		_, r.err = r.Read(make([]byte, 1))
		r.hasReturned.Store(true)
	}()
	synctest.Wait()
	return r
}

func takeAllTurns(t *testing.T, s *Server, namespace string) (last *response) {
	for range maxTurns {
		last = receive(t, s, namespace)
	}
	return last
}

func TestResponsesTakeTurnsToParseHeaders(t *testing.T) {
	for _, tt := range []struct {
		name string
		end  func(*response)
	}{
		{"the next read", func(r *response) { go r.Read(make([]byte, 1)) }},
		{"the end of the header", func(r *response) { r.done() }},
		{"closing", func(r *response) { r.Close() }},
		{"expiry", func(*response) { time.Sleep(maxTurn) }},
	} {
		faketime.Test(t, func(t *testing.T) {
			var s Server
			holder := takeAllTurns(t, &s, "shop")
			further := receive(t, &s, "shop")
			before := further.hasReturned.Load()
			tt.end(holder)
			synctest.Wait()
			if after := further.hasReturned.Load(); before || !after {
				t.Errorf("a further connection parses: %t before %s, and %t after it", before, tt.name, after)
			}
		})
	}
}

func TestTurnsDelayNoBodyAndNoOtherNamespace(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		var s Server
		takeAllTurns(t, &s, "greedy")
		if !receive(t, &s, "shop").hasReturned.Load() {
			t.Error("a header for another namespace waits")
		}
		socket, peer := net.Pipe()
		defer peer.Close()
		c := s.PauseWithClients(socket)
		c.AwaitHeader("greedy")()
		go peer.Write([]byte("b"))
		start := time.Now()
		if _, err := c.Read(make([]byte, 1)); err != nil || time.Since(start) > 0 {
			t.Errorf("a body arrives after %v, %v; want it at once", time.Since(start), err)
		}
	})
}

func TestClosedConnectionParsesNoHeader(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		var s Server
		takeAllTurns(t, &s, "shop")
		waiting := receive(t, &s, "shop")
		waiting.Close()
		synctest.Wait()
		if !waiting.hasReturned.Load() || waiting.err == nil {
			t.Error("the closed connection still waits, or has returned its bytes")
		}
	})
}
