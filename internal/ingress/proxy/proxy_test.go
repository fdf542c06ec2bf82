package proxy

import (
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/wherry-project/wherry/internal/base/telemetry"
	"github.com/wherry-project/wherry/internal/routing"
	"github.com/wherry-project/wherry/internal/testkit/faketime"
)

func TestSmuggledRequestsAreRefused(t *testing.T) {
	b := newBed(t)
	var smuggled atomic.Int32
	b.apply(&routing.Route{Target: b.backend("web", b.endpoint(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/smuggled" {
			smuggled.Add(1)
		}
		echo("web")(w, r)
	}))})
	const (
		post = "POST / HTTP/1.1\nHost: a\n"
		// Harmless requests whose bodies look like an attack.
		fixed   = post + "Content-Length: 50\n\nx\nContent-Length: 1\nTransfer-Encoding: chunked\n"
		chunked = post + "Transfer-Encoding: chunked\n\n32;x\nx\nContent-Length: 1\nTransfer-Encoding: chunked\n\n0\nA: b\n\n"
	)
	for request, want := range map[string]string{
		post + "Content-Length: 5\nTransfer-Encoding: chunked\n\n0\n\n":           "400",
		post + "transfer-encoding: chunked\ncontent-length:5\n\n0\n\n":            "400",
		post + "Content-Length: 0\nContent-Length: 5\n\n":                         "400",
		post + "Content-Length: +0\n\n":                                           "400",
		post + "Transfer-Encoding : chunked\n\n0\n\n":                             "400",
		post + "Transfer-Encoding:\n chunked\n\n0\n\n":                            "400",
		post + "Transfer-Encoding: identity, chunked\n\n0\n\n":                    "501",
		post + "Transfer-Encoding: chunked\n\n0x0\n\n":                            "400",
		"PRI * HTTP/2.0\nHost: a\n\n":                                             "400",
		post + "Host: b\n\n":                                                      "400",
		"POST / HTTP/1.0\nConnection: keep-alive\nTransfer-Encoding: chunked\n\n": "400",
	} {
		for _, conn := range []wire{b.open(b.plain), b.open(b.secure).overTLS()} {
			equal(t, "fixed length", conn.ask(fixed).result(), "web")
			equal(t, "chunked", conn.ask(chunked).result(), "web")
			equal(t, request, conn.ask(request+"GET /smuggled HTTP/1.1\nHost: a\nConnection: close\n\n").result(), want)
			equal(t, "after "+request, conn.rest(), "")
		}
	}
	equal(t, "smuggled requests", smuggled.Load(), 0)
}

func TestOversizedHeaders(t *testing.T) {
	withFakeClock(t, func(t *testing.T, b *bed) {
		b.apply(&routing.Route{Target: b.echo("web")})
		for size, want := range map[int]string{30 << 10: "web", 40 << 10: "431"} {
			equal(t, fmt.Sprint(size), b.open(b.plain).ask("GET / HTTP/1.1\nHost: a\nA: "+strings.Repeat("a", size)+"\n\n").result(), want)
		}
	})
}

func TestSlowClientsAreDropped(t *testing.T) {
	const get = "GET / HTTP/1.1\nHost: a\n\n"
	for name, c := range map[string]struct {
		secure bool
		sent   string
		want   time.Duration
	}{
		"nothing":       {false, "", 10 * time.Second},
		"TLS handshake": {true, "\x16\x03\x01", 10 * time.Second},
		"headers":       {false, "GET / HTTP/1.1\nHost", 10 * time.Second},
		"later headers": {false, get + "GET / HTTP/1.1\n", 10 * time.Second},
		"idle":          {false, get, 2 * time.Minute},
		"body":          {false, "PUT / HTTP/1.1\nHost: a\nContent-Length: 1000000\n\na", 5 * time.Minute},
		"reader":        {false, "GET /endless HTTP/1.1\nHost: a\n\n", 5 * time.Minute},
	} {
		withFakeClock(t, func(t *testing.T, b *bed) {
			endless := b.backend("endless", b.endpoint(func(w http.ResponseWriter, _ *http.Request) {
				for _, err := w.Write(nil); err == nil; {
					_, err = w.Write(make([]byte, 8<<10))
				}
			}))
			b.apply(&routing.Route{Path: "/endless", Target: endless}, &routing.Route{Target: b.echo("web")})
			address := b.plain
			if c.secure {
				address = b.secure
			}
			b.open(address).write(c.sent)
			time.Sleep(c.want - time.Second)
			equal(t, name+": connections before the limit", b.server.Connections(), 1)
			time.Sleep(2 * time.Second)
			equal(t, name+": connections after the limit", b.server.Connections(), 0)
		})
	}
}

