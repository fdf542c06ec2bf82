package probes

import (
	"context"
	"fmt"
	"net"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	healthv1 "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/status"

	"github.com/wherry-project/wherry/internal/base/connlimit"
)

// GRPC returns a check that uses the standard gRPC health service at address (host:port) to ask
// about the named service. agent is the User-Agent.
func GRPC(address, service, agent string) Check {
	return func(ctx context.Context) (Result, string) {
		var limit budget
		dial := func(ctx context.Context, address string) (net.Conn, error) { return limit.dial(ctx, "tcp", address) }
		conn, err := grpc.NewClient("passthrough:///"+address, grpc.WithContextDialer(dial),
			grpc.WithTransportCredentials(insecure.NewCredentials()), grpc.WithUserAgent(agent), grpc.WithNoProxy(),
			grpc.WithMaxHeaderListSize(connlimit.MaxResponseHeader), grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(maxBody)))
		if err != nil {
			return Failure, fmt.Sprintf("error: failed to connect service %q: %v", address, err)
		}
		defer conn.Close()
		answer, err := healthv1.NewHealthClient(conn).Check(ctx, &healthv1.HealthCheckRequest{Service: service})
		switch status.Code(err) {
		case codes.OK:
		case codes.Unimplemented:
			return Failure, fmt.Sprintf("error: this server does not implement the grpc health protocol (grpc.health.v1.Health): %s",
				status.Convert(err).Message())
		case codes.DeadlineExceeded:
			return Failure, "timeout: health rpc did not complete in time"
		case codes.Unavailable:
			return Failure, fmt.Sprintf("error: failed to connect service %q: %s", address, status.Convert(err).Message())
		default:
			return Failure, fmt.Sprintf("error: health rpc probe failed: %v", err)
		}
		if answer.GetStatus() != healthv1.HealthCheckResponse_SERVING {
			return Failure, fmt.Sprintf("service unhealthy (responded with %q)", answer.GetStatus())
		}
		return Success, "service healthy"
	}
}
