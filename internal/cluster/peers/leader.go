package peers

import (
	"errors"

	"google.golang.org/grpc"
)

// Leader keeps one connection to the current leader. It is not safe for concurrent use.
type Leader struct {
	Dialer Dialer
	// Address returns the leader's address, or "" while no leader is known.
	Address func() string

	conn    *grpc.ClientConn
	address string // of conn
}

// Conn returns the connection, which it replaces when the leader has changed.
func (l *Leader) Conn() (*grpc.ClientConn, error) {
	address := l.Address()
	if address == "" {
		return nil, errors.New("no leader is known")
	}
	if l.conn != nil && l.address == address {
		return l.conn, nil
	}
	if err := l.Close(); err != nil {
		return nil, err
	}
	conn, err := l.Dialer.Connect(address)
	if err != nil {
		return nil, err
	}
	l.conn = conn
	l.address = address
	return conn, nil
}

// Close closes the connection, if there is one.
func (l *Leader) Close() error {
	conn := l.conn
	if conn == nil {
		return nil
	}
	l.conn = nil
	return conn.Close()
}
