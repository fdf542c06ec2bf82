package connbudget

import (
	"crypto/tls"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
)

// listen returns a listener of b, and the configurations of its server and of a client.
func listen(t *testing.T, b *Budget) (l net.Listener, serverTLS, clientTLS *tls.Config) {
	t.Helper()
	example := httptest.NewTLSServer(nil)
	example.Close()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	return b.Listener(l), example.TLS, example.Client().Transport.(*http.Transport).TLSClientConfig
}

// serveHTTPS starts a server that describes each request in its response, and trusts the connection of a request with credentials.
func serveHTTPS(t *testing.T, b *Budget) (address string, clientTLS *tls.Config) {
	t.Helper()
	l, serverTLS, clientTLS := listen(t, b)
	srv := &http.Server{
		TLSConfig: serverTLS,
		HTTP2:     new(http.HTTP2Config),
		ErrorLog:  log.New(io.Discard, "", 0),
		Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			b.Trust(r.Context(), func() bool { return r.Header.Get("Authorization") != "" })
			fmt.Fprintf(w, "%s TLS=%t charged=%t", r.Proto, r.TLS.HandshakeComplete, b.connOf(r.Context()) != nil)
		}),
	}
	go ServeTLS(srv, l)
	t.Cleanup(func() { srv.Close() })
	return l.Addr().String(), clientTLS
}

func TestServeTLS(t *testing.T) {
	address, clientTLS := serveHTTPS(t, New(128<<20))
	for _, tt := range []struct {
		scheme string
		http2  bool
		want   string
	}{
		{"https", false, "HTTP/1.1 TLS=true charged=true"},
		{"https", true, "HTTP/2.0 TLS=true charged=true"},
		{"http", false, "Client sent an HTTP request to an HTTPS server."},
	} {
		client := http.Client{Transport: &http.Transport{TLSClientConfig: clientTLS.Clone(), ForceAttemptHTTP2: tt.http2}}
		resp, err := client.Get(tt.scheme + "://" + address)
		if err != nil {
			t.Fatal(err)
		}
		body, err := io.ReadAll(resp.Body)
		resp.Body.Close()
		if got := strings.TrimSpace(string(body)); got != tt.want || err != nil {
			t.Errorf("%s, HTTP/2=%t: got %q, %v; want %q", tt.scheme, tt.http2, got, err, tt.want)
		}
	}
}
