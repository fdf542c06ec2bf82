package connbudget

import (
	"bytes"
	"crypto/tls"
	"fmt"
	"io"
	"net"
	"slices"
	"strings"
	"testing"

	"golang.org/x/net/http2"
	"golang.org/x/net/http2/hpack"
	"google.golang.org/grpc"
)

func TestHeadersAreInspected(t *testing.T) {
	cookie := hpack.HeaderField{Name: "cookie", Value: strings.Repeat("a", 3900)}
	cookies := slices.Repeat([]hpack.HeaderField{cookie}, 60)
	token := hpack.HeaderField{Name: "authorization", Value: strings.Repeat("a", 128<<10)}
	var groups []hpack.HeaderField
	for i := range 2000 {
		groups = append(groups, hpack.HeaderField{Name: "impersonate-group", Value: fmt.Sprint("team-", i)})
	}
	// Both servers refuse this request without a handler, and would hold the refusal for as long as the client does not read.
	refused := []hpack.HeaderField{cookie, {Name: "te", Value: "gzip"}}
	h2 := []string{"h2"}
	for _, tt := range []struct {
		name      string
		serve     func(*testing.T, *Budget) (string, *tls.Config)
		alpn      []string
		requests  [][]hpack.HeaderField
		staysOpen bool
	}{
		{"a large token", serveHTTPS, h2, [][]hpack.HeaderField{{token}}, true},
		{"many groups", serveHTTPS, h2, [][]hpack.HeaderField{groups}, true},
		{"the same cookie in each request", serveHTTPS, h2, slices.Repeat([][]hpack.HeaderField{{cookie}}, 100), true},
		{"a repeated cookie", serveHTTPS, h2, [][]hpack.HeaderField{cookies}, false},
		{"a repeated cookie without ALPN", serveHTTPS, nil, [][]hpack.HeaderField{cookies}, false},
		{"a repeated cookie of a trusted client", serveHTTPS, h2, [][]hpack.HeaderField{{token}, cookies, cookies}, true},
		{"requests that reach no handler", serveHTTPS, h2, slices.Repeat([][]hpack.HeaderField{refused}, 1000), false},
		{"gRPC: a large token", serveGRPC, h2, [][]hpack.HeaderField{{token}}, true},
		{"gRPC: a repeated cookie", serveGRPC, h2, [][]hpack.HeaderField{cookies}, false},
		{"gRPC: requests that reach no handler", serveGRPC, h2, slices.Repeat([][]hpack.HeaderField{refused}, 1000), false},
	} {
		address, clientTLS := tt.serve(t, New(32<<20))
		clientTLS.NextProtos = tt.alpn
		c, err := tls.Dial("tcp", address, clientTLS)
		if err != nil {
			t.Fatal(err)
		}
		if staysOpen := exchange(c, tt.requests); staysOpen != tt.staysOpen {
			t.Errorf("%s: open=%t, want %t", tt.name, staysOpen, tt.staysOpen)
		}
		c.Close()
	}
}

// After a failed write, net/http closes the connection but continues to read. TLS may have buffered a thousand requests.
func TestClosedConnectionYieldsNoBufferedFrames(t *testing.T) {
	socket := connect(t, New(1<<20), "192.0.2.1").served
	secure := inspect(buffered{socket, strings.NewReader(http2.ClientPreface)}, socket)
	secure.Close()
	if n, err := secure.Read(make([]byte, 100)); n != 0 || err == nil {
		t.Errorf("Read = %d, %v; want an error", n, err)
	}
}

// buffered is a connection whose reads succeed after Close.
type buffered struct {
	net.Conn
	bytes io.Reader
}

func (b buffered) Read(p []byte) (int, error) { return b.bytes.Read(p) }

func serveGRPC(t *testing.T, b *Budget) (address string, clientTLS *tls.Config) {
	t.Helper()
	l, serverTLS, clientTLS := listen(t, b)
	srv := grpc.NewServer(TLS(serverTLS), grpc.MaxHeaderListSize(MaxHeaderBytes))
	go srv.Serve(l)
	t.Cleanup(srv.Stop)
	return l.Addr().String(), clientTLS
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
		framer.WriteHeaders(http2.HeadersFrameParam{StreamID: stream, BlockFragment: block.Next(maxFrameSize), EndStream: true})
		for block.Len() > 0 {
			framer.WriteContinuation(stream, false, block.Next(maxFrameSize))
		}
		framer.WriteContinuation(stream, true, nil)
		if !awaitResponse(framer) {
			return false
		}
	}
	return true
}

// awaitResponse reads frames, and reports whether the server responds or resets a stream before the connection ends.
func awaitResponse(framer *http2.Framer) bool {
	for {
		frame, err := framer.ReadFrame()
		if err != nil {
			return false
		}
		if frame.Header().Type == http2.FrameHeaders || isRefusal(frame) {
			return true
		}
	}
}

// isRefusal ignores the reset with which gRPC follows a response.
func isRefusal(frame http2.Frame) bool {
	reset, ok := frame.(*http2.RSTStreamFrame)
	return ok && reset.ErrCode != http2.ErrCodeNo
}
