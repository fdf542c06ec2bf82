package grpcapi

import (
	"context"
	"errors"
	"strings"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	healthv1 "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/status"
)

const (
	// healthInterval is the interval of the checks for a Watch.
	healthInterval = 2 * time.Second
	// maxHealthChecks bounds the concurrent checks, because callers need no
	// certificate.
	maxHealthChecks = 16
)

// Health implements gRPC's health service with the checks of /readyz and /livez.
// The service "liveness" reports whether this member works. Every other name
// reports whether it can serve requests, which requires a majority of the
// members.
type Health struct {
	healthv1.UnimplementedHealthServer
	ready, live func(context.Context) error
	asks        chan struct{}
	stopped     chan struct{}
	once        sync.Once
}

// NewHealth returns a Health service. The checks return nil if the member is
// ready or live.
func NewHealth(ready, live func(context.Context) error) *Health {
	return &Health{ready: ready, live: live, asks: make(chan struct{}, maxHealthChecks), stopped: make(chan struct{})}
}

// Shutdown makes the service report that this member no longer serves requests.
func (h *Health) Shutdown() { h.once.Do(func() { close(h.stopped) }) }

func (h *Health) status(ctx context.Context, service string) (healthv1.HealthCheckResponse_ServingStatus, error) {
	select {
	case <-h.stopped:
		return healthv1.HealthCheckResponse_NOT_SERVING, nil
	case h.asks <- struct{}{}:
		defer func() { <-h.asks }()
	case <-ctx.Done():
		return 0, ctx.Err()
	}
	check := h.ready
	if service == "liveness" {
		check = h.live
	}
	if err := check(ctx); err != nil {
		if ctx.Err() != nil && errors.Is(err, ctx.Err()) {
			return 0, ctx.Err()
		}
		return healthv1.HealthCheckResponse_NOT_SERVING, nil
	}
	return healthv1.HealthCheckResponse_SERVING, nil
}

// Check implements healthv1.HealthServer.
func (h *Health) Check(ctx context.Context, r *healthv1.HealthCheckRequest) (*healthv1.HealthCheckResponse, error) {
	st, err := h.status(ctx, r.GetService())
	if err != nil {
		return nil, status.FromContextError(err).Err()
	}
	return &healthv1.HealthCheckResponse{Status: st}, nil
}

// Watch implements healthv1.HealthServer.
func (h *Health) Watch(r *healthv1.HealthCheckRequest, out grpc.ServerStreamingServer[healthv1.HealthCheckResponse]) error {
	ctx := out.Context()
	last := healthv1.HealthCheckResponse_UNKNOWN
	tick := time.NewTicker(healthInterval)
	defer tick.Stop()
	stopped := h.stopped
	for {
		st, err := h.status(ctx, r.GetService())
		if err != nil {
			return status.FromContextError(err).Err()
		}
		if st != last {
			if err := out.Send(&healthv1.HealthCheckResponse{Status: st}); err != nil {
				return err
			}
			last = st
		}
		select {
		case <-tick.C:
		case <-stopped:
			stopped = nil
		case <-ctx.Done():
			return status.Error(codes.Canceled, "the client disconnected")
		}
	}
}

// AnswerInTime ends a call of the API slightly before the client's deadline, so
// that the client receives the reason for the failure instead of only a timeout.
// It is a grpc.UnaryServerInterceptor.
func AnswerInTime(ctx context.Context, req any, info *grpc.UnaryServerInfo, next grpc.UnaryHandler) (any, error) {
	end, ok := ctx.Deadline()
	if !ok || !strings.HasPrefix(info.FullMethod, "/wherry.v1.Resources/") {
		return next(ctx, req)
	}
	left := time.Until(end)
	ctx, cancel := context.WithDeadline(ctx, end.Add(-min(left/10, time.Second/2)))
	defer cancel()
	return next(ctx, req)
}
