package ingress

import (
	"context"
	"crypto/tls"
	"encoding/json"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/wherry-project/wherry/internal/ingress/kube"
	"github.com/wherry-project/wherry/internal/routing"
	"github.com/wherry-project/wherry/internal/testkit"
)

// start runs ingressd with a control plane that sends the updates of a channel. It fills in cfg, except for StateDir,
// and for Log if that is set.
func start(t testing.TB, cfg *Config, updates <-chan routing.Update) (stop func()) {
	api := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		for r.URL.Path == routing.FeedPath {
			select {
			case u := <-updates:
				_ = json.NewEncoder(w).Encode(u)
			case <-time.After(time.Second):
				fmt.Fprintln(w)
			case <-r.Context().Done():
				return
			}
			w.(http.Flusher).Flush()
		}
		http.NotFound(w, r)
	}))
	for _, address := range []*string{&cfg.HTTP, &cfg.HTTPS, &cfg.DNS, &cfg.Status} {
		host := testkit.Loopback()
		*address = netip.AddrPortFrom(host, testkit.FreePort(t, host)).String()
	}
	cfg.API = kube.New(api.URL, api.Client(), func() (string, error) { return "token", nil })
	cfg.Key, cfg.Registry = make([]byte, 32), prometheus.NewRegistry()
	if cfg.Log == nil {
		cfg.Log = slog.New(slog.NewTextHandler(t.Output(), nil))
	}
	cfg.AccessLog = io.Discard
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan error)
	go func() { done <- Run(ctx, *cfg) }()
	stop = sync.OnceFunc(func() {
		cancel()
		if err := <-done; err != nil {
			t.Error(err)
		}
		api.Close()
	})
	t.Cleanup(stop)
	return stop
}

// get returns the status and the body, or the error.
func get(url string) string {
	c := http.Client{Transport: &http.Transport{DisableKeepAlives: true, TLSClientConfig: &tls.Config{InsecureSkipVerify: true}}}
	c.Timeout = 2 * time.Minute
	resp, err := c.Get(url)
	if err != nil {
		return err.Error()
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	return fmt.Sprintf("status %d: %s (%v)", resp.StatusCode, body, err)
}

func await(t testing.TB, url, want string) {
	t.Helper()
	testkit.Eventually(t, 2*time.Minute, func() error {
		if got := get(url); !strings.Contains(got, want) {
			return fmt.Errorf("%s: %s, want %s", url, got, want)
		}
		return nil
	})
}

func TestServesAndComesBackAlone(t *testing.T) {
	testkit.Leaks(t)
	backend := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { _, _ = io.WriteString(w, "page") }))
	defer backend.Close()
	cfg, updates := Config{StateDir: t.TempDir()}, make(chan routing.Update, 2)
	stop := start(t, &cfg, updates)
	status := "http://" + cfg.Status
	await(t, status+"/livez", "status 200")
	await(t, status+"/readyz", "status 503")
	await(t, status+routing.AppliedPath, "status 400")

	updates <- routing.Update{Revision: 1, Full: true}
	await(t, status+"/readyz", "status 200")
	await(t, status+"/metrics", "wherry_ingress_connected 1")
	route := &routing.Route{Target: routing.Target{Backend: "web"}, ConnectTimeout: time.Minute}
	time.AfterFunc(100*time.Millisecond, func() { // the request below has to wait for this update
		updates <- routing.Update{
			Revision: 2,
			Hosts:    map[string]*routing.Host{routing.AnyHost: {Default: route}},
			Backends: map[string]*routing.Backend{"web": {Endpoints: []string{backend.Listener.Addr().String()}}},
		}
	})
	await(t, status+routing.AppliedPath+"?revision=2", "status 200")
	for _, url := range []string{"http://" + cfg.HTTP, "https://" + cfg.HTTPS} {
		if got := get(url); !strings.Contains(got, "status 200: page") {
			t.Errorf("%s, once the revision is applied: %s", url, got)
		}
	}
	stop()

	start(t, &cfg, nil)
	await(t, "http://"+cfg.Status+"/livez", "status 200")
	if got := get("http://" + cfg.HTTP); !strings.Contains(got, "status 200: page") {
		t.Errorf("the first request after a start without the control plane: %s", got)
	}
}

func TestGatewayPortFollowsTheRevision(t *testing.T) {
	testkit.Leaks(t)
	cfg, updates := Config{StateDir: t.TempDir()}, make(chan routing.Update, 1)
	start(t, &cfg, updates)
	await(t, "http://"+cfg.Status+"/livez", "status 200") // until then, the port of cfg.HTTP looks free
	host := netip.MustParseAddrPort(cfg.HTTP).Addr()
	podPort := testkit.FreePort(t, host)
	for i, c := range []struct {
		protocol     routing.ListenerProtocol // empty removes the port
		scheme, want string
	}{{routing.ListenerHTTP, "http", "status 404"}, {routing.ListenerHTTPS, "https", "status 404"}, {"", "http", "connection refused"}} {
		u := routing.Update{Revision: uint64(i + 1), Full: true}
		if c.protocol != "" {
			u.Ports = map[uint16]*routing.Port{podPort: {Number: 80, Listeners: []*routing.Listener{{Protocol: c.protocol}}}}
		}
		updates <- u
		await(t, fmt.Sprint("http://", cfg.Status, routing.AppliedPath, "?revision=", u.Revision), "status 200")
		if got := get(c.scheme + "://" + netip.AddrPortFrom(host, podPort).String()); !strings.Contains(got, c.want) {
			t.Errorf("protocol %q, once the revision is applied: %s, want %s", c.protocol, got, c.want)
		}
	}
}
