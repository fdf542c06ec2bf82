package proxy

import (
	"bytes"
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/coder/websocket"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/wherry-project/wherry/internal/routing"
	"github.com/wherry-project/wherry/internal/testkit"
)

// TestProtocols needs the fake clock, because net/http gives an HTTP/2 client only 2 s for its first frame.
func TestProtocols(t *testing.T) { withFakeClock(t, testProtocols) }

func testProtocols(t *testing.T, b *bed) {
	secure := b.serveOn(tls.NewListener(b.net.listen(t), &tls.Config{Certificates: []tls.Certificate{*b.certificate}}), echo("secure"))
	b.apply(
		&routing.Route{Path: "/tls", Protocol: routing.HTTPS, Target: b.backend("secure", secure.Addr)},
		&routing.Route{Target: b.echo("plain")},
	)
	body := strings.Repeat("0123456789", 30000)
	for major, client := range map[int]*http.Client{1: b.client, 2: b.newClient(true)} {
		for url, want := range map[string]string{"http://a.test/": "plain", "https://a.test/": "plain", "https://a.test/tls": "secure"} {
			a, err := send(client, http.MethodPut, url, strings.NewReader(body), "Expect: 100-continue")
			check(t, err)
			equal(t, url, fmt.Sprint(a.ProtoMajor, a.result(), a.seen.Body == body), fmt.Sprint(major, want, true))
		}
	}
	equal(t, "wrapper of the plain port", b.get("http://a.test/wrapped").result(), "418")
	equal(t, "wrapper on the TLS port", b.get("https://a.test/wrapped").result(), "plain")

	req, err := http.NewRequest(http.MethodGet, "https://a.test/", nil)
	check(t, err)
	req.URL.RawQuery = "a HTTP/1.0"
	a, err := read(b.newClient(true).Do(req))
	check(t, err)
	equal(t, "space in the query", a.body, "400 Bad Request\n")
}

func TestLargeResponse(t *testing.T) {
	b := newBed(t)
	data := bytes.Repeat([]byte("0123456"), 150000)
	b.apply(&routing.Route{Target: b.backend("web", b.endpoint(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/cut" {
			_, _ = w.Write(data)
			panic(http.ErrAbortHandler)
		}
		http.ServeContent(w, r, "", time.Time{}, bytes.NewReader(data))
	}))})
	equal(t, "the body is complete", b.get("http://a.test/").body == string(data), true)
	if _, err := send(b.client, http.MethodGet, "http://a.test/cut", nil); err == nil {
		t.Error("a response that was cut looks complete")
	}
}

func TestFullDuplex(t *testing.T) {
	withFakeClock(t, func(t *testing.T, b *bed) {
		b.apply(&routing.Route{Target: b.backend("web", b.endpoint(func(w http.ResponseWriter, r *http.Request) {
			control := http.NewResponseController(w)
			_ = control.EnableFullDuplex()
			for buf := make([]byte, 10); ; {
				n, err := r.Body.Read(buf)
				_, _ = w.Write(buf[:n])
				if err != nil || control.Flush() != nil {
					return
				}
			}
		}))})
		conn := b.open(b.plain)
		conn.write("POST / HTTP/1.1\nHost: a\nTransfer-Encoding: chunked\n\n1\na\n")
		res, err := http.ReadResponse(conn.r, nil)
		check(t, err)
		conn.write("1\nb\n0\n\n")
		a, err := read(res, nil)
		check(t, err)
		equal(t, "body", a.body, "ab")
	})
}

