package connbudget

import (
	"context"
	"net"
	"testing"
	"time"

	"google.golang.org/grpc"
	healthv1 "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/tap"

	"github.com/wherry-project/wherry/internal/testkit"
)

func TestRefusedCallsEndWithTheirConnection(t *testing.T) {
	refused := make(chan context.Context, 1)
	refuse := func(ctx context.Context, _ *tap.Info) (context.Context, error) {
		refused <- ctx
		return ctx, net.ErrClosed
	}
	conn := testkit.GRPC(t, func(*grpc.Server) {}, grpc.InTapHandle(refuse), CancelOnClose())
	ctx, cancel := context.WithTimeout(t.Context(), 1000*time.Hour)
	defer cancel()
	if _, err := healthv1.NewHealthClient(conn).Check(ctx, &healthv1.HealthCheckRequest{}); err == nil {
		t.Fatal("the call is not refused")
	}
	call := <-refused
	conn.Close()
	select {
	case <-call.Done():
	case <-time.After(time.Minute):
		t.Error("the timer of the call's deadline still holds the closed connection")
	}
}
