package kubeapi_test

import (
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"net/http/httptest"
	"net/url"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/client-go/util/cert"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/apiserver/aggregation"
	"github.com/wherry-project/wherry/internal/apiserver/authn"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/kubeapi"
	"github.com/wherry-project/wherry/internal/pki"
	"github.com/wherry-project/wherry/internal/testkit"
)

// TestAggregatedAPIs checks that an aggregated group is served like a built-in group, and that an
// unreachable server affects only its own group.
func TestAggregatedAPIs(t *testing.T) {
	ca, key, err := cert.GenerateSelfSignedCertKey("wardle.demo.svc", nil, nil)
	if err != nil {
		t.Fatal(err)
	}
	pair, err := tls.X509KeyPair(ca, key)
	if err != nil {
		t.Fatal(err)
	}
	var deleted atomic.Value
	other := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Type", "application/json")
		if r.URL.Path == "/apis/wardle.example.com/v1" {
			fmt.Fprint(w, `{"kind": "APIResourceList", "apiVersion": "v1", "groupVersion": "wardle.example.com/v1", "resources": [
				{"name": "flunders", "singularName": "flunder", "namespaced": true, "kind": "Flunder", "verbs": ["list", "delete"]},
				{"name": "flunders/status", "namespaced": true, "kind": "Flunder", "verbs": ["get"]}]}`)
			return
		}
		if strings.HasSuffix(r.URL.Path, "/moved") {
			http.Redirect(w, r, "https://example.com/", http.StatusTemporaryRedirect)
			return
		}
		if strings.Contains(r.URL.Path, "/namespaces/odd/") {
			fmt.Fprint(w, `{"items": [{"metadata": {"name": "../../demo/flunders/a"}}]}`)
			return
		}
		if r.URL.Query().Has("timeout") {
			stream(w, r)
			return
		}
		if rest, ok := strings.CutPrefix(r.URL.Path, "/apis/wardle.example.com/v1/namespaces/old/"); ok {
			deleted.Store(r.Method + " " + rest)
			fmt.Fprint(w, `{"items": [{"metadata": {"name": "a"}}]}`)
			return
		}
		if strings.HasSuffix(r.URL.Path, "/missing") {
			w.WriteHeader(http.StatusNotFound)
			fmt.Fprint(w, `{"kind": "Status", "status": "Failure", "message": "no such flunder", "reason": "NotFound", "code": 404}`)
			return
		}
		if r.URL.Path == "/apis/wardle.example.com/v1/namespaces/demo/pods/*/rps" {
			fmt.Fprintf(w, `{"query": %q, "user": %q}`, r.URL.RawQuery, r.Header["X-Remote-User"])
			return
		}
		fmt.Fprintf(w, "%s %s as %s %s with %q, %q, %d", r.Method, r.URL, r.Header["X-Remote-User"], r.Header["X-Remote-Group"],
			r.Header["Authorization"], r.Header["X-Remote-Extra-A"], len(r.TLS.PeerCertificates))
	}))
	other.TLS = &tls.Config{Certificates: []tls.Certificate{pair}, ClientAuth: tls.RequireAnyClientCert}
	other.Config.ErrorLog = log.New(io.Discard, "", 0)
	other.StartTLS()
	t.Cleanup(other.Close)
	var apis *aggregation.APIs
	reveal := func(cfg *kubeapi.Config) { apis = cfg.Aggregated }
	c := start(t, options{config: reveal, dial: func(ctx context.Context, _, name string, _ int32) (net.Conn, error) {
		if name != "wardle" {
			return nil, apierr.Unavailable("no endpoints available for service %q", name)
		}
		return (&net.Dialer{}).DialContext(ctx, "tcp", other.Listener.Addr().String())
	}})
	for _, name := range []string{"wardle", "broken"} {
		const service = `{"metadata": {"name": %q}, "spec": {"ports": [{"port": 443}]}}`
		c.do(t, "POST", "/api/v1/namespaces/demo/services", fmt.Sprintf(service, name))
		const group = `{"metadata": {"name": "v1.%[1]s.example.com"}, "spec": {"group": "%[1]s.example.com", "version": "v1",
			"groupPriorityMinimum": 2000, "versionPriority": 200, "caBundle": %[2]s, "service": {"namespace": "demo", "name": "%[1]s"}}}`
		got := c.do(t, "POST", "/apis/apiregistration.k8s.io/v1/apiservices", fmt.Sprintf(group, name, quoted(t, ca)))
		if got.StatusCode != http.StatusCreated {
			t.Fatalf("create %s: %d %s, want 201", name, got.StatusCode, got.text)
		}
	}
	const flunder = "/apis/wardle.example.com/v1/namespaces/demo/flunders/a"
	discovery := "Accept: application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList"
	testkit.Eventually(t, time.Minute, func() error {
		if got := c.do(t, "GET", flunder, ""); got.StatusCode != http.StatusOK {
			return fmt.Errorf("%d %s", got.StatusCode, got.text)
		}
		return nil
	})
	if got := c.do(t, "GET", "/apis", "", discovery).text; !strings.Contains(got, `"resource":"flunders"`) {
		t.Errorf("a resource that was reached is not in /apis: %s", got)
	}
	testkit.Eventually(t, time.Minute, func() error {
		got := c.do(t, "GET", "/apis", "", discovery).text
		for _, want := range []string{
			`"resource":"flunders"`, `"subresource":"status"`, `"name":"broken.example.com"`, `"freshness":"Stale"`, `"name":"apps"`,
		} {
			if !strings.Contains(got, want) {
				return errors.New("/apis lacks " + want)
			}
		}
		for name, want := range map[string]string{"wardle": `"reason": "Passed"`, "broken": `"reason": "MissingEndpoints"`} {
			got := c.do(t, "GET", "/apis/apiregistration.k8s.io/v1/apiservices/v1."+name+".example.com?pretty=true", "").text
			if !strings.Contains(got, want) {
				return fmt.Errorf("%s: no %s in %s", name, want, got)
			}
		}
		return nil
	})
	got := c.do(t, "PATCH", flunder+"?x=y", "{}", "Authorization: Basic x", "X-Remote-User: root", "X-Remote-Extra-A: b")
	if want := "PATCH " + flunder + "?x=y as [kubernetes-admin] [system:masters system:authenticated]" +
		" with [], [], 1"; got.text != want {
		t.Errorf("answer %q, want %q", got.text, want)
	}
	for _, path := range []string{"flunders?watch=true&", "flunders/a/exec?", "vms/a/console?"} {
		headers := []string{"Connection: Upgrade", "Upgrade: x"}
		if strings.Contains(path, "watch") {
			headers = nil
		}
		client := c.http(t, c.admin)
		client.Transport.(*http.Transport).ForceAttemptHTTP2 = false
		got := c.doAs(t, client, "GET", "/apis/wardle.example.com/v1/namespaces/demo/"+path+"timeout=100ms", "", headers...)
		if got.text != "early, late" {
			t.Errorf("%s: stream %d %q", path, got.StatusCode, got.text)
		}
	}
	var answer struct {
		Query string
		User  []string
	}
	wardle, bob := schema.GroupVersion{Group: "wardle.example.com", Version: "v1"}, api.User{Name: "bob"}
	found, err := apis.Get(t.Context(), bob, wardle, "namespaces/demo/pods/*/rps", url.Values{"a": {"b c"}}, &answer)
	if err != nil || !found || answer.Query != "a=b+c" || !slices.Equal(answer.User, []string{"bob"}) {
		t.Errorf("%v, %v, %+v", found, err, answer)
	}
	_, err = apis.Get(t.Context(), bob, wardle, "missing", nil, &answer)
	if apierr.KindOf(err) != apierr.ErrNotFound || errors.Is(err, apierr.ErrNotFound) || err.Error() != "no such flunder" {
		t.Errorf("%v: want the server's error, marked as foreign", err)
	}
	left, err := apis.Empty(t.Context(), bob, "old")
	if err != nil || left["flunders.wardle.example.com"] != 1 || deleted.Load() != "DELETE flunders/a" {
		t.Errorf("empty a namespace: %v, %v; the last request was %v", left, err, deleted.Load())
	}
	if left, err := apis.Empty(t.Context(), bob, "demo"); err != nil || len(left) > 0 {
		t.Errorf("empty the server's own namespace: %v, %v", left, err)
	}
	if _, err := apis.Empty(t.Context(), bob, "odd"); err == nil || !strings.Contains(err.Error(), "invalid name") {
		t.Errorf("empty a namespace with a path as a name: %v", err)
	}
	if got := c.do(t, "GET", flunder+"/moved", ""); got.StatusCode != http.StatusServiceUnavailable || got.Header.Get("Location") != "" {
		t.Errorf("a redirect of the server: %d %v", got.StatusCode, got.Header)
	}
	apps := schema.GroupVersion{Group: "apps", Version: "v1"}
	if found, err := apis.Get(t.Context(), bob, apps, "x", nil, &answer); found || err != nil {
		t.Errorf("a group of this server: %v, %v", found, err)
	}
	if got := c.do(t, "GET", "/apis/broken.example.com/v1/x", ""); got.StatusCode != http.StatusServiceUnavailable {
		t.Errorf("the broken server's group: %d %s", got.StatusCode, got.text)
	}
	if got := c.doAs(t, c.http(t), "GET", flunder, ""); got.StatusCode != http.StatusForbidden {
		t.Errorf("an anonymous user: %d %s", got.StatusCode, got.text)
	}
	// Everybody may read non-resource paths below /apis.
	user := c.http(t, c.certificate(t, pki.Request{User: "jane", Life: time.Hour}))
	for path, code := range map[string]int{"": 200, "/flunders/a/port/80/tcp": 403, "//flunders": 404} {
		if got := c.doAs(t, user, "GET", "/apis/wardle.example.com/v1"+path, ""); got.StatusCode != code {
			t.Errorf("a user without permissions gets %s: %d %s, want %d", path, got.StatusCode, got.text, code)
		}
	}
}