func TestGRPC(t *testing.T) {
	b := newBed(t)
	handler := grpc.UnknownServiceHandler(func(_ any, stream grpc.ServerStream) error {
		if method, _ := grpc.MethodFromServerStream(stream); strings.HasSuffix(method, "Missing") {
			return status.Error(codes.NotFound, "only trailers")
		}
		for range 2 {
			var m wrapperspb.StringValue
			if err := stream.RecvMsg(&m); err != nil {
				return err
			}
			if err := stream.SendMsg(&m); err != nil {
				return err
			}
		}
		stream.SetTrailer(metadata.Pairs("count", "2"))
		return status.Error(codes.Aborted, "before the client")
	})
	start := func(key string, creds credentials.TransportCredentials) routing.Target {
		l := b.net.listen(t)
		testkit.Serve(t, grpc.NewServer(handler, grpc.Creds(creds)), l)
		return b.backend(key, l.Addr().String())
	}
	overTLS := credentials.NewTLS(&tls.Config{Certificates: []tls.Certificate{*b.certificate}, InsecureSkipVerify: true})
	b.apply(
		&routing.Route{Path: "/plain", Protocol: routing.GRPC, Target: start("plain", insecure.NewCredentials())},
		&routing.Route{Path: "/secure", Protocol: routing.GRPCS, ConnectTimeout: time.Hour, Target: start("secure", overTLS)},
	)
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	for address, creds := range map[string]credentials.TransportCredentials{b.plain: insecure.NewCredentials(), b.secure: overTLS} {
		conn, err := grpc.NewClient("passthrough:///"+address, grpc.WithTransportCredentials(creds), grpc.WithNoProxy(),
			grpc.WithDefaultCallOptions(grpc.WaitForReady(true)))
		check(t, err)
		defer conn.Close()
		for _, service := range []string{"/plain", "/secure"} {
			var got wrapperspb.StringValue
			err := conn.Invoke(ctx, service+"/Missing", wrapperspb.String(""), &got)
			equal(t, service, fmt.Sprint(err), "rpc error: code = NotFound desc = only trailers")
			stream, err := conn.NewStream(ctx, &grpc.StreamDesc{ClientStreams: true, ServerStreams: true}, service+"/Echo")
			check(t, err)
			for _, text := range []string{"one", "two"} {
				check(t, stream.SendMsg(wrapperspb.String(text)))
				check(t, stream.RecvMsg(&got))
				equal(t, service, got.Value, text)
			}
			equal(t, service, status.Code(stream.RecvMsg(&got)), codes.Aborted)
			equal(t, "trailer", fmt.Sprint(stream.Trailer()["count"]), "[2]")
		}
	}
}

func echoWebSocket(w http.ResponseWriter, r *http.Request) {
	conn, err := websocket.Accept(w, r, nil)
	if err != nil {
		return
	}
	defer func() { _ = conn.CloseNow() }()
	for {
		kind, data, err := conn.Read(context.Background())
		if err != nil || conn.Write(context.Background(), kind, data) != nil {
			return
		}
	}
}

// webSocket opens a WebSocket, and returns a function that sends a message and awaits its echo.
func (b *bed) webSocket(url string) (roundTrip func() error) {
	ctx := b.t.Context()
	conn, _, err := websocket.Dial(ctx, url, &websocket.DialOptions{HTTPClient: b.client}) //nolint:bodyclose // conn owns the body
	check(b.t, err)
	b.t.Cleanup(func() { _ = conn.CloseNow() })
	return func() error {
		if err := conn.Write(ctx, websocket.MessageText, bytes.Repeat([]byte("text"), 1000)); err != nil {
			return err
		}
		_, _, err := conn.Read(ctx)
		return err
	}
}

func TestWebSocketOutlivesChanges(t *testing.T) {
	b := newBed(t)
	socket := &routing.Route{Path: "/ws", Target: b.backend("ws", b.endpoint(echoWebSocket))}
	b.apply(socket)
	plain, secure := b.webSocket("ws://a.test/ws"), b.webSocket("wss://a.test/ws")
	for i := range 100 {
		path := fmt.Sprint("/", i)
		b.apply(socket, &routing.Route{Path: path, Redirect: &routing.Redirect{URL: "/", Code: 301}})
		equal(t, path, b.get("http://a.test"+path).result(), "301")
		check(t, plain())
		check(t, secure())
	}
	b.Apply(routing.Config{})
	check(t, plain())
}

