package peers

import (
	"context"
	"errors"

	"google.golang.org/grpc"

	"github.com/wherry-project/wherry/gen/internalv1"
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

// Relay passes the heartbeats that this member has received from nodes to the leader.
func (l *Leader) Relay(ctx context.Context, r *internalv1.RelayRequest) error {
	conn, err := l.Conn()
	if err != nil {
		return err
	}
	_, err = internalv1.NewNodesClient(conn).Relay(ctx, r)
	return err
}
