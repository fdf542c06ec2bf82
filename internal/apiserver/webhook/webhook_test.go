package webhook

import (
	"bufio"
	"bytes"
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
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"k8s.io/client-go/util/cert"

	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/base/safejson"
	"github.com/wherry-project/wherry/internal/testkit"
	"github.com/wherry-project/wherry/internal/testkit/faketime"
)

// generous is the time limit of calls that should succeed.
const generous = time.Minute

type message struct {
	Text string `json:"text"`
}

// serve starts a server for the Service demo/hook and returns its address and CA.
func serve(t *testing.T, handler http.HandlerFunc) (address string, ca []byte) {
	t.Helper()
	ca, key, err := cert.GenerateSelfSignedCertKey("hook.demo.svc", []net.IP{net.IPv4(127, 0, 0, 1)}, nil)
	if err != nil {
		t.Fatal(err)
	}
	pair, err := tls.X509KeyPair(ca, key)
	if err != nil {
		t.Fatal(err)
	}
	s := httptest.NewUnstartedServer(handler)
	s.TLS = &tls.Config{Certificates: []tls.Certificate{pair}}
	s.Config.ErrorLog = log.New(io.Discard, "", 0)
	s.StartTLS()
	t.Cleanup(s.Close)
	return s.Listener.Addr().String(), ca
}

// client returns a client for which every Service is at an address, and counts the connections.
func client(t *testing.T, address string, dialled *atomic.Int32) *Client {
	t.Helper()
	testkit.Leaks(t)
	c := New(func(ctx context.Context, namespace, name string, port int32) (net.Conn, error) {
		if namespace != "demo" || name != "hook" || port != 443 && port != 8443 {
			return nil, apierr.Unavailable("no endpoints available for service %q", name)
		}
		dialled.Add(1)
		return (&net.Dialer{}).DialContext(ctx, "tcp", address)
	})
	t.Cleanup(c.Close)
	return c
}

// hook returns a function that returns the server at a path of the Service.
func hook(ca []byte) func(path string) Server {
	return func(path string) Server {
		return Server{Service: &Service{Namespace: "demo", Name: "hook", Path: path}, CABundle: ca}
	}
}

func TestCall(t *testing.T) {
	var dialled atomic.Int32
	address, ca := serve(t, func(w http.ResponseWriter, r *http.Request) {
		var m message
		if err := json.NewDecoder(r.Body).Decode(&m); err != nil || r.Method != http.MethodPost {
			t.Errorf("%s with a body that cannot be read: %v", r.Method, err)
		}
		switch r.URL.Path {
		case "/convert":
			w.Header().Set("Location", "/")
			w.WriteHeader(http.StatusTemporaryRedirect)
		case "/text":
			fmt.Fprint(w, "fine")
		default:
			fmt.Fprintf(w, `{"text":"%s at %s?%s"}`, m.Text, r.URL.Path, r.URL.RawQuery)
		}
	})
	c := client(t, address, &dialled)
	at := hook(ca)
	url := func(host, path string) Server { return Server{URL: "https://" + host + path, CABundle: ca} }
	_, port, _ := strings.Cut(address, ":")
	full := Service{Namespace: "demo", Name: "hook", Port: 8443, Path: "/x/y"}
	for name, tt := range map[string]struct {
		server Server
		want   string // the answer
		err    string
	}{
		"a URL":             {url(address, "/a?b=c"), "hi at /a?b=c&timeout=1m0s", ""},
		"a service":         {at(""), "hi at /?timeout=1m0s", ""},
		"a service's path":  {Server{Service: &full, CABundle: ca}, "hi at /x/y?timeout=1m0s", ""},
		"no slash":          {at("x"), "hi at /x?timeout=1m0s", ""},
		"a redirect":        {at("/convert"), "", `/convert?timeout=1m0s": unexpected status 307 Temporary Redirect: ""`},
		"not JSON":          {at("/text"), "", "decode the answer of https://hook.demo.svc:443/text?timeout=1m0s: invalid character"},
		"another CA":        {Server{Service: at("").Service}, "", "x509: certificate signed by unknown authority"},
		"another name":      {url("localhost:"+port, ""), "", "x509: certificate is valid for"},
		"no CA":             {Server{URL: "https://" + address, CABundle: []byte("x")}, "", "caBundle contains no valid certificate"},
		"no such service":   {Server{Service: &Service{Name: "other"}}, "", `no endpoints available for service "other"`},
		"without TLS":       {Server{URL: "http://" + address}, "", "must begin with https://"},
		"a connection lost": {url(testkit.Refusing(t), ""), "", "connection refused"},
	} {
		t.Run(name, func(t *testing.T) {
			var got message
			err := c.Call(t.Context(), tt.server, generous, message{"hi"}, &got)
			if tt.err != "" {
				if err == nil || !strings.Contains(err.Error(), tt.err) {
					t.Errorf("error %v, want %s", err, tt.err)
				}
				return
			}
			if err != nil || got.Text != tt.want {
				t.Errorf("answer %q, %v, want %q", got.Text, err, tt.want)
			}
		})
	}
}