func TestNoUpgradeToUncheckedHTTP(t *testing.T) {
	b := newBed(t)
	b.apply(
		&routing.Route{Path: "/eager", Target: b.backend("eager", b.endpoint(func(w http.ResponseWriter, r *http.Request) {
			w.Header().Set("Connection", "Upgrade")
			w.Header().Set("Upgrade", map[string]string{"GET": "h2c", "POST": "tcp"}[r.Method])
			w.WriteHeader(http.StatusSwitchingProtocols)
		}))},
		&routing.Route{Target: b.echo("web")},
	)
	for protocol, want := range map[string]string{"h2c": "", "H2C": "", "websocket, h2c": "", "TLS/1.0": "", "SPDY/3.1": "SPDY/3.1"} {
		headers := []string{"Connection: Upgrade, HTTP2-Settings", "Upgrade: " + protocol, "HTTP2-Settings: AAMAAABk"}
		a := b.get("http://a.test/", headers...)
		equal(t, protocol, a.result()+a.seen.Header.Get("Upgrade"), "web"+want)
		equal(t, protocol+" to an endpoint that switches anyway", b.get("http://a.test/eager", headers...).result(), "502")
	}
	const unfinished = "POST /eager HTTP/1.1\nHost: a\nConnection: Upgrade\nUpgrade: tcp\nContent-Length: 1000000\n\n"
	equal(t, "upgrade within a body", b.open(b.plain).ask(unfinished).result(), "502")
}

func TestUpgradedConnectionIsNotTakenForRequests(t *testing.T) {
	b := newBed(t)
	b.apply(&routing.Route{Target: b.backend("web", b.endpoint(func(w http.ResponseWriter, _ *http.Request) {
		if conn, _, err := http.NewResponseController(w).Hijack(); err == nil {
			defer conn.Close()
			_, _ = io.WriteString(conn, "HTTP/1.1 101 \r\nConnection: Upgrade\r\nUpgrade: tcp\r\n\r\n")
			_, _ = io.CopyN(conn, conn, 7)
		}
	}))})
	conn := b.open(b.plain)
	equal(t, "status", conn.ask("GET / HTTP/1.1\nHost: a\nConnection: Upgrade\nUpgrade: tcp\n\n").result(), "101")
	conn.write("a\n b\n")
	equal(t, "echo", conn.rest(), "a\r\n b\r\n")
}

func TestUnsentRequestGoesToAnotherEndpoint(t *testing.T) {
	b := newBed(t)
	for range 3 { // with fresh endpoints, since a failed endpoint is avoided
		b.apply(&routing.Route{Target: b.backend("web", b.endpoint(echo("web")), testkit.Refusing(t), testkit.Refusing(t))})
		equal(t, "body", b.do(http.MethodPost, "http://a.test/", strings.NewReader("data")).seen.Body, "data")
	}
	equal(t, "retries", b.retries.Load(), 6)
	b.apply(&routing.Route{Target: b.backend("web", testkit.Refusing(t), testkit.Refusing(t), testkit.Refusing(t), testkit.Refusing(t))})
	equal(t, "all refuse", b.do(http.MethodPost, "http://a.test/", nil).result(), "502")
	equal(t, "retries", b.retries.Load(), 6+maxAttempts-1)
}

func TestSentRequestIsRepeatedOnlyIfHarmless(t *testing.T) {
	b := newBed(t)
	var arrived atomic.Int32
	crash := func(_ http.ResponseWriter, r *http.Request) {
		_, _ = io.Copy(io.Discard, r.Body)
		arrived.Add(1)
		panic(http.ErrAbortHandler)
	}
	b.apply(&routing.Route{Target: b.backend("web", b.endpoint(crash), b.endpoint(crash))})
	for _, c := range []struct {
		method, body string
		want         int32
	}{{"GET", "", maxAttempts}, {"POST", "", 1}, {"POST", "data", 1}, {"GET", "data", 1}} {
		equal(t, c.method, b.do(c.method, "http://a.test/", strings.NewReader(c.body)).result(), "502")
		equal(t, c.method+" "+c.body, arrived.Swap(0), c.want)
	}
}

