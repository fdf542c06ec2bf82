// Package tunnel copies the bytes between two connections.
package tunnel

import (
	"context"
	"errors"
	"io"
	"net"
	"sync"
	"time"
)

const (
	idleTimeout = time.Hour
	bufferSize  = 16 << 10
)

var errIdle = errors.New("no bytes within the idle timeout")

// Run copies in both directions until both have ended, either fails, ctx ends, or no byte has passed for an hour. The end
// of one direction is passed on as a half-close. Run closes both connections.
func Run(ctx context.Context, client, backend net.Conn) (received, sent int64, err error) {
	defer client.Close()
	defer backend.Close()
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	idle := time.AfterFunc(idleTimeout, func() { cancel(errIdle) })
	defer idle.Stop()
	// Closing below TLS neither blocks nor makes a truncated stream look complete.
	defer context.AfterFunc(ctx, func() {
		_ = socketOf(client).Close()
		_ = socketOf(backend).Close()
	})()
	pass := func(to, from net.Conn) int64 {
		n, err := copyAll(to, from, idle)
		if err != nil {
			cancel(err)
		}
		return n
	}
	var wg sync.WaitGroup
	wg.Go(func() { received = pass(backend, client) })
	sent = pass(client, backend)
	wg.Wait()
	return received, sent, context.Cause(ctx)
}

func copyAll(to, from net.Conn, idle *time.Timer) (total int64, _ error) {
	buffer := make([]byte, bufferSize)
	for {
		n, err := from.Read(buffer)
		if n > 0 {
			idle.Reset(idleTimeout)
			if _, err := to.Write(buffer[:n]); err != nil {
				return total, err
			}
			total += int64(n)
		}
		if err == io.EOF {
			closeWrite(to)
			return total, nil
		}
		if err != nil {
			return total, err
		}
	}
}

// layered is a connection on top of another, such as a tls.Conn.
type layered interface{ NetConn() net.Conn }

func socketOf(c net.Conn) net.Conn {
	if l, ok := c.(layered); ok {
		return socketOf(l.NetConn())
	}
	return c
}

// closeWrite ends the sending direction of each layer.
func closeWrite(c net.Conn) {
	if half, ok := c.(interface{ CloseWrite() error }); ok {
		_ = half.CloseWrite() // fails if the peer is gone, which the other direction notices
	}
	if l, ok := c.(layered); ok {
		closeWrite(l.NetConn())
	}
}
