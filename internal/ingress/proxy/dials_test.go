package proxy

import (
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"net"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/wherry-project/wherry/internal/routing"
)

func TestCancelledRequestsLeaveFewHandshakes(t *testing.T) {
	for name, route := range map[string]*routing.Route{
		"a backend":   {Protocol: routing.HTTPS},
		"an auth-url": {ExternalAuth: &routing.ExternalAuth{URL: "https://login.test/"}},
	} {
		withFakeClock(t, func(t *testing.T, b *bed) {
			var open atomic.Int32
			b.dial = func(context.Context, string, bool) (net.Conn, error) {
				client, server := net.Pipe()
				open.Add(1)
				go func() {
					defer open.Add(-1)
					io.Copy(io.Discard, server)
				}()
				return client, nil
			}
			route.Target = b.echo("web")
			b.apply(route)
			for range 200 {
				conn, err := b.net.dial(t.Context(), b.plain)
				check(t, err)
				fmt.Fprint(conn, "GET / HTTP/1.1\r\nHost: a.test\r\n\r\n")
				synctest.Wait()
				conn.Close()
			}
			synctest.Wait()
			equal(t, "handshakes with "+name, open.Load(), 64)
		})
	}
}

// stallingConn blocks writes regardless of deadlines, like the lock that crypto/tls holds while its reply to a KeyUpdate is unread.
type stallingConn struct {
	net.Conn
	stalled    atomic.Bool
	closed     <-chan struct{}
	markClosed func()
}

func (c *stallingConn) Write(p []byte) (int, error) {
	if c.stalled.Load() {
		<-c.closed
		return 0, net.ErrClosed
	}
	return c.Conn.Write(p)
}

func (c *stallingConn) Close() error {
	c.markClosed()
	return c.Conn.Close()
}

func TestApplyWaitsForNoStalledServer(t *testing.T) {
	tests := []struct {
		name  string
		route *routing.Route
	}{
		{"HTTP1", &routing.Route{Protocol: routing.HTTPS}},
		{"HTTP2", &routing.Route{Protocol: routing.GRPCS}},
		{"auth-url", &routing.Route{ExternalAuth: &routing.ExternalAuth{URL: "https://login.test/"}}},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			withFakeClock(t, func(t *testing.T, b *bed) {
				config := &tls.Config{Certificates: []tls.Certificate{*b.certificate}, NextProtos: []string{"h2"}}
				address := b.serveOn(tls.NewListener(b.net.listen(t), config), echo("web")).Addr
				open, markClosed := context.WithCancel(t.Context())
				defer markClosed()
				conn := &stallingConn{closed: open.Done(), markClosed: markClosed}
				b.dial = func(ctx context.Context, to string, _ bool) (_ net.Conn, err error) {
					if to != address && to != "login.test:443" {
						return b.net.dial(ctx, to)
					}
					conn.Conn, err = b.net.dial(ctx, address)
					return conn, err
				}
				tt.route.Target = b.backend("web", address)
				if tt.route.ExternalAuth != nil {
					tt.route.Target = b.echo("web")
				}
				b.apply(tt.route)
				equal(t, "answer", b.get("http://a.test/").result(), "web")
				synctest.Wait()
				check(t, open.Err())

				conn.stalled.Store(true)
				var applied atomic.Bool
				go func() {
					b.Apply(routing.Config{})
					applied.Store(true)
				}()
				synctest.Wait()
				if !applied.Load() {
					t.Fatal("Apply waits for the server")
				}
				time.Sleep(idleHTTP1 / 2) // the idle timeout must not close the socket in place of Apply
				equal(t, "the socket is closed", open.Err() != nil, true)
			})
		})
	}
}