// brokenConn fails to write once it is broken, like a connection whose end has not been noticed yet.
type brokenConn struct {
	net.Conn
	broken *atomic.Bool
}

func (c brokenConn) Write(p []byte) (int, error) {
	if c.broken.Swap(false) {
		return 0, io.ErrClosedPipe
	}
	return c.Conn.Write(p)
}

func TestIdleConnectionsToEndpoints(t *testing.T) {
	withFakeClock(t, func(t *testing.T, b *bed) {
		var dials atomic.Int32
		var broken atomic.Bool
		b.dial = func(ctx context.Context, address string, _ bool) (net.Conn, error) {
			dials.Add(1)
			conn, err := b.net.dial(ctx, address)
			return brokenConn{conn, &broken}, err
		}
		post := func(what string, want int32) {
			t.Helper()
			equal(t, what, b.do(http.MethodPost, "http://a.test/", strings.NewReader("data")).seen.Body, "data")
			synctest.Wait()
			equal(t, what+": new connections", dials.Swap(0), want)
		}
		route := &routing.Route{Target: b.echo("web")}
		b.apply(route)
		post("first request", 1)
		b.backend("web", slices.Clone(b.backends["web"].Endpoints)...)
		b.apply(route)
		post("after a change", 0)
		b.Apply(routing.Config{})
		b.apply(route)
		post("after the endpoint left and came back", 1)
		time.Sleep(2*time.Second - 1)
		post("before Gunicorn closes the connection", 1)
		broken.Store(true)
		post("after the endpoint closed the connection", 1)
	})
}

func TestFailedEndpointIsAvoided(t *testing.T) {
	withFakeClock(t, func(t *testing.T, b *bed) {
		b.apply(
			&routing.Route{Path: "/alone", ConnectTimeout: time.Second, Target: b.backend("alone", blackHole)},
			&routing.Route{Target: b.backend("web", b.endpoint(echo("a")), blackHole, b.endpoint(echo("b")))},
		)
		ten := func() (took time.Duration, results string) {
			start := time.Now()
			for range 10 {
				results += b.get("http://a.test/").result()
			}
			return time.Since(start), results
		}
		for range 2 {
			took, results := ten()
			equal(t, "time of ten requests", took, connectTimeout)
			equal(t, results, strings.Count(results, "a")*strings.Count(results, "b"), 25)
			time.Sleep(avoidFor)
		}
		start := time.Now()
		equal(t, "the only endpoint", b.get("http://a.test/alone").result(), "504")
		equal(t, "ConnectTimeout", time.Since(start), time.Second)
	})
}

func TestRolloutLosesNoRequest(t *testing.T) {
	withFakeClock(t, func(t *testing.T, b *bed) {
		slow := func(w http.ResponseWriter, r *http.Request) {
			time.Sleep(70 * time.Millisecond)
			echo("web")(w, r)
		}
		// The endpoint that is chosen must still be there after a slow authentication.
		auth := &routing.ExternalAuth{URL: "http://" + b.endpoint(slow)}
		start := func() *http.Server {
			pod := b.serveOn(b.net.listen(t), slow)
			b.apply(&routing.Route{ExternalAuth: auth, Target: b.backend("web", pod.Addr)})
			return pod
		}
		pod := start()
		stop := b.load(false, "http://a.test/")
		for i := range 10 {
			time.Sleep(time.Duration(300+15*i) * time.Millisecond) // so that every phase of a request is hit
			old := pod
			pod = start()
			synctest.Wait()
			check(t, old.Shutdown(t.Context()))
		}
		stop()
		equal(t, "attempts at endpoints that had left", b.retries.Load(), 0)
	})
}

