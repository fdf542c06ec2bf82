package proxy

import (
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"net/http/httptrace"
	"sync"
	"sync/atomic"
	"time"

	"github.com/wherry-project/wherry/internal/base/wake"
	"github.com/wherry-project/wherry/internal/ingress/proxy/quota"
	"github.com/wherry-project/wherry/internal/routing"
)

// maxIdleHTTP2 limits the HTTP/2 connections to endpoints that may stay open without a request. net/http has no such limit, and
// opens a connection for each request if the endpoint allows no further streams.
const maxIdleHTTP2 = 256

// writeTimeout limits each write to an HTTP/2 endpoint. While a write is blocked, the connection's other requests cannot end, even if
// they are cancelled. An endpoint has flow control, so it has no reason to stop reading.
const writeTimeout = 10 * time.Second

// An upload over HTTP/2 is stuck if it outlasts its request by uploadGrace. Each stuck upload holds a buffer of up to 512 KiB.
const (
	uploadGrace     = 3 * time.Second
	maxStuckUploads = 64
)

// errEvicted means that a request was not sent, because the transport chose a pooledConn that had closed for lack of a slot.
// The transport has then dropped that connection.
var errEvicted = errors.New("the idle connection was evicted")

// http2Pool has the open HTTP/2 connections to all endpoints.
type http2Pool struct {
	slots *quota.Quota // for idle connections
	stuck *quota.Quota // for stuck uploads
	conns sync.Map     // the keys are *pooledConn
}

func (p *http2Pool) add(conn net.Conn, namespace string) *pooledConn {
	c := &pooledConn{Conn: conn, pool: p, namespace: namespace}
	p.conns.Store(c, nil)
	return c
}

// closeWriting closes the connections that are in the middle of a write. It is the last resort against an endpoint that reads just
// fast enough for writeTimeout.
func (p *http2Pool) closeWriting() {
	for key := range p.conns.Range {
		if c := key.(*pooledConn); c.writing.Load() {
			_ = c.Close() // the write fails, and ends the connection's requests
		}
	}
}

// pooledConn is the socket of an HTTP/2 connection. When it first becomes idle, it takes a slot for the rest of its life, or closes.
type pooledConn struct {
	net.Conn
	pool      *http2Pool
	namespace string
	writing   atomic.Bool

	mu      sync.Mutex
	holders int
	hasSlot bool
	closed  bool

	evicted atomic.Bool // never changes while the connection has a holder
}

func (c *pooledConn) acquire() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.holders++
}

// release does nothing if c is nil.
func (c *pooledConn) release() {
	if c == nil {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.holders--
	if c.holders > 0 || c.hasSlot || c.closed {
		return
	}
	c.hasSlot = c.pool.slots.Acquire(c.namespace, 1)
	if !c.hasSlot {
		c.closed = true
		c.evicted.Store(true)
		_ = c.Conn.Close() // the transport's Read fails, so it drops the connection
	}
}

// limitStuckUpload waits for an upload that may have outlasted its request, and closes the connection if the namespace has too many such
// uploads. After a response without a body, net/http ends an upload that waits for a window only when another request on the connection
// ends, or when the connection closes. wrote signals the upload's end.
func (c *pooledConn) limitStuckUpload(body io.Reader, wrote wake.Signal) {
	// An upload that waits for its client ends with the client's next byte or connection. It must not count, or any client could end
	// the requests of others.
	fromClient, ok := body.(*requestBody)
	endsByItself := ok && fromClient.endsByItself.Load()
	if len(wrote) > 0 || endsByItself {
		return
	}
	if !c.pool.stuck.Acquire(c.namespace, 1) {
		_ = c.Close() // the transport's Read fails, which ends all streams
		return
	}
	<-wrote
	c.pool.stuck.Release(c.namespace, 1)
}

// Write implements io.Writer. If the preface cannot be written, the transport also fails the requests of concurrent dials with
// this error, without calling GotConn.
func (c *pooledConn) Write(p []byte) (int, error) {
	c.writing.Store(true)
	defer c.writing.Store(false)
	_ = c.SetWriteDeadline(time.Now().Add(writeTimeout)) // it fails only if Write does
	n, err := c.Conn.Write(p)
	if err != nil && c.evicted.Load() {
		return n, errEvicted
	}
	return n, err
}

// Close implements io.Closer.
func (c *pooledConn) Close() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.hasSlot {
		c.pool.slots.Release(c.namespace, 1)
	}
	c.hasSlot = false
	c.closed = true
	c.pool.conns.Delete(c)
	return c.Conn.Close()
}

// NetConn returns the next layer.
func (c *pooledConn) NetConn() net.Conn { return c.Conn }

// connHolder keeps one connection from counting as idle. It holds only the latest, because an endpoint can make the transport
// try any number of connections for one request.
type connHolder struct {
	mu    sync.Mutex
	conn  *pooledConn
	ended bool
}

func (h *connHolder) hold(conn net.Conn) {
	c, ok := layerOf[*pooledConn](conn)
	if !ok {
		return
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	c.acquire()
	if h.ended { // a dial can outlive its request
		c.release()
		return
	}
	h.conn.release()
	h.conn = c
}

func (h *connHolder) isEvicted() bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.conn != nil && h.conn.evicted.Load()
}

func (h *connHolder) end() {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.conn.release()
	h.conn = nil
	h.ended = true
}

// connLease has the connections of a request. They differ if another connection becomes available during the dial.
type connLease struct {
	namespace    string
	dialed, used connHolder
	gotEvicted   atomic.Bool // the last connection of the current attempt was evicted before the request held it
}

// connLeaseKey is the key of a *connLease in the context of a dial.
type connLeaseKey struct{}

// withConnLease returns a request that holds its HTTP/2 connection until its context ends. Every request to an HTTP/2 endpoint needs it.
func withConnLease(r *http.Request, protocol routing.Protocol, namespace string) *http.Request {
	if !isHTTP2(protocol) {
		return r
	}
	lease := &connLease{namespace: namespace}
	context.AfterFunc(r.Context(), func() {
		lease.dialed.end()
		lease.used.end()
	})
	trace := &httptrace.ClientTrace{GotConn: func(info httptrace.GotConnInfo) {
		lease.used.hold(info.Conn)
		lease.gotEvicted.Store(lease.used.isEvicted())
	}}
	return r.WithContext(httptrace.WithClientTrace(context.WithValue(r.Context(), connLeaseKey{}, lease), trace))
}

// sendAttempt is roundTrip, but returns errEvicted in place of the various errors that net/http has for an evicted connection.
func sendAttempt(t *http.Transport, attempt *http.Request, namespace string) (*http.Response, error) {
	res, err := roundTrip(t, attempt, namespace)
	if lease, ok := attempt.Context().Value(connLeaseKey{}).(*connLease); ok {
		evicted := lease.gotEvicted.Swap(false)
		if evicted && err != nil {
			return nil, errEvicted
		}
	}
	return res, err
}
