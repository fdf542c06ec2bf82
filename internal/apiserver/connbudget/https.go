package connbudget

import (
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"io"
	"net"
	"net/http"
	"runtime"
	"sync"

	"golang.org/x/net/http2"
	"golang.org/x/net/http2/hpack"
)

// MaxFrameSize is the size of the largest HTTP/2 frame that ServeTLS accepts from an untrusted client: the default of RFC 9113.
const MaxFrameSize = 16 << 10

// The names and values of an untrusted request's headers may take maxExpansion times their compressed size, plus twice HPACK's table.
// Only a request that repeats a large header exceeds that.
const (
	maxExpansion = 4
	hpackTable   = 4 << 10
)

var errExpansion = errors.New("the request's compressed headers expand too much")

// ServeTLS is like srv.ServeTLS, but inspects the HTTP/2 frames of the untrusted connections of l before net/http reads them. A hundred
// bytes can stand for headers that cost net/http 240 KiB and 10 ms, before it calls a handler or without any handler.
//
// ServeTLS replaces the Protocols, ConnContext and Handler of srv. The fields TLSConfig, MaxHeaderBytes and ErrorLog must be set.
func ServeTLS(srv *http.Server, l net.Listener) error {
	config := srv.TLSConfig.Clone()
	config.NextProtos = []string{"h2", "http/1.1"}
	srv.Protocols = new(http.Protocols)
	srv.Protocols.SetHTTP1(true)
	srv.Protocols.SetUnencryptedHTTP2(true)
	srv.ConnContext = func(ctx context.Context, c net.Conn) context.Context {
		return context.WithValue(ctx, plaintextKey{}, c)
	}
	next := srv.Handler
	srv.Handler = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		r.TLS = &r.Context().Value(plaintextKey{}).(*plaintext).state
		next.ServeHTTP(w, r)
	})
	return srv.Serve(tlsListener{Listener: l, config: config, server: srv})
}

// plaintextKey is the context key of a request's *plaintext.
type plaintextKey struct{}

type tlsListener struct {
	net.Listener
	config *tls.Config
	server *http.Server
}

// Accept implements net.Listener.
func (l tlsListener) Accept() (net.Conn, error) {
	socket, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	secure := tls.Server(socket, l.config)
	c := &plaintext{Conn: secure, secure: secure, server: l.server}
	c.charged, _ = socket.(*conn)
	c.startOnce = sync.OnceValue(c.start)
	return c, nil
}

// plaintext is the decrypted side of a connection. It has no method ConnectionState, because net/http would then serve only HTTP/1.
type plaintext struct {
	net.Conn
	secure    *tls.Conn
	server    *http.Server
	charged   *conn // nil if the listener has no budget
	startOnce func() error
	state     tls.ConnectionState // set by start

	// framer is nil unless the connection is untrusted and uses HTTP/2. It copies the bytes that it reads to inspected.
	framer    *http2.Framer
	inspected bytes.Buffer
}

// start makes the handshake, and finds out whether the client uses HTTP/2. It runs under net/http's deadline for the first request.
func (c *plaintext) start() error {
	if err := c.secure.Handshake(); err != nil { //nolint:noctx // the deadline ends it
		if header, ok := errors.AsType[tls.RecordHeaderError](err); ok && header.Conn != nil { // the client does not speak TLS
			_, _ = io.WriteString(header.Conn, "HTTP/1.0 400 Bad Request\r\n\r\nClient sent an HTTP request to an HTTPS server.\n")
		}
		c.server.ErrorLog.Printf("TLS handshake error from %s: %v", c.RemoteAddr(), err)
		return err
	}
	c.state = c.secure.ConnectionState()
	if c.charged == nil {
		return nil
	}
	// net/http recognizes HTTP/2 by the preface, whichever protocol the handshake has chosen.
	const method = "PRI "
	if _, err := io.CopyN(&c.inspected, c.secure, int64(len(method))); err != nil || c.inspected.String() != method {
		return err
	}
	c.framer = http2.NewFramer(io.Discard, io.TeeReader(c.secure, &c.inspected))
	c.framer.SetMaxReadFrameSize(MaxFrameSize)
	c.framer.ReadMetaHeaders = hpack.NewDecoder(hpackTable, nil)
	c.framer.MaxHeaderListSize = uint32(2 * c.server.MaxHeaderBytes) // net/http enforces the limit, with the status 431
	_, err := io.CopyN(&c.inspected, c.secure, int64(len(http2.ClientPreface)-len(method)))
	return err
}

// Read implements net.Conn.
func (c *plaintext) Read(p []byte) (int, error) {
	if err := c.startOnce(); err != nil {
		return 0, err
	}
	if c.inspected.Len() == 0 && c.framer != nil {
		if err := c.inspectFrame(); err != nil {
			c.server.ErrorLog.Printf("HTTP/2 connection from %s ended: %v", c.RemoteAddr(), err)
			c.inspected.Reset()
			c.charged.evict()
			return 0, net.ErrClosed
		}
	}
	if c.inspected.Len() == 0 {
		return c.secure.Read(p)
	}
	return c.inspected.Read(p)
}

// inspectFrame reads the next frame into c.inspected and charges its headers. It ends the inspection once the connection is trusted.
func (c *plaintext) inspectFrame() error {
	if c.charged.isTrusted() {
		c.framer = nil
		c.inspected = bytes.Buffer{}
		return nil
	}
	// net/http's reader and its frame loop would otherwise keep the processor for a whole time slice. A flood of connections would
	// then delay Raft, and the handlers that charge their requests.
	runtime.Gosched()
	frame, err := c.framer.ReadFrame()
	if err != nil {
		return err
	}
	headers, ok := frame.(*http2.MetaHeadersFrame)
	if !ok {
		return nil
	}
	text, memory := 0, 0
	for _, field := range headers.Fields {
		text += len(field.Name) + len(field.Value)
		memory += int(field.Size())
	}
	isExpanded := text > maxExpansion*c.inspected.Len()+2*hpackTable
	if isExpanded && !c.charged.isTrusted() { // the client may have gained trust during the wait for this frame
		return errExpansion
	}
	c.charged.charge(memory, 0)
	if c.charged.evicted.Load() { // closing the socket does not discard the frames that TLS has buffered
		return net.ErrClosed
	}
	return nil
}

// CloseWrite sends close_notify. net/http calls it so that a client receives a response before the reset for an unread body.
func (c *plaintext) CloseWrite() error { return c.secure.CloseWrite() }