// load posts on four connections until stop is called, and reports every request that fails.
func (b *bed) load(http2 bool, url string) (stop func()) {
	var stopped atomic.Bool
	var wg sync.WaitGroup
	for range 4 {
		client := b.newClient(http2)
		wg.Go(func() {
			for !stopped.Load() {
				if a, err := send(client, http.MethodPost, url, strings.NewReader("data")); err != nil || a.seen.Body != "data" {
					b.t.Errorf("request under load: %v, %s", err, a.body)
					return
				}
				time.Sleep(time.Millisecond)
			}
		})
	}
	return func() {
		stopped.Store(true)
		wg.Wait()
	}
}

func TestRouteTimeouts(t *testing.T) {
	withFakeClock(t, func(t *testing.T, b *bed) {
		web := b.backend("web", b.endpoint(func(w http.ResponseWriter, r *http.Request) {
			switch r.URL.Path {
			case "/silent":
				time.Sleep(time.Minute)
			case "/drip":
				for _, pause := range []time.Duration{9, 9, 9, 11} {
					time.Sleep(pause * time.Second)
					_, _ = io.WriteString(w, "x")
					_ = http.NewResponseController(w).Flush()
				}
			case "/ws":
				echoWebSocket(w, r)
			default:
				echo("web")(w, r)
			}
		}))
		b.apply(&routing.Route{ReadTimeout: 10 * time.Second, SendTimeout: 20 * time.Second, Target: web})

		start := time.Now()
		equal(t, "silent endpoint", b.get("http://a.test/silent").result(), "504")
		equal(t, "ReadTimeout", time.Since(start), 10*time.Second)

		a, err := send(b.client, http.MethodGet, "http://a.test/drip", nil)
		equal(t, "dripping endpoint", fmt.Sprint(a.body, err != nil), "xxxtrue")

		start = time.Now()
		conn := b.open(b.plain)
		conn.write("PUT /silent HTTP/1.1\nHost: a\nContent-Length: 1000000\n\n")
		go conn.write(strings.Repeat("x", 1000000))
		equal(t, "endpoint that does not read", conn.ask("").result(), "504")
		equal(t, "SendTimeout", time.Since(start), 20*time.Second)

		conn = b.open(b.plain)
		conn.write("PUT / HTTP/1.1\nHost: a\nContent-Length: 2\n\na")
		time.Sleep(time.Minute)
		equal(t, "slow client", conn.ask("b").seen.Body, "ab")

		roundTrip := b.webSocket("ws://a.test/ws")
		for _, pause := range []time.Duration{9, 9, 11} {
			time.Sleep(pause * time.Second)
			equal(t, "WebSocket is open", roundTrip() == nil, pause < 10)
		}
	})
}

func TestUpgradeToAPortForHTTP2(t *testing.T) {
	b := newBed(t)
	r := rule("/", b.backend("ws", b.endpoint(echoWebSocket)))
	r.Backends[0].Protocol = routing.GRPC
	b.serveRules(r)
	check(t, b.webSocket("ws://a.test/")())
}

func TestOnlyTheClientSendsAfterAnUpgrade(t *testing.T) {
	withFakeClock(t, func(t *testing.T, b *bed) {
		sink := b.backend("sink", b.endpoint(func(w http.ResponseWriter, _ *http.Request) {
			if conn, _, err := http.NewResponseController(w).Hijack(); err == nil {
				defer conn.Close()
				_, _ = io.WriteString(conn, "HTTP/1.1 101 \r\nConnection: Upgrade\r\nUpgrade: tcp\r\n\r\n")
				_, _ = io.Copy(io.Discard, conn)
			}
		}))
		b.apply(&routing.Route{ReadTimeout: 3 * time.Second, Target: sink})
		conn := b.open(b.plain)
		equal(t, "status", conn.ask("GET / HTTP/1.1\nHost: a\nConnection: Upgrade\nUpgrade: tcp\n\n").result(), "101")
		for range 8 {
			time.Sleep(time.Second)
			conn.write("x")
		}
		last := time.Now()
		conn.rest()
		equal(t, "time from the last byte to the close", time.Since(last), 3*time.Second)
	})
}
