package connbudget

import (
	"bytes"
	"crypto/tls"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"

	"golang.org/x/net/http2"
	"golang.org/x/net/http2/hpack"
)

// serve starts a server that describes each request in its response, and trusts the connection of a request with credentials.
func serve(t *testing.T, b *Budget) (address string, clientTLS *tls.Config) {
	t.Helper()
	example := httptest.NewTLSServer(nil)
	example.Close()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	srv := &http.Server{
		TLSConfig:      example.TLS,
		MaxHeaderBytes: 256 << 10,
		ErrorLog:       log.New(io.Discard, "", 0),
		Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			b.Trust(r.Context(), func() bool { return r.Header.Get("Authorization") != "" })
			fmt.Fprintf(w, "%s TLS=%t charged=%t", r.Proto, r.TLS.HandshakeComplete, b.connOf(r.Context()) != nil)
		}),
	}
	go ServeTLS(srv, b.Listener(l))
	t.Cleanup(func() { srv.Close() })
	return l.Addr().String(), example.Client().Transport.(*http.Transport).TLSClientConfig
}

func TestHeadersAreInspected(t *testing.T) {
	cookie := hpack.HeaderField{Name: "cookie", Value: strings.Repeat("a", 3900)}
	cookies := slices.Repeat([]hpack.HeaderField{cookie}, 60)
	token := hpack.HeaderField{Name: "authorization", Value: strings.Repeat("a", 128<<10)}
	var groups []hpack.HeaderField
	for i := range 2000 {
		groups = append(groups, hpack.HeaderField{Name: "impersonate-group", Value: fmt.Sprint("team-", i)})
	}
	// net/http refuses this request without a handler, and would hold it for as long as the client does not read.
	refused := []hpack.HeaderField{cookie, {Name: "connection", Value: "close"}}
	for _, tt := range []struct {
		name     string
		alpn     []string
		requests [][]hpack.HeaderField
		isServed bool
	}{
		{"a large token", []string{"h2"}, [][]hpack.HeaderField{{token}}, true},
		{"many groups", []string{"h2"}, [][]hpack.HeaderField{groups}, true},
		{"the same cookie in each request", []string{"h2"}, slices.Repeat([][]hpack.HeaderField{{cookie}}, 100), true},
		{"a repeated cookie", []string{"h2"}, [][]hpack.HeaderField{cookies}, false},
		{"a repeated cookie without ALPN", nil, [][]hpack.HeaderField{cookies}, false},
		{"a repeated cookie of a trusted client", []string{"h2"}, [][]hpack.HeaderField{{token}, cookies, cookies}, true},
		{"requests that reach no handler", []string{"h2"}, slices.Repeat([][]hpack.HeaderField{refused}, 1000), false},
	} {
		address, clientTLS := serve(t, New(4<<20))
		clientTLS.NextProtos = tt.alpn
		c, err := tls.Dial("tcp", address, clientTLS)
		if err != nil {
			t.Fatal(err)
		}
		if isServed := exchange(c, tt.requests); isServed != tt.isServed {
			t.Errorf("%s: served=%t, want %t", tt.name, isServed, tt.isServed)
		}
		c.Close()
	}
}

// exchange sends one HTTP/2 request after the other, and reports whether all were answered.
func exchange(c net.Conn, requests [][]hpack.HeaderField) bool {
	io.WriteString(c, http2.ClientPreface)
	framer := http2.NewFramer(c, c)
	framer.WriteSettings()
	var block bytes.Buffer
	encoder := hpack.NewEncoder(&block)
	for i, fields := range requests {
		block.WriteString("\x82\x87\x84") // GET, https, /
		for _, field := range fields {
			encoder.WriteField(field)
		}
		stream := uint32(2*i + 1)
		framer.WriteHeaders(http2.HeadersFrameParam{StreamID: stream, BlockFragment: block.Next(MaxFrameSize), EndStream: true})
		for block.Len() > 0 {
			framer.WriteContinuation(stream, false, block.Next(MaxFrameSize))
		}
		framer.WriteContinuation(stream, true, nil)
		if !awaitResponse(framer) {
			return false
		}
	}
	return true
}

// awaitResponse reads frames, and reports whether a response begins before the connection ends.
func awaitResponse(framer *http2.Framer) bool {
	for {
		frame, err := framer.ReadFrame()
		if err != nil {
			return false
		}
		if frame.Header().Type == http2.FrameHeaders {
			return true
		}
	}
}

func TestServeTLS(t *testing.T) {
	address, clientTLS := serve(t, New(128<<20))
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
