package connbudget

import (
	"bytes"
	"errors"
	"io"
	"net"
	"runtime"

	"golang.org/x/net/http2"
	"golang.org/x/net/http2/hpack"
)

// MaxHeaderBytes bounds the headers of a request over HTTPS and gRPC. A token of an OpenID provider may take half of it.
const MaxHeaderBytes = 256 << 10

// maxFrameSize is the default of RFC 9113, and gRPC's limit. A server allocates a frame's buffer before its bytes arrive.
const maxFrameSize = 16 << 10

// The names and values of an untrusted request's headers may take maxExpansion times their compressed size, plus twice HPACK's table.
// Only a request that repeats a large header exceeds that.
const (
	maxExpansion = 4
	hpackTable   = 4 << 10
)

// maxBlock ends the inspection of an endless header block. The servers enforce MaxHeaderBytes, and tell the client.
const maxBlock = 2 * MaxHeaderBytes

var errExpansion = errors.New("the request's headers are too large, or expand too much")

// inspector is the decrypted side of a connection. While the connection is untrusted, the inspector decodes each HTTP/2 frame before
// the server gets the frame. A hundred bytes can stand for headers that cost net/http or gRPC 240 KiB and 10 ms, and both servers
// refuse and hold some requests without calling a handler.
type inspector struct {
	net.Conn
	charged *conn // nil without a budget, for HTTP/1, and once the connection is trusted
	// framer is nil until the preface has arrived. It copies the bytes that it reads to inspected.
	framer    *http2.Framer
	decoder   *hpack.Decoder
	inspected bytes.Buffer
}

// inspect wraps the TLS connection over socket. Only a socket from a Budget's listener is inspected.
func inspect(secure, socket net.Conn) *inspector {
	charged, _ := socket.(*conn)
	return &inspector{Conn: secure, charged: charged}
}

// Read implements net.Conn. An error during the inspection closes the connection.
func (c *inspector) Read(p []byte) (int, error) {
	if c.inspected.Len() == 0 && c.charged != nil {
		if err := c.inspectNext(); err != nil {
			c.inspected.Reset()
			c.charged.evict()
			return 0, err
		}
	}
	if c.inspected.Len() == 0 {
		return c.Conn.Read(p)
	}
	return c.inspected.Read(p)
}

// inspectNext reads the preface or a frame into c.inspected, or ends the inspection.
func (c *inspector) inspectNext() error {
	switch {
	case c.charged.closed.Load(): // closing the socket does not discard the frames that TLS has buffered
		return net.ErrClosed
	case c.charged.isTrusted():
		c.charged = nil
		c.framer = nil
		c.decoder = nil
		c.inspected = bytes.Buffer{}
		return nil
	case c.framer == nil:
		return c.inspectPreface()
	default:
		return c.inspectFrame()
	}
}

// inspectPreface ends the inspection of a client that uses HTTP/1. Like net/http, it ignores the protocol that TLS has negotiated.
func (c *inspector) inspectPreface() error {
	const method = "PRI "
	if _, err := io.CopyN(&c.inspected, c.Conn, int64(len(method))); err != nil {
		return err
	}
	if c.inspected.String() != method {
		c.charged = nil
		return nil
	}
	c.framer = http2.NewFramer(io.Discard, io.TeeReader(c.Conn, &c.inspected))
	c.framer.SetMaxReadFrameSize(maxFrameSize)
	c.decoder = hpack.NewDecoder(hpackTable, nil)
	c.decoder.SetMaxStringLength(maxBlock)
	_, err := io.CopyN(&c.inspected, c.Conn, int64(len(http2.ClientPreface)-len(method)))
	return err
}

func (c *inspector) inspectFrame() error {
	// The server's reader would otherwise keep the processor for a whole time slice. A flood of connections would then delay Raft,
	// and the goroutines that free the memory of closed connections.
	runtime.Gosched()
	text, size, err := c.readHeaders()
	if err != nil {
		return err
	}
	isExpanded := text > maxExpansion*c.inspected.Len()+2*hpackTable
	if isExpanded && !c.charged.isTrusted() { // the client may have gained trust during the wait for this frame
		return errExpansion
	}
	c.charged.charge(size*denseCost, 0) // net/http makes a map of the header Trailer, and gRPC quotes and escapes a wrong value
	if c.charged.closed.Load() {
		return net.ErrClosed
	}
	return nil
}

// readHeaders reads a frame, and its continuations. It returns the bytes of the headers' names and values, and their size by RFC 7541.
// Both are 0 for other frames. It retains no header, because the client may never send the last continuation.
func (c *inspector) readHeaders() (text, size int, err error) {
	c.decoder.SetEmitFunc(func(field hpack.HeaderField) {
		text += len(field.Name) + len(field.Value)
		size += int(field.Size())
	})
	for max(size, c.inspected.Len()) <= maxBlock {
		frame, err := c.framer.ReadFrame()
		if err != nil {
			return 0, 0, err
		}
		part, ok := frame.(blockPart)
		if !ok {
			return 0, 0, nil
		}
		if _, err := c.decoder.Write(part.HeaderBlockFragment()); err != nil {
			return 0, 0, err
		}
		if part.HeadersEnded() {
			return text, size, c.decoder.Close()
		}
	}
	return 0, 0, errExpansion
}

// blockPart is a frame with a part of a header block.
type blockPart interface {
	HeaderBlockFragment() []byte
	HeadersEnded() bool
}
