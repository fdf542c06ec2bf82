package ingress

import (
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/wherry-project/wherry/internal/routing"
	"github.com/wherry-project/wherry/internal/testkit"
)

func TestStatusPortIsLimited(t *testing.T) {
	testkit.Leaks(t)
	cfg := Config{StateDir: t.TempDir()}
	start(t, &cfg, nil)
	await(t, "http://"+cfg.Status+"/livez", "status 200")
	if got := get("http://" + cfg.Status + "/livez?" + strings.Repeat("x", 16<<10)); !strings.Contains(got, "status 431") {
		t.Errorf("a request of 16 KiB: %.100s, want status %d", got, http.StatusRequestHeaderFieldsTooLarge)
	}
	const excess = 10
	answered := make(chan int64, maxStatusConnections+excess)
	for range cap(answered) {
		c, err := net.DialTimeout("tcp", cfg.Status, time.Minute)
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
		fmt.Fprintf(c, "GET %s?revision=1 HTTP/1.1\r\nHost: a\r\nTransfer-Encoding: chunked\r\n\r\n", routing.AppliedPath)
		go func() {
			n, _ := io.Copy(io.Discard, c)
			answered <- n
		}()
	}
	for range excess { // without a limit, each request gets an answer when it times out
		if n := <-answered; n > 0 {
			t.Fatalf("a connection got %d bytes, want the excess connections to be closed first", n)
		}
	}
}
