package proxy

import (
	"context"
	"crypto/tls"
	"io"
	"math"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/wherry-project/wherry/internal/ingress/proxy/quota"
	"github.com/wherry-project/wherry/internal/ingress/proxy/server"
	"github.com/wherry-project/wherry/internal/routing"
)

func TestIdleHTTP2ConnectionsAreLimited(t *testing.T) {
	withFakeClock(t, func(t *testing.T, b *bed) {
		var open, otherOpen atomic.Int32
		route := func(namespace, name string, protocol routing.Protocol, endpoints ...string) *routing.Route {
			r := &routing.Route{Path: "/" + name, Match: routing.Prefix, Protocol: protocol, Target: b.backend(name, endpoints...)}
			r.Source.Namespace = namespace
			return r
		}
		config := &tls.Config{Certificates: []tls.Certificate{*b.certificate}, NextProtos: []string{"h2"}}
		slow := b.serveOn(tls.NewListener(b.net.listen(t), config), func(w http.ResponseWriter, r *http.Request) {
			w.(http.Flusher).Flush()
			time.Sleep(2 * time.Second)
			echo("slow")(w, r)
		})
		b.apply(
			route("a", "many", routing.GRPC, b.singleUseHTTP2(&open, "200"), b.singleUseHTTP2(&open, "200")),
			route("a", "slow", routing.GRPCS, slow.Addr),
			route("b", "other", routing.GRPC, b.singleUseHTTP2(&otherOpen, "200")),
		)
		for range 2 { // closed connections free their slots
			for range 200 {
				equal(t, "answer", b.get("http://a.test/many").result(), "200")
			}
			synctest.Wait()
			equal(t, "idle connections", open.Load(), 128)

			b.get("http://a.test/other")
			synctest.Wait()
			equal(t, "idle connections of another namespace", otherOpen.Load(), 1)

			go send(b.client, http.MethodGet, "http://a.test/slow", nil)
			time.Sleep(time.Second)
			equal(t, "a request that outlasts another on its connection", b.get("http://a.test/slow").result(), "slow")
			time.Sleep(2 * idleHTTP2)
		}
	})
}

// lateErrorConn delays the errors of Read, so the transport still chooses the connection after it was closed.
type lateErrorConn struct{ net.Conn }

func (c lateErrorConn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	if err != nil {
		time.Sleep(time.Second)
	}
	return n, err
}

func TestRequestSurvivesEvictedConnection(t *testing.T) {
	withFakeClock(t, func(t *testing.T, b *bed) {
		b.http2.slots = quota.New(0)
		b.dial = func(ctx context.Context, to string, _ bool) (net.Conn, error) {
			conn, err := b.net.dial(ctx, to)
			return lateErrorConn{conn}, err
		}
		var received atomic.Int32
		config := &tls.Config{Certificates: []tls.Certificate{*b.certificate}, NextProtos: []string{"h2"}}
		web := b.serveOn(tls.NewListener(b.net.listen(t), config), func(w http.ResponseWriter, r *http.Request) {
			received.Add(1)
			if r.URL.Path == "/abort" {
				panic(http.ErrAbortHandler)
			}
			echo("web")(w, r)
		})
		b.apply(&routing.Route{Protocol: routing.GRPCS, Target: b.backend("web", web.Addr)})
		for _, step := range []struct{ name, path, body, want string }{
			{"the first request", "/", "", "web"},
			{"without a body", "/", "", "web"},
			{"with a body", "/", "data", "web"},
			{"aborted by the endpoint", "/abort", "", "502"},
		} {
			got := b.do(http.MethodPost, "http://a.test"+step.path, strings.NewReader(step.body))
			synctest.Wait()
			equal(t, step.name+": answer", got.result(), step.want)
			equal(t, step.name+": body", got.seen.Body, step.body)
			equal(t, step.name+": requests at the endpoint", received.Swap(0), 1)
		}
		equal(t, "counted retries", b.retries.Load(), 0)
	})
}

func TestEndpointThatStopsReadingLosesItsConnection(t *testing.T) {
	for name, tt := range map[string]struct {
		pressure func(*server.Server)
		want     time.Duration
	}{
		"by the timeout":      {func(*server.Server) {}, writeTimeout},
		"for lack of memory":  {func(s *server.Server) { s.FreeMemory() }, 0},
		"for lack of streams": {func(s *server.Server) { s.Unblock() }, 0},
	} {
		t.Run(name, func(t *testing.T) {
			withFakeClock(t, func(t *testing.T, b *bed) {
				dial := func() (*pooledConn, net.Conn) {
					own, endpoint := net.Pipe()
					c := b.http2.add(own, "a")
					t.Cleanup(func() { c.Close() })
					return c, endpoint
				}
				blocked, _ := dial()
				idle, endpoint := dial()
				began := time.Now()
				result := make(chan error)
				go func() {
					_, err := blocked.Write([]byte("frame"))
					result <- err
				}()
				synctest.Wait()
				tt.pressure(&b.server)
				if err := <-result; err == nil || time.Since(began) != tt.want {
					t.Errorf("the write ends with %v after %v, want an error after %v", err, time.Since(began), tt.want)
				}
				go endpoint.Read(make([]byte, 5))
				if _, err := idle.Write([]byte("frame")); err != nil {
					t.Errorf("another connection fails: %v", err)
				}
			})
		})
	}
}