// Every pod may read discovery. A request that could wait would occupy one of the few connections to the server's namespace.
func TestDiscoveryHoldsNoConnectionToAnExtension(t *testing.T) {
	other := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.ContentLength != 0 {
			t.Errorf("%s: the server has to wait for the client's body", r.URL.Path)
		}
		fmt.Fprint(w, `{"kind": "APIResourceList", "apiVersion": "v1", "groupVersion": "wardle.example.com/v1", "resources": []}`)
	}))
	t.Cleanup(other.Close)
	c := start(t, options{
		config: func(cfg *kubeapi.Config) {
			cfg.Hold = func(ctx context.Context, _ *tls.ConnectionState) (context.Context, func()) {
				t.Error("the request has neither a slot nor a time limit")
				return ctx, func() {}
			}
		},
		dial: func(ctx context.Context, _, _ string, _ int32) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, "tcp", other.Listener.Addr().String())
		},
	})
	c.do(t, "POST", "/api/v1/namespaces/demo/services", `{"metadata": {"name": "wardle"}, "spec": {"ports": [{"port": 443}]}}`)
	c.do(t, "POST", "/apis/apiregistration.k8s.io/v1/apiservices", `{"metadata": {"name": "v1.wardle.example.com"}, "spec": {
		"group": "wardle.example.com", "version": "v1", "groupPriorityMinimum": 2000, "versionPriority": 200,
		"insecureSkipTLSVerify": true, "service": {"namespace": "demo", "name": "wardle"}}}`)
	client := c.http(t, c.certificate(t, pki.Request{User: "jane", Life: pki.UserLife}))
	client.Transport.(*http.Transport).ForceAttemptHTTP2 = false
	testkit.Eventually(t, time.Minute, func() error {
		got := c.doAs(t, client, "GET", "/apis/wardle.example.com/v1", "{}", "Connection: Upgrade", "Upgrade: x")
		if got.StatusCode != http.StatusOK {
			return fmt.Errorf("%d %s", got.StatusCode, got.text)
		}
		return nil
	})
}

