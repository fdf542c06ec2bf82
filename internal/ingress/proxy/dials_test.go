package proxy

import (
	"context"
	"fmt"
	"io"
	"net"
	"sync/atomic"
	"testing"
	"testing/synctest"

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