func TestConnectionsAreReused(t *testing.T) {
	var dialled atomic.Int32
	address, ca := serve(t, func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, `{}`) })
	c := client(t, address, &dialled)
	at := hook(ca)
	const calls = 5
	for range calls {
		if err := c.Call(t.Context(), at(""), generous, message{}, &message{}); err != nil {
			t.Fatal(err)
		}
	}
	// net/http gives up a connection if the end of its request is noticed 50 ms late, as on a busy machine.
	if n := dialled.Load(); n == calls {
		t.Errorf("%d connections for %d calls", n, calls)
	}
}

// A server that does not answer, or not completely, delays a call for no longer than its timeout.
func TestDeadline(t *testing.T) {
	var dialled atomic.Int32
	address, ca := serve(t, func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/slow" {
			fmt.Fprint(w, `{"text":`)
			_ = http.NewResponseController(w).Flush()
		}
		<-t.Context().Done() // if it returned when the client leaves, the client might still read a complete response
	})
	c := client(t, address, &dialled)
	at := hook(ca)
	for _, path := range []string{"/never", "/slow"} {
		err := c.Call(t.Context(), at(path), 50*time.Millisecond, message{}, &message{})
		want := `Post "https://hook.demo.svc:443` + path + `?timeout=50ms": context deadline exceeded`
		if err == nil || err.Error() != want {
			t.Errorf("error %v, want %s", err, want)
		}
		if !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("%s: %v, want DeadlineExceeded", path, err)
		}
	}
}

func TestLongAnswer(t *testing.T) {
	var dialled atomic.Int32
	address, ca := serve(t, func(w http.ResponseWriter, _ *http.Request) {
		chunk := bytes.Repeat([]byte(" "), 1<<20)
		for {
			if _, err := w.Write(chunk); err != nil {
				return
			}
		}
	})
	c := client(t, address, &dialled)
	at := hook(ca)
	err := c.Call(t.Context(), at(""), generous, message{}, &message{})
	if err == nil || !strings.Contains(err.Error(), "the answer is longer than 8388608 bytes") {
		t.Errorf("error %v", err)
	}
}

// An item of three bytes can become a large struct.
func TestItemsOfAnAnswerAreLimited(t *testing.T) {
	var dialled atomic.Int32
	many := make([]struct{}, safejson.MaxItems+1)
	address, ca := serve(t, func(w http.ResponseWriter, _ *http.Request) { _ = json.NewEncoder(w).Encode(many) })
	c := client(t, address, &dialled)
	at := hook(ca)
	var answer []struct{}
	err := c.Call(t.Context(), at(""), generous, message{}, &answer)
	if err == nil || !strings.Contains(err.Error(), "more than 100000 items") || answer != nil {
		t.Errorf("a short request gets %d items and the error %v, want only an error about the limit", len(answer), err)
	}
	if err := c.Call(t.Context(), at(""), generous, many[:1], &answer); err != nil {
		t.Errorf("a request with items gets the error %v, want none", err)
	}
}

func TestStalledServerIsDisconnected(t *testing.T) {
	chain, key, err := cert.GenerateSelfSignedCertKey("hook.demo.svc", nil, nil)
	if err != nil {
		t.Fatal(err)
	}
	pair, err := tls.X509KeyPair(chain, key)
	if err != nil {
		t.Fatal(err)
	}
	tests := []struct {
		name   string
		serve  func(*tls.Conn)
		within time.Duration
	}{
		{"in the handshake", func(*tls.Conn) {}, time.Minute},
		{"after the request", func(conn *tls.Conn) {
			if r, err := http.ReadRequest(bufio.NewReader(conn)); err == nil {
				_, _ = io.Copy(io.Discard, r.Body)
			}
		}, time.Second},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			faketime.Test(t, func(t *testing.T) {
				near, far := net.Pipe()
				defer far.Close()
				go tt.serve(tls.Server(far, &tls.Config{Certificates: []tls.Certificate{pair}, SessionTicketsDisabled: true}))
				c := New(func(context.Context, string, string, int32) (net.Conn, error) { return near, nil })
				s := Server{Service: &Service{Namespace: "demo", Name: "hook"}, Insecure: true}

				start := time.Now()
				err := c.Call(t.Context(), s, time.Second, message{}, &message{})
				if took := time.Since(start); took != time.Second || !errors.Is(err, context.DeadlineExceeded) {
					t.Errorf("Call returned %v after %v, want DeadlineExceeded after 1s", err, took)
				}
				time.Sleep(tt.within)
				if _, err := far.Read(make([]byte, 1)); !errors.Is(err, io.EOF) {
					t.Errorf("the server's Read returned %v after %v, want EOF", err, tt.within)
				}
			})
		})
	}
}
