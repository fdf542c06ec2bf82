package server

import (
	"bytes"
	"net"
	"net/netip"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/net/http2"

	"github.com/wherry-project/wherry/internal/testkit/faketime"
)

// fromAddress is a connection with a client's address.
type fromAddress struct {
	net.Conn
	client netip.Addr
}

func (c fromAddress) RemoteAddr() net.Addr { return &net.TCPAddr{IP: c.client.AsSlice()} }

// sendHeaders returns a connection of s that reads a block of headers in two frames, and a flag that is set when it has read them.
func sendHeaders(t *testing.T, s *Server, client netip.Addr, size int) (*conn, *atomic.Bool) {
	request := bytes.NewBufferString(clientPreface)
	framer := http2.NewFramer(request, nil)
	framer.WriteHeaders(http2.HeadersFrameParam{StreamID: 1, BlockFragment: make([]byte, size/2)})
	framer.WriteContinuation(1, true, make([]byte, size/2))
	socket, peer := net.Pipe()
	t.Cleanup(func() { peer.Close() })
	c := &conn{Conn: socket, socket: fromAddress{socket, client}, server: s}
	s.track(c)
	hasRead := new(atomic.Bool)
	go peer.Write(request.Bytes())
	go func() {
		c.Read(make([]byte, request.Len()))
		hasRead.Store(true)
	}()
	synctest.Wait()
	return c, hasRead
}

func TestConnectionsTakeTurnsToDecodeHeaders(t *testing.T) {
	for _, tt := range []struct {
		name string
		end  func(*conn)
	}{
		{"the next read", func(c *conn) { go c.Read(make([]byte, 1)) }},
		{"closing", func(c *conn) { c.Close() }},
		{"expiry", func(*conn) { time.Sleep(maxTurn) }},
	} {
		faketime.Test(t, func(t *testing.T) {
			var s Server
			client := netip.MustParseAddr("192.0.2.1")
			first, _ := sendHeaders(t, &s, client, largeBlock)
			_, second := sendHeaders(t, &s, client, largeBlock)
			before := second.Load()
			tt.end(first)
			synctest.Wait()
			if before || !second.Load() {
				t.Errorf("the second connection decodes: %t before %s, and %t after it", before, tt.name, second.Load())
			}
		})
	}
}

// No limit on connections counts a closed connection, so it must not stay in the queue.
func TestClosedConnectionStopsWaitingForItsTurn(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		var s Server
		client := netip.MustParseAddr("192.0.2.1")
		sendHeaders(t, &s, client, largeBlock)
		waiting, hasReturned := sendHeaders(t, &s, client, largeBlock)
		waiting.markClosed()
		synctest.Wait()
		if !hasReturned.Load() {
			t.Error("the closed connection still waits")
		}
	})
}

func TestWastedTurnsDelayOtherClientsByOneTurnEach(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		var s Server
		client := netip.MustParseAddr("192.0.2.1")
		for range 2 * maxTurns {
			for range 10 {
				sendHeaders(t, &s, client, largeBlock)
			}
			client = client.Next()
		}
		if _, hasRead := sendHeaders(t, &s, client, largeBlock-2); !hasRead.Load() {
			t.Error("a small request waits")
		}
		_, hasRead := sendHeaders(t, &s, client, largeBlock)
		if hasRead.Load() {
			t.Errorf("more than %d connections decode", maxTurns)
		}
		time.Sleep(2 * maxTurn)
		synctest.Wait()
		if !hasRead.Load() {
			t.Error("a large request still waits after each other client has had a turn")
		}
		time.Sleep(time.Minute) // for the remaining turns
	})
}
