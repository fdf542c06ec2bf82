package server

import (
	"io"
	"log/slog"
	"maps"
	"net"
	"net/http"
	"slices"
	"testing"

	"github.com/wherry-project/wherry/internal/base/connlimit"
)

func TestUnreadResponsesAreLimited(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	served := make(chan error)
	go func() {
		served <- new(Server).Serve(t.Context(), slog.New(slog.DiscardHandler), Port{Listener: l, Handler: http.NotFoundHandler()})
	}()
	t.Cleanup(func() {
		if err := <-served; err != nil {
			t.Error(err)
		}
	})
	request, err := http.NewRequestWithContext(t.Context(), http.MethodGet, "http://"+l.Addr().String(), nil)
	if err != nil {
		t.Fatal(err)
	}
	connect := func(window int) *http.ClientConn {
		transport := &http.Transport{Protocols: new(http.Protocols), HTTP2: &http.HTTP2Config{MaxReceiveBufferPerStream: window}}
		transport.Protocols.SetUnencryptedHTTP2(true)
		c, err := transport.NewClientConn(t.Context(), "http", request.Host)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { c.Close() })
		return c
	}
	get := func(c *http.ClientConn) io.ReadCloser {
		response, err := c.RoundTrip(request)
		if err != nil {
			t.Fatal(err)
		}
		return response.Body
	}

	// These clients have had more requests than any other, but have read or canceled them.
	reader, canceler := connect(1<<20), connect(1)
	for range 200 {
		if _, err := io.ReadAll(get(reader)); err != nil {
			t.Fatal(err)
		}
		get(canceler).Close()
	}
	var unread io.Reader
	fullest := connect(1)
	for range 100 {
		unread = get(fullest)
	}
	for range maxUnfinished/64 - 1 {
		c := connect(1)
		for range 64 {
			get(c)
		}
	}
	if _, err := io.ReadAll(unread); err == nil {
		t.Error("the connection with the most unread responses is still open")
	}
	get(reader)
	get(canceler)
}

// net/http resets a stream whose headers are malformed, and then still accepts its number and all lower numbers.
func TestRequestsCountAfterAMalformedRequest(t *testing.T) {
	headers := func(stream byte) []byte { return []byte{0, 0, 0, frameHeaders, flagEndStream, 0, 0, 0, stream} }
	reset := func(stream, code byte) []byte { return []byte{0, 0, 4, frameReset, 0, 0, 0, 0, stream, 0, 0, 0, code} }
	const protocolError, internalError = 1, 2
	c := &conn{server: new(Server)}
	c.scanReceived(slices.Concat([]byte(clientPreface), headers(5), headers(1), headers(3), headers(5)))
	for b := range slices.Chunk(slices.Concat(reset(5, protocolError), reset(3, internalError)), 1) {
		c.scanSent(b)
	}
	u := &c.server.unfinished
	want := map[uint32]bool{1: true, 5: true}
	if !maps.Equal(u.conns[c], want) || u.total != len(want) {
		t.Errorf("%d streams count: %v, want %v", u.total, u.conns[c], want)
	}
}

// After an error of the connection, net/http ignores resets, and holds the requests for as long as the client does not read.
func TestResetRequestsCountUntilALaterRequestIsAnswered(t *testing.T) {
	headers := func(stream byte) []byte { return []byte{0, 0, 0, frameHeaders, flagEndStream, 0, 0, 0, stream} }
	reset := []byte{0, 0, 4, frameReset, 0, 0, 0, 0, 1, 0, 0, 0, 0}
	c := &conn{server: new(Server)}
	u := &c.server.unfinished
	c.scanReceived(slices.Concat([]byte(clientPreface), headers(1), headers(3), reset, reset))
	c.scanSent(headers(3))
	if u.total != 1 {
		t.Errorf("%d streams count after the answer to a request from before the reset, want 1", u.total)
	}
	c.scanReceived(headers(5))
	c.scanSent(headers(5))
	if u.total != 0 || len(u.conns[c]) != 0 {
		t.Errorf("%d streams count after the answer to a later request: %v", u.total, u.conns[c])
	}
}

// After a failed write, net/http closes the connection but continues to read.
func TestClosedConnectionYieldsNoBufferedRequests(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	client, err := net.Dial("tcp", l.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	socket, err := connlimit.Listener(l, 10).Accept()
	if err != nil {
		t.Fatal(err)
	}
	c := &conn{Conn: buffered{socket}, socket: socket, server: new(Server)}
	c.server.track(c)
	connContext(t.Context(), c)
	socket.Close()
	if n, err := c.Read(make([]byte, 100)); n != 0 || err == nil {
		t.Errorf("Read = %d, %v; want an error", n, err)
	}
}

// buffered is a connection whose reads succeed after Close.
type buffered struct{ net.Conn }

func (buffered) Read(p []byte) (int, error) { return copy(p, clientPreface), nil }
