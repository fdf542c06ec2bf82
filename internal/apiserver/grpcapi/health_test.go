package grpcapi_test

import (
	"context"
	"errors"
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	healthv1 "google.golang.org/grpc/health/grpc_health_v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/internal/apiserver"
	"github.com/wherry-project/wherry/internal/apiserver/grpcapi"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/store"
	"github.com/wherry-project/wherry/internal/testkit"
	"github.com/wherry-project/wherry/internal/testkit/testcluster"
)

// lonely is a store without a majority: each call blocks until the caller's
// context ends.
type lonely struct{ store.Store }

func (s lonely) Snapshot(ctx context.Context, at store.At) (*store.Snapshot, error) {
	if at.Level != store.Linearizable {
		return s.Store.Snapshot(ctx, at)
	}
	<-ctx.Done()
	return nil, apierr.New(apierr.ErrTimeout, "nobody leads: %w", ctx.Err())
}

// patient sends a deadline to the server but keeps waiting after it.
type patient struct {
	context.Context
	deadline time.Time
}

func (p patient) Deadline() (time.Time, bool) { return p.deadline, true }

func TestHealthFollowsReadiness(t *testing.T) {
	var sick atomic.Bool
	h := grpcapi.NewHealth(func(context.Context) error {
		if sick.Load() {
			return errors.New("no majority")
		}
		return nil
	}, func(context.Context) error { return nil })
	c := local(t)
	alone := apiserver.New(apiserver.Config{Store: lonely{c.store}, Codec: c.api.Codec(), Alloc: testcluster.Alloc()})
	srv := grpc.NewServer(grpc.ChainUnaryInterceptor(apierr.ServerUnary, grpcapi.AnswerInTime))
	healthv1.RegisterHealthServer(srv, h)
	wherryv1.RegisterResourcesServer(srv, grpcapi.NewService(alone, asAdmin))
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	testkit.Serve(t, srv, l)
	conn, err := grpc.NewClient(l.Addr().String(), grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	client := healthv1.NewHealthClient(conn)
	asks := func(service string) healthv1.HealthCheckResponse_ServingStatus {
		r, err := client.Check(t.Context(), &healthv1.HealthCheckRequest{Service: service})
		if err != nil {
			t.Fatal(err)
		}
		return r.GetStatus()
	}
	w, err := client.Watch(t.Context(), &healthv1.HealthCheckRequest{})
	if err != nil {
		t.Fatal(err)
	}
	next := func(want healthv1.HealthCheckResponse_ServingStatus) {
		t.Helper()
		if r, err := w.Recv(); err != nil || r.GetStatus() != want {
			t.Errorf("watched %v, %v; want %v", r, err, want)
		}
	}
	next(healthv1.HealthCheckResponse_SERVING)
	if got := asks(""); got != healthv1.HealthCheckResponse_SERVING {
		t.Errorf("well: %v", got)
	}
	sick.Store(true)
	if got := asks("wherry.v1.Resources"); got != healthv1.HealthCheckResponse_NOT_SERVING {
		t.Errorf("without a majority: %v", got)
	}
	if got := asks("liveness"); got != healthv1.HealthCheckResponse_SERVING {
		t.Errorf("alive without a majority: %v", got)
	}
	next(healthv1.HealthCheckResponse_NOT_SERVING)
	sick.Store(false)
	next(healthv1.HealthCheckResponse_SERVING)
	h.Shutdown()
	next(healthv1.HealthCheckResponse_NOT_SERVING)

	// The client has a deadline and must receive the reason for the failure.
	// patient waits longer, so a late response does not matter here.
	_, err = wherryv1.NewResourcesClient(conn).Get(patient{t.Context(), time.Now().Add(2 * time.Second)},
		&wherryv1.GetRequest{Target: &wherryv1.Target{Version: "v1", Resource: "namespaces", Name: "demo"}})
	if err == nil || !strings.Contains(err.Error(), "nobody leads") {
		t.Errorf("a read without a leader: %v", err)
	}

	// A write that times out while it confirms the state that it read reports that
	// nothing was written.
	ctx, cancel := context.WithTimeout(t.Context(), time.Second)
	defer cancel()
	_, err = alone.As(admin).Create(ctx, &corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: "demo"}})
	wants(t, err, apierr.ErrTimeout, "nothing was written: nobody leads")
}