// stream writes a part of its answer after the timeout of the request, also on an upgraded connection.
func stream(w http.ResponseWriter, r *http.Request) {
	timeout, err := time.ParseDuration(r.URL.Query().Get("timeout"))
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	out, flush := io.Writer(w), http.NewResponseController(w).Flush
	if r.Header.Get("Upgrade") != "" {
		conn, buf, err := http.NewResponseController(w).Hijack()
		if err != nil {
			http.Error(w, err.Error(), http.StatusInternalServerError)
			return
		}
		defer conn.Close()
		out, flush = buf, buf.Flush
		fmt.Fprint(out, "HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: x\r\n\r\n")
	}
	fmt.Fprint(out, "early, ")
	_ = flush() // a failure shows up as missing data at the client
	time.Sleep(5 * timeout)
	fmt.Fprint(out, "late")
	_ = flush()
}

func quoted(t *testing.T, b []byte) string {
	t.Helper()
	text, err := json.Marshal(b)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

// unreadResponse is the ResponseWriter of a client that does not read.
type unreadResponse struct {
	http.ResponseWriter
	writing func()
}

func (w unreadResponse) Write(p []byte) (int, error) {
	w.writing()
	return len(p), nil
}

// countedConn reports that it is closed.
type countedConn struct {
	net.Conn
	closed func()
}

func (c countedConn) Close() error {
	c.closed()
	return c.Conn.Close()
}

func TestDiscoveryUsesFewConnectionsToAnExtension(t *testing.T) {
	const requests, few = 60, 20
	other := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		fmt.Fprint(w, `{"kind": "APIResourceList", "groupVersion": "wardle.example.com/v1"}`, strings.Repeat(" ", 64<<10))
	}))
	t.Cleanup(other.Close)
	var cfg kubeapi.Config
	var open atomic.Int32
	c := start(t, options{
		config: func(g *kubeapi.Config) { cfg = *g },
		dial: func(ctx context.Context, _, _ string, _ int32) (net.Conn, error) {
			conn, err := new(net.Dialer).DialContext(ctx, "tcp", other.Listener.Addr().String())
			if err != nil {
				return nil, err
			}
			open.Add(1)
			return countedConn{conn, sync.OnceFunc(func() { open.Add(-1) })}, nil
		},
	})
	c.do(t, "POST", "/api/v1/namespaces/demo/services", `{"metadata": {"name": "wardle"}, "spec": {"ports": [{"port": 443}]}}`)
	c.do(t, "POST", "/apis/apiregistration.k8s.io/v1/apiservices", `{"metadata": {"name": "v1.wardle.example.com"}, "spec": {
		"group": "wardle.example.com", "version": "v1", "groupPriorityMinimum": 2000, "versionPriority": 200,
		"insecureSkipTLSVerify": true, "service": {"namespace": "demo", "name": "wardle"}}}`)
	testkit.Eventually(t, time.Minute, func() error {
		if !cfg.Aggregated.Listed("wardle.example.com", "v1") {
			return errors.New("the extension is not listed")
		}
		return nil
	})
	cfg.Registry = nil
	cfg.User = func(*http.Request) (api.User, error) { return authn.Known(api.User{Name: "jane"}), nil }
	server := kubeapi.New(cfg)

	var running, blocked sync.WaitGroup
	read := make(chan struct{})
	blocked.Add(requests)
	for range requests {
		running.Go(func() {
			w := unreadResponse{httptest.NewRecorder(), sync.OnceFunc(func() { blocked.Done(); <-read })}
			server.ServeHTTP(w, httptest.NewRequestWithContext(t.Context(), http.MethodGet, "/apis/wardle.example.com/v1", nil))
		})
	}
	blocked.Wait()
	defer running.Wait()
	defer close(read)
	// A request that gets another request's connection leaves its own attempt behind, which net/http closes after the handshake.
	testkit.Eventually(t, 30*time.Second, func() error {
		if n := open.Load(); n > few {
			return fmt.Errorf("clients that do not read hold %d connections, want at most %d", n, few)
		}
		return nil
	})
}
