package main

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
	"google.golang.org/grpc/credentials"
	healthv1 "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/keepalive"

	wherryv1 "github.com/wherry-project/wherry/gen/wherry/v1"
	"github.com/wherry-project/wherry/internal/apiserver/descriptors"
	"github.com/wherry-project/wherry/internal/apiserver/grpcapi"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/base/level"
	"github.com/wherry-project/wherry/internal/base/outbound"
	"github.com/wherry-project/wherry/internal/kubeapi"
)

// request holds the names and addresses for a certificate.
type request struct {
	names []string
	addrs []netip.Addr
}

// openMethods returns the methods and services that need no client certificate,
// and the Raft service, which authenticates its callers itself.
func openMethods() []string {
	return []string{
		wherryv1.Cluster_Join_FullMethodName, wherryv1.Cluster_CheckJoin_FullMethodName,
		"/wherry.v1.Raft/", "/grpc.health.v1.Health/",
		"/grpc.reflection.v1.ServerReflection/", "/grpc.reflection.v1alpha.ServerReflection/",
	}
}

// maxStreams bounds the concurrent streams of one connection, as over HTTPS.
const maxStreams = 1000

// keepaliveTimeout is how long a client may take to acknowledge a ping or data.
const keepaliveTimeout = 10 * time.Second

// grpcServer returns the gRPC server with all its services.
func (d *controld) grpcServer() *grpc.Server {
	auditor := grpcapi.Auditor{Log: d.audit, Catalog: d.api.Codec().Catalog(), User: d.users.Call}
	guard := grpcapi.Guard{Log: d.log} // first, and again behind the auditor, so that a call that panics is audited
	s := grpc.NewServer(
		grpc.Creds(credentials.NewTLS(d.keys.ServerConfig())),
		grpc.ForceServerCodecV2(kubeapi.Codec(grpcapi.Codec())),
		grpc.InTapHandle(d.flight.Tap),
		grpc.ChainUnaryInterceptor(kubeapi.ArrivedUnary, apierr.ServerUnary, guard.Unary, grpcapi.UnaryAction,
			d.flight.Answers(d.users.Call), auditor.Unary, guard.Unary,
			grpcapi.AnswerInTime, d.users.ServerUnary(openMethods()...), d.flight.Unary(d.users.Call)),
		grpc.ChainStreamInterceptor(kubeapi.ArrivedStream, apierr.ServerStream, guard.Stream, auditor.Stream, guard.Stream,
			d.users.ServerStream(openMethods()...), grpcapi.StreamAction),
		grpc.MaxConcurrentStreams(maxStreams),
		grpc.ReadBufferSize(0), // TLS buffers already; the default would take 32 KiB more for each node
		grpc.KeepaliveParams(keepalive.ServerParameters{Time: 20 * time.Second, Timeout: keepaliveTimeout}),
		grpc.KeepaliveEnforcementPolicy(keepalive.EnforcementPolicy{MinTime: 5 * time.Second, PermitWithoutStream: true}),
	)
	d.raft.Register(s)
	wherryv1.RegisterResourcesServer(s, grpcapi.NewService(d.api, d.users.Call))
	wherryv1.RegisterPodsServer(s, d.nodes.Pods())
	wherryv1.RegisterNodesServer(s, d.nodes)
	wherryv1.RegisterImagesServer(s, d.nodes.Images())
	wherryv1.RegisterClusterServer(s, d.cluster)
	wherryv1.RegisterBackupsServer(s, d.backups)
	wherryv1.RegisterStatusServer(s, d.status)
	d.health = grpcapi.NewHealth(d.current, d.alive)
	healthv1.RegisterHealthServer(s, d.health)
	descriptors.Register(s)
	return s
}

// serveGRPC serves until ctx ends. Unary calls then get a short time to finish,
// after which sessions and streams are closed, since they never end by themselves.
func (d *controld) serveGRPC(ctx context.Context, ready func()) error {
	served := make(chan error, 1)
	go func() { served <- d.grpc.Serve(d.rpc) }()
	ready()
	select {
	case err := <-served:
		return fmt.Errorf("serve gRPC: %w", err)
	case <-ctx.Done():
	}
	cut := time.AfterFunc(200*time.Millisecond, d.grpc.Stop)
	defer cut.Stop()
	d.grpc.GracefulStop()
	// ErrServerStopped means that ctx ended before Serve had started.
	if err := <-served; !errors.Is(err, grpc.ErrServerStopped) {
		return err
	}
	return nil
}

// dialer connects to other members.
type dialer struct{ tls *tls.Config }

// connect returns a connection without waiting until it is established.
func (d dialer) connect(address string, more ...grpc.DialOption) (*grpc.ClientConn, error) {
	return grpc.NewClient("passthrough:///"+address, append([]grpc.DialOption{
		grpc.WithContextDialer(outbound.DialTCP),
		grpc.WithTransportCredentials(credentials.NewTLS(d.tls.Clone())),
		grpc.WithConnectParams(grpc.ConnectParams{
			Backoff:           backoff.Config{BaseDelay: 50 * time.Millisecond, Multiplier: 1.6, Jitter: 0.2, MaxDelay: 2 * time.Second},
			MinConnectTimeout: 2 * time.Second,
		}),
		grpc.WithDisableServiceConfig(),
	}, more...)...)
}

// member connects to another member for Raft.
func (d dialer) member(_ context.Context, address string) (grpc.ClientConnInterface, error) {
	return d.connect(address, grpc.WithContextDialer(dialNoLinger))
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

// ask checks whether a member is serving.
func (d dialer) ask(ctx context.Context, address string) error {
	conn, err := d.connect(address)
	if err != nil {
		return err
	}
	defer conn.Close()
	resp, err := healthv1.NewHealthClient(conn).Check(ctx, &healthv1.HealthCheckRequest{})
	if err == nil && resp.GetStatus() != healthv1.HealthCheckResponse_SERVING {
		err = apierr.Unavailable("%s: %s", address, resp.GetStatus())
	}
	return err
}

// version asks the controld at an address for its version and level.
func (d dialer) version(ctx context.Context, address string) (*wherryv1.VersionResponse, error) {
	conn, err := d.connect(address)
	if err != nil {
		return nil, err
	}
	defer conn.Close()
	v, err := wherryv1.NewClusterClient(conn).Version(ctx, &wherryv1.VersionRequest{})
	return v, apierr.FromGRPC(err)
}

// requestAdmission asks the known members to add this member to the cluster.
func (d *controld) requestAdmission(ctx context.Context) error {
	all := errors.New("no member responded")
	for _, address := range d.member.Others(d.address) {
		err := d.requestAdmissionAt(ctx, address)
		if err == nil {
			return nil
		}
		all = errors.Join(all, fmt.Errorf("ask %s to admit this member: %w", address, err))
	}
	return all
}

func (d *controld) requestAdmissionAt(ctx context.Context, address string) error {
	conn, err := d.dial.connect(address)
	if err != nil {
		return err
	}
	defer conn.Close()
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	r := &wherryv1.EnterRequest{Address: d.address, Level: uint32(level.Newest)}
	if d.member.Rebuilding != "" {
		r.MemberId = d.member.ID
	}
	_, err = wherryv1.NewClusterClient(conn).Enter(ctx, r)
	return apierr.FromGRPC(err)
}
