package proxy

import (
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/protobuf/types/known/emptypb"

	"github.com/wherry-project/wherry/internal/routing"
)

// endpointH2C returns the address of an endpoint that speaks HTTP/2 without TLS.
func (b *bed) endpointH2C(handler http.HandlerFunc) string {
	l := b.net.listen(b.t)
	srv := &http.Server{Handler: handler, Protocols: new(http.Protocols)}
	srv.Protocols.SetUnencryptedHTTP2(true)
	go func() { _ = srv.Serve(l) }()
	b.t.Cleanup(func() { srv.Close() })
	return l.Addr().String()
}

// The endpoint delays the end of an empty response. That has the same effect as a busy machine that suspends the proxy
// between the header and the end.
func TestTrailersOnlyResponseStaysOneFrame(t *testing.T) {
	withFakeClock(t, func(t *testing.T, b *bed) {
		target := b.backend("grpc", b.endpointH2C(func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Content-Type", "application/grpc")
			w.Header().Set("Content-Length", "0")
			w.Header().Set("Grpc-Status", "5")
			w.Header().Set("Grpc-Message", "only trailers")
			_ = http.NewResponseController(w).Flush()
			time.Sleep(time.Second)
		}))
		route := rule("/", target)
		route.Conditions = &routing.Conditions{GRPC: true}
		route.Backends[0].Protocol = routing.GRPC
		route.Limits = &routing.Limits{Retries: 1, Attempt: time.Minute}
		p := b.serveRules(route)
		p.Hosts[routing.AnyHost] = &routing.Host{Routes: []*routing.Route{{Protocol: routing.GRPC, Target: target}}}
		p.apply()
		for _, c := range []struct {
			name, address string
			creds         credentials.TransportCredentials
		}{
			{"Ingress", b.plain, insecure.NewCredentials()},
			{"Ingress with TLS", b.secure, credentials.NewTLS(&tls.Config{InsecureSkipVerify: true})},
			{"GRPCRoute", b.address(1), insecure.NewCredentials()},
		} {
			conn, err := grpc.NewClient("passthrough:///"+c.address, grpc.WithTransportCredentials(c.creds),
				grpc.WithContextDialer(b.net.dial))
			check(t, err)
			err = conn.Invoke(t.Context(), "/service/Missing", &emptypb.Empty{}, &emptypb.Empty{})
			equal(t, c.name, fmt.Sprint(err), "rpc error: code = NotFound desc = only trailers")
			check(t, conn.Close())
		}
	})
}

func TestEarlyResponseDoesNotWaitForTheClient(t *testing.T) {
	withFakeClock(t, func(t *testing.T, b *bed) {
		early := func(w http.ResponseWriter, _ *http.Request) {
			time.Sleep(time.Second) // until the proxy waits for the rest of the request
			w.Header().Set("Connection", "close")
			_, _ = io.WriteString(w, "early")
		}
		b.apply(
			&routing.Route{Path: "/http1", Target: b.backend("http1", b.endpoint(early))},
			&routing.Route{Path: "/http2", Protocol: routing.GRPC, Target: b.backend("http2", b.endpointH2C(early))},
		)
		for _, path := range []string{"/http1", "/http2"} {
			start := time.Now()
			a := b.open(b.plain).ask("PUT " + path + " HTTP/1.1\nHost: a\nContent-Length: 9\n\nabc")
			equal(t, "HTTP/1 to "+path, fmt.Sprint(a.body, " ", time.Since(start)), "early 1s")

			start = time.Now()
			stalled, _ := io.Pipe()
			a, err := send(b.newClient(true), http.MethodPut, "http://a.test"+path, stalled)
			check(t, err)
			equal(t, "HTTP/2 to "+path, fmt.Sprint(a.body, " ", time.Since(start)), "early 1s")
		}
	})
}

// resetConn is a connection that the endpoint resets after some bytes. The writer notices that before the reader runs.
type resetConn struct {
	net.Conn
	written atomic.Int64
}

func (c *resetConn) Write(p []byte) (int, error) {
	if c.written.Add(int64(len(p))) > 16<<10 {
		return 0, &net.OpError{Op: "write", Err: syscall.ECONNRESET}
	}
	return c.Conn.Write(p)
}

func (c *resetConn) Read(p []byte) (int, error) {
	time.Sleep(100 * time.Millisecond)
	return c.Conn.Read(p)
}

func TestEarlyResponseSurvivesReset(t *testing.T) {
	withFakeClock(t, func(t *testing.T, b *bed) {
		b.dial = func(ctx context.Context, address string, _ bool) (net.Conn, error) {
			conn, err := b.net.dial(ctx, address)
			return &resetConn{Conn: conn}, err
		}
		refuse := func(w http.ResponseWriter, r *http.Request) {
			if r.URL.Path == "/crash" {
				if conn, _, err := http.NewResponseController(w).Hijack(); err == nil {
					conn.Close()
				}
				return
			}
			w.Header().Set("Connection", "close")
			http.Error(w, "log in first", http.StatusUnauthorized)
		}
		secure := b.serveOn(tls.NewListener(b.net.listen(t), &tls.Config{Certificates: []tls.Certificate{*b.certificate}}), refuse)
		b.apply(
			&routing.Route{Path: "/tls", Protocol: routing.HTTPS, Target: b.backend("secure", secure.Addr)},
			&routing.Route{Target: b.backend("plain", b.endpoint(refuse))},
		)
		for path, want := range map[string]string{"/": "log in first\n", "/tls": "log in first\n", "/crash": "502 Bad Gateway\n"} {
			a := b.open(b.plain).ask("PUT " + path + " HTTP/1.1\nHost: a\nContent-Length: 50000\n\n" + strings.Repeat("x", 50000))
			equal(t, path, a.body, want)
		}
	})
}

func TestHalfCloseAfterUpgrade(t *testing.T) {
	b := newBed(t)
	b.apply(&routing.Route{Target: b.backend("web", b.endpoint(func(w http.ResponseWriter, _ *http.Request) {
		if conn, _, err := http.NewResponseController(w).Hijack(); err == nil {
			defer conn.Close()
			_, _ = io.WriteString(conn, "HTTP/1.1 101 \r\nConnection: Upgrade\r\nUpgrade: tcp\r\n\r\n")
			all, _ := io.ReadAll(conn)
			_, _ = conn.Write(all)
		}
	}))})
	conn := b.open(b.plain)
	equal(t, "status", conn.ask("GET / HTTP/1.1\nHost: a\nConnection: Upgrade\nUpgrade: tcp\n\n").result(), "101")
	conn.write("all")
	check(t, conn.Conn.(*net.TCPConn).CloseWrite())
	equal(t, "the answer after the half-close", conn.rest(), "all")
}
