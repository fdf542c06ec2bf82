// Package peers connects a member to the other members of its cluster.
package peers

import (
	"context"
	"crypto/tls"
	"net"
	"time"

	"google.golang.org/grpc"
	grpcbackoff "google.golang.org/grpc/backoff"
	"google.golang.org/grpc/credentials"
	healthv1 "google.golang.org/grpc/health/grpc_health_v1"

	"github.com/wherry-project/wherry/gen/internalv1"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/base/outbound"
	"github.com/wherry-project/wherry/internal/pki"
)

// Dialer opens gRPC connections to other members.
type Dialer struct {
	// TLS has this member's certificate, and verifies the peer.
	TLS *tls.Config
}

// Pinned returns a Dialer that accepts only the member with the given key.
func Pinned(own *pki.KeyPair, key string) Dialer {
	return Dialer{TLS: own.ClientConfig(func(p pki.Peer) error {
		if p.Key != key {
			return pki.ErrPinned
		}
		return nil
	})}
}

// Connect returns a connection without waiting until it is established.
func (d Dialer) Connect(address string, more ...grpc.DialOption) (*grpc.ClientConn, error) {
	options := []grpc.DialOption{
		grpc.WithContextDialer(outbound.DialTCP),
		grpc.WithTransportCredentials(credentials.NewTLS(d.TLS.Clone())),
		grpc.WithConnectParams(grpc.ConnectParams{
			Backoff: grpcbackoff.Config{
				BaseDelay:  50 * time.Millisecond,
				Multiplier: 1.6,
				Jitter:     0.2,
				MaxDelay:   2 * time.Second,
			},
			MinConnectTimeout: 2 * time.Second,
		}),
		grpc.WithDisableServiceConfig(),
	}
	return grpc.NewClient("passthrough:///"+address, append(options, more...)...)
}

// ConnectRaft is Connect for Raft's traffic.
func (d Dialer) ConnectRaft(_ context.Context, address string) (grpc.ClientConnInterface, error) {
	return d.Connect(address, grpc.WithContextDialer(dialNoLinger))
}

// dialNoLinger returns a connection that discards undelivered data when it is
// closed: after a network partition ends, a write that the sender has given up
// must not reach the leader.
func dialNoLinger(ctx context.Context, address string) (net.Conn, error) {
	conn, err := outbound.DialTCP(ctx, address)
	if err != nil {
		return nil, err
	}
	if tcp, ok := conn.(*net.TCPConn); ok {
		err = tcp.SetLinger(0)
	}
	return conn, err
}

// CheckHealth returns an error unless the member at address is serving.
func (d Dialer) CheckHealth(ctx context.Context, address string) error {
	conn, err := d.Connect(address)
	if err != nil {
		return err
	}
	defer conn.Close()
	resp, err := healthv1.NewHealthClient(conn).Check(ctx, &healthv1.HealthCheckRequest{})
	if err != nil {
		return err
	}
	if resp.GetStatus() != healthv1.HealthCheckResponse_SERVING {
		return apierr.Unavailable("%s: %s", address, resp.GetStatus())
	}
	return nil
}

// Version asks the member at address for its version and level.
func (d Dialer) Version(ctx context.Context, address string) (*internalv1.VersionResponse, error) {
	conn, err := d.Connect(address)
	if err != nil {
		return nil, err
	}
	defer conn.Close()
	v, err := internalv1.NewMembershipClient(conn).Version(ctx, &internalv1.VersionRequest{})
	return v, apierr.FromGRPC(err)
}

// Enter asks the member at address to add this member to the Raft group.
func (d Dialer) Enter(ctx context.Context, address string, r *internalv1.EnterRequest) error {
	conn, err := d.Connect(address)
	if err != nil {
		return err
	}
	defer conn.Close()
	_, err = internalv1.NewMembershipClient(conn).Enter(ctx, r)
	return apierr.FromGRPC(err)
}
