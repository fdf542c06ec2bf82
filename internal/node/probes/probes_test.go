package probes

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"net/http/httptrace"
	"net/url"
	"strconv"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/health"
	healthv1 "google.golang.org/grpc/health/grpc_health_v1"

	"github.com/wherry-project/wherry/internal/testkit"
	"github.com/wherry-project/wherry/internal/testkit/faketime"
)

func TestRun(t *testing.T) {
	results := func(text string) []Result { // s, w, f, u
		var out []Result
		for _, c := range text {
			out = append(out, map[rune]Result{'s': Success, 'w': Warning, 'f': Failure, 'u': Unknown}[c])
		}
		return out
	}
	tests := []struct {
		name, seen, settled string // settled: + where the threshold is reached
		cfg                 Config
	}{
		{"once is enough", "sf", "++", Config{Successes: 1, Failures: 1}},
		{"three failures in a row", "ffsfff", "--+--+", Config{Successes: 1, Failures: 3}},
		{"two successes in a row", "sfss", "-+-+", Config{Successes: 2, Failures: 1}},
		{"a warning is a success", "wswf", "-++-", Config{Successes: 2, Failures: 2}},
		{"unknown changes nothing", "fuuf", "---+", Config{Successes: 1, Failures: 2}},
		{"goes on counting", "ffff", "-+++", Config{Successes: 1, Failures: 2}},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			faketime.Test(t, func(t *testing.T) {
				ctx, cancel := context.WithCancel(t.Context())
				defer cancel()
				tt.cfg.Delay, tt.cfg.Period, tt.cfg.Timeout = 5*time.Second, 10*time.Second, time.Second
				seen := results(tt.seen)
				got, n, began := "", 0, time.Now()
				Run(ctx, tt.cfg, began, func(context.Context) (Result, string) {
					if at := time.Since(began); at != 5*time.Second+time.Duration(n)*10*time.Second {
						t.Errorf("check %d at %v", n, at)
					}
					n++
					return seen[n-1], "text"
				}, func(o Outcome) {
					if o.Settled {
						got += "+"
					} else {
						got += "-"
					}
					if n == len(seen) {
						cancel()
					}
				})
				if got != tt.settled {
					t.Errorf("settled %s, want %s", got, tt.settled)
				}
			})
		})
	}
}

// TestEager uses a program that answers from a time on, until the first minute has passed.
func TestEager(t *testing.T) {
	const ms, never = time.Millisecond, time.Hour
	for _, tt := range []struct {
		name        string
		cfg         Config
		ready, took time.Duration
		counted     string // when the checks of the first 25 s began, and their results; + where the threshold is reached
		checks      int    // in two minutes
	}{
		{"at once", Config{}, 0, 0, "0s success+ 10s success+ 20s success+", 12},
		{"after 300 ms", Config{}, 300 * ms, 0, "0s failure 373ms success+ 10.373s success+ 20.373s success+", 26},
		{"after the delay", Config{Delay: 5 * time.Second}, 5005 * ms, 0, "5s failure 5.01s success+ 15.01s success+", 13},
		{"successes stay a period apart", Config{Successes: 2}, 5 * ms, 0, "0s failure 10ms success 10.01s success+ 20.01s success+", 13},
		{"never", Config{}, never, 0, "0s failure 10s failure 20s failure+", 45},
		{"a slow check", Config{}, never, 900 * ms, "0s failure 10s failure 20s failure+", 17},
	} {
		faketime.Test(t, func(t *testing.T) {
			ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute-ms)
			defer cancel()
			cfg, began := tt.cfg, time.Now()
			cfg.Period, cfg.Timeout, cfg.Successes, cfg.Failures, cfg.Eager = 10*time.Second, time.Second, max(cfg.Successes, 1), 3, true
			var counted []string
			checks := 0
			Run(ctx, cfg, began, func(context.Context) (Result, string) {
				checks++
				time.Sleep(tt.took)
				if at := time.Since(began); at < tt.ready || at > time.Minute {
					return Failure, ""
				}
				return Success, ""
			}, func(o Outcome) {
				if at := time.Since(began) - o.Took; at < 25*time.Second {
					text := fmt.Sprint(at.Round(ms), " ", o.Result)
					if o.Settled {
						text += "+"
					}
					counted = append(counted, text)
				}
			})
			if got := strings.Join(counted, " "); got != tt.counted || checks != tt.checks {
				t.Errorf("%s: %d checks, counted %s; want %d, %s", tt.name, checks, got, tt.checks, tt.counted)
			}
		})
	}
}

func TestRunTimesOutAndStops(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), 25*time.Second)
		defer cancel()
		n := 0
		Run(ctx, Config{Period: 10 * time.Second, Timeout: 2 * time.Second, Successes: 1, Failures: 1}, time.Now(),
			Exec(func(ctx context.Context) (int, string, error) { <-ctx.Done(); return 0, "half", ctx.Err() }),
			func(o Outcome) {
				n++
				if o.Result != Failure || o.Output != "command timed out: half" {
					t.Errorf("got %v %q", o.Result, o.Output)
				}
			})
		if n != 3 {
			t.Errorf("%d checks in 25 s, want 3", n)
		}
	})
}

