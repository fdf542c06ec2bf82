package probes

import (
	"context"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/wherry-project/wherry/internal/testkit/faketime"
)

func TestChecksReadLittle(t *testing.T) {
	redirects := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Large", strings.Repeat("x", 50<<10))
		http.Redirect(w, r, "/", http.StatusFound)
	}))
	defer redirects.Close()
	at := redirects.Listener.Addr().(*net.TCPAddr)

	frames, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	var serving sync.WaitGroup
	defer serving.Wait()
	defer frames.Close()
	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
	defer cancel()
	serving.Go(func() {
		conn, err := frames.Accept()
		if err != nil {
			return
		}
		defer conn.Close()
		const settings, unknownFrame = "\x00\x00\x00\x04\x00\x00\x00\x00\x00", "\x00\x00\x00\xff\x00\x00\x00\x00\x00"
		_, _ = conn.Write([]byte(settings + strings.Repeat(unknownFrame, maxReceived/4))) // fails when the client gives up
		<-ctx.Done()
	})

	for _, check := range []Check{HTTP{Scheme: "http", Host: at.IP.String(), Port: at.Port}.Check(), GRPC(frames.Addr().String(), "", "")} {
		if result, output := check(ctx); result != Failure || !strings.Contains(output, errBudget.Error()) {
			t.Errorf("got %v, %q; want a failure that says %q", result, output, errBudget)
		}
	}
}

func TestWaitForASlotIsNoTimeout(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		const takes = 900 * time.Millisecond
		cfg := Config{Period: time.Hour, Timeout: time.Second, Slots: NewSlots()}
		check := func(ctx context.Context) (Result, string) {
			time.Sleep(takes)
			if ctx.Err() != nil {
				return Failure, ""
			}
			return Success, ""
		}
		ctx, cancel := context.WithCancel(t.Context())
		var running sync.WaitGroup
		defer running.Wait()
		defer cancel()
		results := make(chan Result)
		began := time.Now()
		for range 2 * maxRunning {
			running.Go(func() { Run(ctx, cfg, began, check, func(o Outcome) { results <- o.Result }) })
		}
		for range 2 * maxRunning {
			if got := <-results; got != Success {
				t.Errorf("got %v", got)
			}
		}
		if took := time.Since(began); took != 2*takes {
			t.Errorf("the checks took %v, want two rounds of %v", took, takes)
		}
	})
}

func TestLargeRequestIsNotSent(t *testing.T) {
	long := strings.Repeat("x", maxRequest)
	for _, h := range []HTTP{{Path: "/" + long}, {Header: http.Header{"Large": {long}}}, {Header: http.Header{"A": make([]string, 5000)}}} {
		if _, _, err := h.Get(t.Context()); err == nil || !strings.Contains(err.Error(), "shorten them") {
			t.Errorf("got %.100v, want an error about the size", err)
		}
	}
}

func TestLongRedirectIsNotFollowed(t *testing.T) {
	first := httptest.NewRequest(http.MethodGet, "/", nil)
	next := httptest.NewRequest(http.MethodGet, "/"+strings.Repeat("x", maxRequest), nil)
	if err := sameHost(next, []*http.Request{first}); err == nil {
		t.Error("the redirect is followed")
	}
}
