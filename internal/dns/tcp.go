package dns

import (
	"net"
	"time"

	"github.com/miekg/dns"
)

// writeTimeout is how long an answer waits for a client that has left a whole buffer of earlier answers unread.
const writeTimeout = 2 * time.Second

// timedListener limits the writes of its connections. The library sets no deadline for them, and its shutdown waits for every
// handler, so a pod that does not read could keep noded from stopping.
type timedListener struct{ net.Listener }

// Accept implements net.Listener.
func (l timedListener) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	return timedConn{conn}, nil
}

type timedConn struct{ net.Conn }

// Write closes the connection if it fails, because the client may have got half an answer.
func (c timedConn) Write(b []byte) (int, error) {
	if err := c.SetWriteDeadline(time.Now().Add(writeTimeout)); err != nil {
		return 0, err
	}
	n, err := c.Conn.Write(b)
	if err != nil {
		c.Close()
	}
	return n, err
}

// queryReader cuts a query to maxQuery bytes, as the kernel does with a datagram.
type queryReader struct{ dns.Reader }

// ReadTCP implements dns.Reader.
func (r queryReader) ReadTCP(conn net.Conn, timeout time.Duration) ([]byte, error) {
	msg, err := r.Reader.ReadTCP(conn, timeout)
	return msg[:min(len(msg), maxQuery)], err
}