func TestExec(t *testing.T) {
	for _, tt := range []struct {
		code int
		err  error
		want Result
	}{{0, nil, Success}, {1, nil, Failure}, {0, errors.New("no such program"), Unknown}} {
		got, text := Exec(func(context.Context) (int, string, error) { return tt.code, "out", tt.err })(t.Context())
		if got != tt.want || text == "" {
			t.Errorf("code %d, %v: %v %q, want %v", tt.code, tt.err, got, text, tt.want)
		}
	}
}

func target(t *testing.T, s *httptest.Server, path string) HTTP {
	t.Helper()
	u, err := url.Parse(s.URL)
	if err != nil {
		t.Fatal(err)
	}
	port, err := strconv.Atoi(u.Port())
	if err != nil {
		t.Fatal(err)
	}
	return HTTP{Scheme: u.Scheme, Host: u.Hostname(), Port: port, Path: path, Agent: "kube-probe/1.34"}
}

func TestHTTP(t *testing.T) {
	testkit.Leaks(t)
	mux := http.NewServeMux()
	mux.HandleFunc("/code/", func(w http.ResponseWriter, r *http.Request) {
		code, _ := strconv.Atoi(r.URL.Path[len("/code/"):])
		w.WriteHeader(code)
		fmt.Fprint(w, "body")
	})
	mux.HandleFunc("/here", func(w http.ResponseWriter, r *http.Request) { http.Redirect(w, r, "/code/200", http.StatusFound) })
	mux.HandleFunc("/there", func(w http.ResponseWriter, r *http.Request) {
		http.Redirect(w, r, "http://elsewhere.invalid/", http.StatusFound)
	})
	mux.HandleFunc("/round", func(w http.ResponseWriter, r *http.Request) { http.Redirect(w, r, "/round", http.StatusFound) })
	mux.HandleFunc("/slow", func(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() })
	mux.HandleFunc("/big", func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, strings.Repeat("x", 20<<10)) })
	mux.HandleFunc("/echo", func(w http.ResponseWriter, r *http.Request) {
		fmt.Fprint(w, r.Host, " ", r.Header.Get("User-Agent"), " ", r.Header.Get("Accept"), " ", r.Header.Get("X-Two"), " ", r.URL.RawQuery)
	})
	mux.HandleFunc("/given", func(w http.ResponseWriter, r *http.Request) {
		fmt.Fprintf(w, "%q %q %q %t", r.Header["Accept"], r.Header["User-Agent"], r.Header["X-Two"],
			strings.HasPrefix(r.Host, "127.0.0.1:"))
	})
	for _, start := range []func(http.Handler) *httptest.Server{httptest.NewServer, httptest.NewTLSServer} {
		s := start(mux)
		defer s.Close()
		for _, tt := range []struct {
			path string
			want Result
			text string
		}{
			{"/code/200", Success, "body"}, {"/code/399", Warning, ""}, {"/code/400", Failure, "HTTP probe failed with statuscode: 400"},
			{"/code/503", Failure, "statuscode: 503"}, {"/here", Success, "body"}, {"/there", Warning, "Probe terminated redirects"},
			{"/round", Failure, "stopped after 10 redirects"}, {"/slow", Failure, "deadline exceeded"}, {"/big", Success, "xxx"},
		} {
			limit := time.Minute
			if tt.path == "/slow" {
				limit = 200 * time.Millisecond
			}
			ctx, cancel := context.WithTimeout(t.Context(), limit)
			got, text := target(t, s, tt.path).Check()(ctx)
			cancel()
			if got != tt.want || !strings.Contains(text, tt.text) || len(text) > maxBody {
				t.Errorf("%s%s: %v %.80q, want %v %q", s.URL, tt.path, got, text, tt.want, tt.text)
			}
		}
		h := target(t, s, "/echo?a=b")
		h.Header = http.Header{"host": {"virtual"}, "X-Two": {"2"}}
		if _, body, err := h.Get(t.Context()); err != nil || body != "virtual kube-probe/1.34 */* 2 a=b" {
			t.Errorf("echo: %q, %v", body, err)
		}
		h.Header = http.Header{"User-Agent": {"me"}}
		if _, body, err := h.Get(t.Context()); err != nil || !strings.Contains(body, " me ") {
			t.Errorf("echo: %q, %v", body, err)
		}
		for _, tt := range []struct {
			header http.Header
			want   string
		}{
			{nil, `["*/*"] ["kube-probe/1.34"] [] true`},
			{http.Header{"Accept": {""}, "X-Two": {""}}, `[] ["kube-probe/1.34"] [""] true`},
			{http.Header{"accept": {""}, "user-agent": {""}, "host": {""}}, `[] [] [] true`},
			{http.Header{"Accept": {"text/plain"}, "X-Two": {"1", "2"}}, `["text/plain"] ["kube-probe/1.34"] ["1" "2"] true`},
		} {
			h := target(t, s, "/given")
			h.Header = tt.header
			if _, body, err := h.Get(t.Context()); err != nil || body != tt.want {
				t.Errorf("with the headers %q the program gets %s, %v; want %s", tt.header, body, err, tt.want)
			}
		}
		s.Close()
		if got, text := h.Check()(t.Context()); got != Failure || !strings.Contains(text, "connection refused") {
			t.Errorf("probe of a closed port: %v %q", got, text)
		}
	}
}

