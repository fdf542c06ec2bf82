// Package hello reads the server name from the start of a TLS connection, without consuming anything. It also limits the size of
// handshakes.
package hello

import (
	"bytes"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"strings"
	"time"
)

// The limits of a ClientHello.
const (
	maxBytes = 32 << 10
	timeout  = 10 * time.Second
)

var errRead = errors.New("the ClientHello has been read")

// Peek returns the server name in lower case, which is empty if the client sent none, and a connection that begins with
// the ClientHello. crypto/tls does the parsing, so a later handshake finds the same name.
func Peek(c net.Conn) (name string, replay net.Conn, err error) {
	if err := c.SetReadDeadline(time.Now().Add(timeout)); err != nil {
		return "", nil, err
	}
	var seen bytes.Buffer
	config := &tls.Config{GetConfigForClient: func(hello *tls.ClientHelloInfo) (*tls.Config, error) {
		name = strings.ToLower(hello.ServerName)
		return nil, errRead
	}}
	silent := readOnly{c, io.TeeReader(io.LimitReader(c, maxBytes), &seen)}
	if err := tls.Server(silent, config).Handshake(); !errors.Is(err, errRead) { //nolint:noctx // the deadline ends it
		return "", nil, fmt.Errorf("read the ClientHello: %w", err)
	}
	return name, &replayed{c, seen.Bytes()}, c.SetReadDeadline(time.Time{})
}

// readOnly discards the alert with which the handshake ends.
type readOnly struct {
	net.Conn
	from io.Reader
}

// Read implements net.Conn.
func (c readOnly) Read(p []byte) (int, error) { return c.from.Read(p) }

// Write implements net.Conn.
func (readOnly) Write(p []byte) (int, error) { return len(p), nil }

type replayed struct {
	net.Conn
	unread []byte
}

// Read implements net.Conn.
func (c *replayed) Read(p []byte) (int, error) {
	if len(c.unread) == 0 {
		c.unread = nil // frees the buffer
		return c.Conn.Read(p)
	}
	n := copy(p, c.unread)
	c.unread = c.unread[n:]
	return n, nil
}

// NetConn returns the underlying connection.
func (c *replayed) NetConn() net.Conn { return c.Conn }