func TestUploadThatMakesProgressHasNoLimit(t *testing.T) {
	withFakeClock(t, func(t *testing.T, b *bed) {
		b.apply(&routing.Route{Target: b.backend("web", b.endpoint(func(w http.ResponseWriter, r *http.Request) {
			n, _ := io.Copy(io.Discard, r.Body)
			time.Sleep(time.Hour)
			fmt.Fprint(w, n)
		}))})
		for _, http2 := range []bool{false, true} {
			body, upload := io.Pipe()
			go func() {
				defer upload.Close()
				for range 30 {
					time.Sleep(4 * time.Minute)
					_, _ = upload.Write(make([]byte, 100000))
				}
			}()
			a, err := send(b.newClient(http2), http.MethodPut, "https://a.test/", body)
			check(t, err)
			equal(t, "bytes at the backend", a.body, "3000000")
		}
	})
}

func TestDrain(t *testing.T) {
	withFakeClock(t, func(t *testing.T, b *bed) {
		slow := b.backend("slow", b.endpoint(func(w http.ResponseWriter, r *http.Request) {
			time.Sleep(20 * time.Second)
			echo("slow")(w, r)
		}))
		b.apply(
			&routing.Route{Path: "/slow", Target: slow},
			&routing.Route{Path: "/ws", Target: b.backend("ws", b.endpoint(echoWebSocket))},
			&routing.Route{Target: b.echo("web")},
		)
		const get = "GET / HTTP/1.1\nHost: a\n\n"
		busy, late, idle := b.open(b.plain), b.open(b.plain), b.open(b.plain)
		late.ask(get)
		idle.ask(get)
		busy.write("GET /slow HTTP/1.1\nHost: a\n\n")
		roundTrip := b.webSocket("ws://a.test/ws")
		stopHTTP1, stopHTTP2 := b.load(false, "http://a.test/"), b.load(true, "https://a.test/")
		time.Sleep(5 * time.Millisecond)

		start := time.Now()
		b.stop()
		time.Sleep(5 * time.Millisecond)
		stopHTTP1()
		stopHTTP2()
		time.Sleep(2 * time.Second)
		equal(t, "connections after the clients under load were sent away", b.server.Connections(), 4)
		fresh := b.open(b.plain)
		time.Sleep(2 * time.Second)
		if _, err := b.net.dial(t.Context(), b.plain); err == nil {
			t.Error("connections are still accepted")
		}
		for _, conn := range []wire{late, fresh} {
			a := conn.ask(get)
			equal(t, "late request, and whether it closes", fmt.Sprint(a.result(), a.Close), "webtrue")
		}
		idle.rest()
		equal(t, "end of the idle connection", time.Since(start).Round(time.Second), 5*time.Second)
		equal(t, "open request", busy.ask("").result(), "slow")
		check(t, roundTrip())
		check(t, <-b.stopped)
		equal(t, "end of Serve", time.Since(start).Round(time.Second), 25*time.Second)
		equal(t, "the WebSocket is closed", roundTrip() != nil, true)
		equal(t, "the WebSocket is logged", strings.Contains(b.accessLines.String(), "status=101"), true)
	})
}

func TestUnusedProxyStopsAtOnce(t *testing.T) {
	withFakeClock(t, func(t *testing.T, b *bed) {
		start := time.Now()
		b.stop()
		check(t, <-b.stopped)
		equal(t, "time", time.Since(start), 0)
	})
}

func TestFailedListenerEndsServe(t *testing.T) {
	withFakeClock(t, func(t *testing.T, b *bed) {
		b.net.(*memory).listeners[b.secure].close()
		equal(t, "Serve fails", <-b.stopped != nil, true)
	})
}