// withoutWindow starts an HTTP/2 endpoint that accepts no byte of an upload. It answers each request with a header, and
// ends only its first responses. closed is closed with the connection.
func (b *bed) withoutWindow(complete int) (address string, closed <-chan struct{}) {
	const (
		headersType = 1
		noWindow    = "\x00\x00\x06\x04\x00\x00\x00\x00\x00" + "\x00\x04\x00\x00\x00\x00" // SETTINGS_INITIAL_WINDOW_SIZE
	)
	l := b.net.listen(b.t)
	b.t.Cleanup(func() { l.Close() })
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		conn, err := l.Accept()
		if err != nil {
			return
		}
		b.t.Cleanup(func() { conn.Close() })
		io.CopyN(io.Discard, conn, 24) // the preface
		io.WriteString(conn, noWindow)
		for header := make([]byte, 9); ; {
			if _, err := io.ReadFull(conn, header); err != nil {
				return
			}
			io.CopyN(io.Discard, conn, int64(header[1])<<8|int64(header[2]))
			if header[3] == headersType {
				time.Sleep(time.Millisecond) // on the fake clock, this lasts until the upload waits for its window
				flags := "\x04"              // END_HEADERS
				if complete > 0 {
					flags = "\x05" // and END_STREAM
				}
				complete--
				io.WriteString(conn, "\x00\x00\x01\x01"+flags+string(header[5:])+"\x88") // :status 200
			}
		}
	}()
	return l.Addr().String(), ended
}

func TestCancelledUploadWaitsForNoWindow(t *testing.T) {
	withFakeClock(t, func(t *testing.T, b *bed) {
		address, closed := b.withoutWindow(1)
		b.apply(&routing.Route{Protocol: routing.GRPC, Target: b.backend("web", address)})
		equal(t, "the answer that brings the settings", b.get("http://a.test/").result(), "200")
		ctx, cancel := context.WithCancel(t.Context())
		ended := make(chan struct{})
		go func() {
			defer close(ended)
			b.upload(ctx)
		}()
		time.Sleep(time.Second) // the header has arrived by then
		cancel()
		select {
		case <-ended:
		case <-time.After(time.Second):
			t.Error("the handler outlasts its request")
		}
		select {
		case <-closed:
			t.Error("the connection is closed, although the upload has ended")
		case <-time.After(2 * uploadGrace):
		}
	})
}

// A handler of Node.js causes a stuck upload if it stops reading and answers 204.
func TestStuckUploadsAreLimited(t *testing.T) {
	withFakeClock(t, func(t *testing.T, b *bed) {
		address, closed := b.withoutWindow(math.MaxInt)
		b.apply(&routing.Route{Protocol: routing.GRPC, Target: b.backend("web", address)})
		equal(t, "the answer that brings the settings", b.get("http://a.test/").result(), "200")
		closesAfter := func(uploads int) bool {
			for range uploads {
				ctx, cancel := context.WithCancel(t.Context())
				b.upload(ctx)
				cancel()
			}
			select {
			case <-closed:
				return true
			case <-time.After(2 * uploadGrace):
				return false
			}
		}
		for round := range 3 {
			if closesAfter(maxStuckUploads / 4) {
				t.Fatalf("round %d: a few stuck uploads close the connection", round)
			}
			equal(t, "a request whose end frees the uploads", b.get("http://a.test/").result(), "200")
		}
		if !closesAfter(maxStuckUploads) {
			t.Error("the uploads still wait for a window")
		}
	})
}

func TestStalledClientClosesNoSharedConnection(t *testing.T) {
	withFakeClock(t, func(t *testing.T, b *bed) {
		address, closed := b.withoutWindow(math.MaxInt)
		b.apply(&routing.Route{Protocol: routing.GRPC, Target: b.backend("web", address)})
		equal(t, "the answer that brings the settings", b.get("http://a.test/").result(), "200")
		for range maxStuckUploads {
			body, client := io.Pipe()
			defer client.Close()
			ctx, cancel := context.WithCancel(t.Context())
			b.ServeHTTP(httptest.NewRecorder(), httptest.NewRequestWithContext(ctx, http.MethodPost, "http://a.test/", body))
			cancel()
		}
		select {
		case <-closed:
			t.Error("the endpoint's connection is closed")
		case <-time.After(2 * uploadGrace):
		}
	})
}

// upload serves a request with a body of one byte.
func (b *bed) upload(ctx context.Context) {
	b.ServeHTTP(httptest.NewRecorder(), httptest.NewRequestWithContext(ctx, http.MethodPost, "http://a.test/", strings.NewReader("x")))
}
