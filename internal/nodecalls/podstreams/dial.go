package podstreams

import (
	"cmp"
	"context"
	"errors"
	"io"
	"net"
	"sync"
	"time"

	"github.com/wherry-project/wherry/gen/internalv1"
	"github.com/wherry-project/wherry/internal/base/bytestream"
)

// linger is how long a node may take to deliver the data that were written before a connection was closed.
const linger = 10 * time.Second

// dial opens a connection from within a pod, from a node, or to the node's noded. The connection outlives
// ctx, and counts against the share of namespace.
func (s *Streams) dial(ctx context.Context, node, namespace string, start *internalv1.DialStart) (net.Conn, error) {
	call, cancel := context.WithCancel(context.WithoutCancel(ctx))
	stop := context.AfterFunc(ctx, cancel)
	defer stop()
	stream, err := s.Nodes.ClientFor(node, namespace).Dial(call)
	if err == nil {
		err = ignoreEnd(stream.Send(&internalv1.DialRequest{Start: start}))
	}
	if err == nil {
		_, err = stream.Recv() // empty if the connection is established
	}
	if err != nil {
		cancel()
		return nil, err
	}
	c := &conn{
		stream:   stream,
		cancel:   cancel,
		received: make(chan []byte),
		closed:   make(chan struct{}),
	}
	send := func(b []byte) error { return c.send(&internalv1.DialRequest{Data: b}) }
	c.Conn = bytestream.NewConn(node+"/"+cmp.Or(start.GetAddress(), "noded"), c.next, send, c.hangUp)
	go c.receive() // ends with the call, at the latest a linger after Close
	return c, nil
}

// ignoreEnd drops the error with which Send reports that the call has ended. The next Recv has the reason.
func ignoreEnd(err error) error {
	if errors.Is(err, io.EOF) {
		return nil
	}
	return err
}

// conn is a connection that a node has opened.
type conn struct {
	*bytestream.Conn
	stream internalv1.Node_DialClient
	cancel context.CancelFunc
	closed chan struct{} // closed by Close

	received chan []byte
	readErr  error // set before received is closed

	sending sync.Mutex
}

// receive passes the node's data to next until they end, and then waits for the end of the call.
func (c *conn) receive() {
	defer c.cancel()
	c.readErr = c.receiveData()
	close(c.received)
	for {
		if _, err := c.stream.Recv(); err != nil {
			return
		}
	}
}

func (c *conn) receiveData() error {
	for {
		m, err := c.stream.Recv()
		if err != nil {
			return err
		}
		if m.GetEnd() {
			return io.EOF
		}
		select {
		case c.received <- m.GetData():
		case <-c.closed:
			return net.ErrClosed
		}
	}
}

func (c *conn) next() ([]byte, error) {
	select {
	case data, ok := <-c.received:
		if !ok {
			return nil, c.readErr
		}
		return data, nil
	case <-c.closed:
		return nil, net.ErrClosed
	}
}

func (c *conn) send(m *internalv1.DialRequest) error {
	c.sending.Lock()
	defer c.sending.Unlock()
	select {
	case <-c.closed:
		return net.ErrClosed
	default:
		return c.stream.Send(m)
	}
}

// CloseWrite signals that no more data follow.
func (c *conn) CloseWrite() error { return c.send(&internalv1.DialRequest{End: true}) }

// hangUp ends the call. As with TCP, the data of completed writes are still delivered; canceling the call
// would discard them.
func (c *conn) hangUp() {
	close(c.closed)
	if !c.sending.TryLock() { // only canceling ends a pending write
		c.cancel()
		return
	}
	defer c.sending.Unlock()
	_ = c.stream.CloseSend() // never fails
	time.AfterFunc(linger, c.cancel)
}