func TestAccessLog(t *testing.T) {
	withFakeClock(t, func(t *testing.T, b *bed) {
		web := b.backend("web", b.endpoint(func(w http.ResponseWriter, _ *http.Request) {
			time.Sleep(7 * time.Millisecond)
			_, _ = io.WriteString(w, "hello")
		}))
		b.apply(
			&routing.Route{Path: "/quiet", NoAccessLog: true, Target: web},
			&routing.Route{Path: "/a", Source: routing.Source{Namespace: "shop", Name: "front"}, Target: web},
		)
		b.get("http://a.test/a?token=secret", "User-Agent: x\" status=500 \xff")
		b.target("/%0Atime=forged%00", "a.test")
		b.get("http://a.test/quiet")
		time.Sleep(time.Second)
		equal(t, "log", b.accessLines.String(), `time=2000-01-01T00:00:00.000Z client=0.0.0.0 method=GET scheme=http host=a.test path=/a `+
			`protocol=HTTP/1.1 status=200 bytes=5 ms=7 namespace=shop ingress=front backend=web endpoint=10.0.0.1:3 `+
			`agent="x\" status=500 \xff"`+"\n"+
			`time=2000-01-01T00:00:00.007Z client=0.0.0.0 method=GET scheme=http host=a.test path="/\ntime=forged\x00" `+
			`protocol=HTTP/1.1 status=400 bytes=16 ms=0 error="malformed path"`+"\n")
	})
}

func TestBlockedAccessLogDelaysNoRequest(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		reader, blocked := io.Pipe()
		defer reader.Close()
		p := New(Config{Log: slog.New(slog.DiscardHandler), AccessLog: blocked})
		r := httptest.NewRequest(http.MethodGet, "/"+strings.Repeat("a", maxValue), nil)
		p.ServeHTTP(httptest.NewRecorder(), r)
		time.Sleep(time.Second)
		for range maxPending / maxValue {
			p.ServeHTTP(httptest.NewRecorder(), r)
		}
		equal(t, "lines are dropped", p.accessLog.dropped.Load() > 0, true)
	})
}

func TestMetrics(t *testing.T) {
	withFakeClock(t, func(t *testing.T, b *bed) {
		scrape := func() string {
			synctest.Wait()
			w := httptest.NewRecorder()
			telemetry.Handler(b.registry).ServeHTTP(w, httptest.NewRequest(http.MethodGet, "/", nil))
			equal(t, w.Body.String(), w.Code, 200)
			return w.Body.String()
		}
		source, web := routing.Source{Namespace: "shop", Name: "front"}, b.echo("web")
		routes := func(paths ...string) routing.Config {
			h, canary := &routing.Host{Namespaces: []string{"shop"}}, &routing.Canary{Source: source, Target: web, Weight: 100}
			for _, path := range paths {
				h.Routes = append(h.Routes, &routing.Route{Source: source, Match: routing.Exact, Path: path, Target: web},
					&routing.Route{Source: source, Match: routing.Prefix, Path: path, Target: web, Canary: canary})
			}
			return routing.Config{Hosts: map[string]*routing.Host{"*.test": h}, Backends: b.backends}
		}
		b.Apply(routes("/a"))
		b.do(http.MethodPost, "http://x.test/a", strings.NewReader("data"))
		b.Apply(routes("/a", "/unused"))
		for _, url := range []string{"http://y.test/a", "http://y.test/a/b", "http://y.test/nowhere"} {
			b.get(url)
		}
		const labels = `host="*.test",ingress="front",namespace="shop",path="/a"`
		got := scrape()
		for _, want := range []string{
			`requests_total{canary="false",code="2xx",` + labels + `} 2`,
			`requests_total{canary="true",code="2xx",` + labels + `} 1`,
			`request_duration_seconds_bucket{canary="false",` + labels + `,le="0.005"} 2`,
			`request_bytes_total{canary="false",` + labels + `} 4`,
			`unrouted_requests_total 1`, `connections 2`,
		} {
			if !strings.Contains(got, "\nwherry_ingress_"+want+"\n") {
				t.Errorf("no %s in\n%s", want, got)
			}
		}
		equal(t, "an unused route has series", strings.Contains(got, "/unused"), false)
		b.Apply(routes("/unused"))
		equal(t, "a removed route has series", strings.Contains(scrape(), labels), false)
	})
}
