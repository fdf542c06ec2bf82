package server

import (
	"net"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/wherry-project/wherry/internal/testkit/faketime"
)

func TestConnectionsTakeTurnsToDecodeHeaders(t *testing.T) {
	const request = clientPreface + "\x00\x00\x01\x01\x05\x00\x00\x00\x01\x82"
	const goAway = "\x00\x00\x00\x07\x00\x00\x00\x00\x00"
	for _, tt := range []struct {
		name string
		end  func(*conn)
	}{
		{"the next read", func(c *conn) { go c.Read(make([]byte, 1)) }},
		{"GOAWAY", func(c *conn) { c.scanSent([]byte(goAway)) }},
		{"closing", func(c *conn) { c.Close() }},
		{"expiry", func(*conn) { time.Sleep(maxTurn) }},
	} {
		faketime.Test(t, func(t *testing.T) {
			var s Server
			var decoding atomic.Int64
			var conns []*conn
			for range maxTurns + 1 {
				socket, client := net.Pipe()
				defer client.Close()
				c := &conn{Conn: socket, socket: socket, server: &s}
				s.track(c)
				conns = append(conns, c)
				go client.Write([]byte(request))
				go func() {
					c.Read(make([]byte, len(request)))
					decoding.Add(1)
				}()
				synctest.Wait()
			}
			before := decoding.Load()
			tt.end(conns[0])
			synctest.Wait()
			if after := decoding.Load(); before != maxTurns || after != maxTurns+1 {
				t.Errorf("%d connections decode, and %d after %s; want %d and one more", before, after, tt.name, maxTurns)
			}
		})
	}
}