func TestTCP(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	if got, text := TCP(l.Addr().String())(t.Context()); got != Success {
		t.Errorf("%v %q", got, text)
	}
	l.Close()
	if got, text := TCP(l.Addr().String())(t.Context()); got != Failure || !strings.Contains(text, "connection refused") {
		t.Errorf("probe of a closed port: %v %q", got, text)
	}
}

func TestGRPC(t *testing.T) {
	testkit.Leaks(t)
	serve := func(s *grpc.Server) string {
		l, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		testkit.Serve(t, s, l)
		return l.Addr().String()
	}
	h := health.NewServer()
	h.SetServingStatus("up", healthv1.HealthCheckResponse_SERVING)
	h.SetServingStatus("down", healthv1.HealthCheckResponse_NOT_SERVING)
	good := grpc.NewServer()
	healthv1.RegisterHealthServer(good, h)
	addr, bare := serve(good), serve(grpc.NewServer())
	l, err := net.Listen("tcp", "127.0.0.1:0") // accepts connections but never answers
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	for _, tt := range []struct {
		addr, service string
		want          Result
		text          string
	}{
		{addr, "up", Success, "service healthy"}, {addr, "", Success, ""},
		{addr, "down", Failure, `service unhealthy (responded with "NOT_SERVING")`},
		{addr, "other", Failure, "health rpc probe failed"}, {bare, "", Failure, "does not implement the grpc health protocol"},
		{"127.0.0.1:1", "", Failure, "failed to connect service"}, {l.Addr().String(), "", Failure, "timeout"},
	} {
		limit := time.Minute
		if tt.text == "timeout" {
			limit = 500 * time.Millisecond
		}
		ctx, cancel := context.WithTimeout(t.Context(), limit)
		got, text := GRPC(tt.addr, tt.service, "kube-probe/1.34")(ctx)
		cancel()
		if got != tt.want || !strings.Contains(text, tt.text) {
			t.Errorf("%s %q: %v %q, want %v %q", tt.addr, tt.service, got, text, tt.want, tt.text)
		}
	}
}

func TestStartWhileTheClockWasAhead(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		began := time.Now()
		Run(ctx, Config{Delay: 5 * time.Second, Period: time.Second, Timeout: time.Second}, began.AddDate(1, 0, 0),
			func(context.Context) (Result, string) { return Success, "" }, func(Outcome) { cancel() })
		if at := time.Since(began); at != 5*time.Second {
			t.Errorf("first check after %v", at)
		}
	})
}

func TestProbesRestDuringAPause(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		start := time.Now()
		from := start.Add(100 * time.Millisecond) // during the first check
		until := start.Add(30 * time.Second)
		cfg := Config{Period: time.Second, Timeout: time.Second, Successes: 1, Failures: 1}
		cfg.PausedSince = func(since time.Time) bool { return time.Now().After(from) && since.Before(until) }
		checks := 0
		hang := func(ctx context.Context) (Result, string) {
			checks++
			<-ctx.Done()
			return Failure, ""
		}
		ctx, cancel := context.WithCancel(t.Context())
		Run(ctx, cfg, start, hang, func(Outcome) { cancel() })
		if took := time.Since(start); checks != 2 || took != 31*time.Second {
			t.Errorf("check %d has counted, after %v; want check 2, after 31s", checks, took)
		}
	})
}

func TestResponseHeadersAreLimited(t *testing.T) {
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Large", strings.Repeat("x", 128<<10))
	}))
	defer s.Close()
	at := s.Listener.Addr().(*net.TCPAddr)
	_, _, err := HTTP{Scheme: "http", Host: at.IP.String(), Port: at.Port}.Get(t.Context())
	if err == nil || !strings.Contains(err.Error(), "headers exceeded") {
		t.Errorf("128 KiB of headers: got %v, want an error about their size", err)
	}
}

func TestHTTPSUsesNoPlainTLSConn(t *testing.T) {
	s := httptest.NewTLSServer(http.NotFoundHandler())
	defer s.Close()
	ctx := httptrace.WithClientTrace(t.Context(), &httptrace.ClientTrace{GotConn: func(info httptrace.GotConnInfo) {
		if _, plain := info.Conn.(*tls.Conn); plain {
			t.Error("got a *tls.Conn, whose Close the server can block; want a connection from tlsclient")
		}
	}})
	at := s.Listener.Addr().(*net.TCPAddr)
	if _, _, err := (HTTP{Scheme: "https", Host: at.IP.String(), Port: at.Port}).Get(ctx); err != nil {
		t.Fatal(err)
	}
}
