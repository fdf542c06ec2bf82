package dispatch

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/types/known/anypb"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/uuid"

	wherryv1 "github.com/wherry-project/wherry/gen/wherry/v1"
	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/apiserver/authz"
	"github.com/wherry-project/wherry/internal/base/apierr"
)

// openTimeout bounds how long a node may take to open a requested stream.
const openTimeout = 10 * time.Second

// tunnel is a stream that a node opened at this member's request.
type tunnel struct {
	stream grpc.BidiStreamingServer[wherryv1.StreamRequest, wherryv1.StreamResponse]
	node   string
	once   sync.Once
	closed chan struct{}
	send   sync.Mutex
}

// Stream implements wherryv1.NodesServer: it hands the stream to the caller that requested it and
// returns when that caller closes it.
func (s *Server) Stream(stream grpc.BidiStreamingServer[wherryv1.StreamRequest, wherryv1.StreamResponse]) error {
	u, err := s.cfg.Identify(stream.Context())
	if err != nil {
		return err
	}
	node, ok := authz.NodeName(u)
	if !ok {
		return apierr.Forbidden("nodes", "", fmt.Errorf("streams are for nodes, and %q is not a node", u.Name))
	}
	first, err := stream.Recv()
	if err != nil {
		return err
	}
	c := &tunnel{stream: stream, node: node, closed: make(chan struct{})}
	if !s.deliver(node+"/"+first.GetId(), c) {
		return apierr.New(apierr.ErrNotFound, "no caller is waiting for stream %q", first.GetId())
	}
	select {
	case <-c.closed:
		return nil
	case <-stream.Context().Done():
		return stream.Context().Err()
	}
}

// deliver hands a stream to its waiting caller, and reports whether a caller was waiting. open
// stops waiting under the same lock, so no stream is lost in between.
func (s *Server) deliver(key string, c *tunnel) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	asked, ok := s.waiting[key]
	if ok {
		delete(s.waiting, key)
		asked <- c // buffered: never blocks
	}
	return ok
}

// open asks a node to open a stream and waits for it.
func (s *Server) open(ctx context.Context, node string, m *wherryv1.OpenStream) (*tunnel, error) {
	se, err := s.await(ctx, node)
	if err != nil {
		return nil, err
	}
	m.Id = string(uuid.NewUUID())
	key := node + "/" + m.GetId()
	asked := make(chan *tunnel, 1)
	s.mu.Lock()
	s.waiting[key] = asked
	s.mu.Unlock()
	defer func() {
		s.mu.Lock()
		delete(s.waiting, key)
		s.mu.Unlock()
		select {
		case late := <-asked:
			late.close()
		default:
		}
	}()
	ctx, cancel := context.WithTimeout(ctx, openTimeout)
	defer cancel()
	if err := se.push(ctx, &wherryv1.SessionResponse{Message: &wherryv1.SessionResponse_OpenStream{OpenStream: m}}); err != nil {
		return nil, err
	}
	select {
	case c := <-asked:
		return c, nil
	case <-ctx.Done():
		return nil, apierr.Unavailable("node %q did not open a stream within %s", node, openTimeout)
	}
}

func (c *tunnel) close() { c.once.Do(func() { close(c.closed) }) }

func (c *tunnel) write(m *wherryv1.StreamResponse) error {
	c.send.Lock()
	defer c.send.Unlock()
	select {
	case <-c.closed:
		return net.ErrClosed
	default:
	}
	return c.stream.Send(m)
}

// read returns the next message. An error that the node sent is returned as an API error.
func (c *tunnel) read() (*wherryv1.StreamRequest, error) {
	m, err := c.stream.Recv()
	if err != nil {
		// Not wrapped: a complete stream ends with a message, so even io.EOF means that data is missing.
		return nil, apierr.Unavailable("the connection to node %q was lost: %v", c.node, err)
	}
	if e := m.GetError(); e != nil {
		return nil, remoteError(e)
	}
	return m, nil
}

// remoteError returns the Status that a node sent, as an error.
func remoteError(a *anypb.Any) error {
	st := metav1.Status{}
	if err := api.FromAny(a, &st); err != nil {
		return apierr.Internal(fmt.Errorf("decode the node's error: %w", err))
	}
	return apierr.FromStatus(st)
}

// bytesReader reads the bytes that arrive through a tunnel until it ends.
type bytesReader struct {
	c    *tunnel
	rest []byte
	err  error
}

// Read implements io.Reader.
func (r *bytesReader) Read(p []byte) (int, error) {
	for len(r.rest) == 0 {
		if r.err != nil {
			return 0, r.err
		}
		m, err := r.c.read()
		switch {
		case err != nil:
			r.err = err
		case m.GetEnd():
			r.err = io.EOF
		default:
			r.rest = m.GetBytes()
		}
	}
	n := copy(p, r.rest)
	r.rest = r.rest[n:]
	return n, nil
}

// begin waits for the first bytes or the end of the stream. If an error arrives first, it can still
// be returned as a Status, because nothing has been sent to the client yet.
func (r *bytesReader) begin() error {
	if _, err := r.Read(nil); !errors.Is(err, io.EOF) {
		return err
	}
	return nil
}

// Close implements io.Closer.
func (r *bytesReader) Close() error {
	r.c.close()
	return nil
}

// conn is a connection tunnelled through a node. It supports no deadlines; the request's context
// ends it.
type conn struct {
	bytesReader
	name string
}

const maxChunk = 32 << 10

// Write implements net.Conn.
func (c *conn) Write(p []byte) (int, error) {
	n := 0
	for len(p) > 0 {
		k := min(len(p), maxChunk)
		if err := c.c.write(&wherryv1.StreamResponse{
			Data: &wherryv1.StreamResponse_Bytes{Bytes: append([]byte(nil), p[:k]...)},
		}); err != nil {
			return n, err
		}
		n += k
		p = p[k:]
	}
	return n, nil
}

// CloseWrite tells the other side that no more data follows.
func (c *conn) CloseWrite() error {
	return c.c.write(&wherryv1.StreamResponse{Data: &wherryv1.StreamResponse_End{End: true}})
}

type tunnelAddr string

// Network implements net.Addr.
func (tunnelAddr) Network() string { return "wherry" }

// String implements net.Addr.
func (a tunnelAddr) String() string { return string(a) }

// LocalAddr implements net.Conn.
func (c *conn) LocalAddr() net.Addr { return tunnelAddr("member") }

// RemoteAddr implements net.Conn.
func (c *conn) RemoteAddr() net.Addr { return tunnelAddr(c.name) }

// SetDeadline implements net.Conn. Deadlines are not supported.
func (c *conn) SetDeadline(time.Time) error { return nil }

// SetReadDeadline implements net.Conn. Deadlines are not supported.
func (c *conn) SetReadDeadline(time.Time) error { return nil }

// SetWriteDeadline implements net.Conn. Deadlines are not supported.
func (c *conn) SetWriteDeadline(time.Time) error { return nil }
