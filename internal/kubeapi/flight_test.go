package kubeapi_test

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/kubeapi"
	"github.com/wherry-project/wherry/internal/pki"
	"github.com/wherry-project/wherry/internal/testkit"
)

// waits is a service in which a call blocks until the test releases it.
type waits struct {
	wherryv1.UnimplementedResourcesServer
	inside, release chan struct{}
}

func (w *waits) Get(ctx context.Context, r *wherryv1.GetRequest) (*wherryv1.GetResponse, error) {
	if r.GetTarget().GetName() != "wait" {
		return &wherryv1.GetResponse{}, nil
	}
	w.inside <- struct{}{}
	select {
	case <-w.release:
		return &wherryv1.GetResponse{}, nil
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

func (w *waits) List(context.Context, *wherryv1.ListRequest) (*wherryv1.ListResponse, error) {
	return &wherryv1.ListResponse{NextPageToken: strings.Repeat("x", 1<<20)}, nil
}

func (w *waits) Create(context.Context, *wherryv1.CreateRequest) (*wherryv1.CreateResponse, error) {
	return &wherryv1.CreateResponse{}, nil
}

func (w *waits) Watch(_ *wherryv1.WatchRequest, s grpc.ServerStreamingServer[wherryv1.WatchResponse]) error {
	return s.Send(&wherryv1.WatchResponse{})
}

// flies serves w behind the interceptor of a Flight. The metadata names the
// user.
func flies(t *testing.T, f *kubeapi.Flight, w *waits) wherryv1.ResourcesClient {
	t.Helper()
	user := func(ctx context.Context) (api.User, error) {
		md, _ := metadata.FromIncomingContext(ctx)
		if len(md.Get("master")) > 0 {
			return api.User{Name: "root", Groups: []string{"system:masters"}}, nil
		}
		if name := md.Get("user"); len(name) > 0 {
			return api.User{Name: name[0]}, nil
		}
		return api.User{Name: "jane"}, nil
	}
	return wherryv1.NewResourcesClient(testkit.GRPC(t, func(srv *grpc.Server) {
		wherryv1.RegisterResourcesServer(srv, w)
	}, grpc.ChainUnaryInterceptor(f.Unary(user))))
}

func get(name string) *wherryv1.GetRequest {
	return &wherryv1.GetRequest{Target: &wherryv1.Target{Name: name}}
}

// TestLimitsOverGRPC checks that gRPC calls and HTTPS requests share the same
// concurrency limits.
func TestLimitsOverGRPC(t *testing.T) {
	f := kubeapi.NewFlight(kubeapi.Limits{Reads: 1})
	c := start(t, options{config: func(cfg *kubeapi.Config) { cfg.Flight = f }})
	w := &waits{inside: make(chan struct{}), release: make(chan struct{})}
	rpc := flies(t, f, w)
	jane := c.http(t, c.certificate(t, pki.Request{User: "jane", Life: time.Hour}))
	ended := make(chan error, 1)
	go func() {
		_, err := rpc.Get(t.Context(), get("wait"))
		ended <- err
	}()
	<-w.inside
	_, err := rpc.Get(t.Context(), get("other"))
	if after, ok := apierr.RetryAfter(err); !errors.Is(err, apierr.ErrTooManyRequests) || !ok || after != time.Second {
		t.Errorf("a call above the limit: %v, %s", err, after)
	}
	if a := c.doAs(t, jane, "GET", "/apis", ""); a.StatusCode != 429 {
		t.Errorf("a request above the limit: %d %s", a.StatusCode, a.text)
	}
	if _, err := rpc.Get(metadata.AppendToOutgoingContext(t.Context(), "master", "yes"), get("other")); err != nil {
		t.Errorf("an administrator's call while the pool is exhausted: %v", err)
	}
	if _, err := rpc.Create(t.Context(), &wherryv1.CreateRequest{}); err != nil {
		t.Errorf("a write has places of its own: %v", err)
	}
	s, err := rpc.Watch(t.Context(), &wherryv1.WatchRequest{})
	if err == nil {
		_, err = s.Recv()
	}
	if err != nil {
		t.Errorf("a watch counted as a request: %v", err)
	}
	w.release <- struct{}{}
	if err := <-ended; err != nil {
		t.Error(err)
	}
	if _, err := rpc.Get(t.Context(), get("other")); err != nil {
		t.Errorf("the reservation was not released: %v", err)
	}
}

// TestComputedAnswersTakeASlot checks the calls that users without an administrator's rights can make outside Resources. Some need
// no role at all, and connect to every member or node.
func TestComputedAnswersTakeASlot(t *testing.T) {
	for _, method := range []string{
		wherryv1.Status_GetStatus_FullMethodName, wherryv1.Status_ExplainObject_FullMethodName, wherryv1.Status_GetUsage_FullMethodName,
		wherryv1.Routes_ListRoutes_FullMethodName, wherryv1.History_ListRestorePoints_FullMethodName,
	} {
		pod := func(context.Context) (api.User, error) {
			return api.User{Name: "system:serviceaccount:shop:default"}, nil
		}
		limit := kubeapi.NewFlight(kubeapi.Limits{Reads: 1}).Unary(pod)
		info := &grpc.UnaryServerInfo{FullMethod: method}
		answer := func(context.Context, any) (any, error) { return nil, nil }
		_, err := limit(t.Context(), nil, info, func(ctx context.Context, _ any) (any, error) {
			if _, limited := ctx.Deadline(); !limited {
				t.Errorf("%s has no time limit", method)
			}
			return limit(ctx, nil, info, answer)
		})
		if !errors.Is(err, apierr.ErrTooManyRequests) {
			t.Errorf("%s above the limit: %v, want too many requests", method, err)
		}
	}
}

// TestTimeLimitOverGRPC checks that a call without a deadline is ended after the
// time limit.
func TestTimeLimitOverGRPC(t *testing.T) {
	w := &waits{inside: make(chan struct{}, 1)}
	rpc := flies(t, kubeapi.NewFlight(kubeapi.Limits{Time: 100 * time.Millisecond}), w)
	if _, err := rpc.Get(t.Context(), get("wait")); !errors.Is(err, apierr.ErrTimeout) {
		t.Errorf("a call that takes too long: %v", err)
	}
}
