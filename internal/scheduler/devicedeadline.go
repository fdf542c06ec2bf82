package scheduler

import (
	"context"
	"log/slog"

	"github.com/go-logr/logr"
	corev1 "k8s.io/api/core/v1"
	resourcev1 "k8s.io/api/resource/v1"
	"k8s.io/dynamic-resource-allocation/structured"
)

// allocateInTime is Allocate, but returns soon after ctx has ended.
//
// The allocator checks its context only when it goes on to the next request or device of a claim. Without a check, it evaluates
// the selectors for allocationMode: All, and those of every earlier request when it backtracks. Its only callback between two
// evaluations is its logger, so the logger ends the search by a panic. The allocator does not log while it holds its lock.
func allocateInTime(
	ctx context.Context, allocator structured.Allocator, node *corev1.Node, claims []*resourcev1.ResourceClaim,
) (results []resourcev1.AllocationResult, err error) {
	defer func() {
		switch p := recover(); p {
		case nil:
		case searchEnded{}:
			err = ctx.Err()
		default:
			panic(p)
		}
	}()
	logger := logr.FromSlogHandler(deadlineHandler{Handler: slog.DiscardHandler, expired: ctx.Err})
	return allocator.Allocate(logr.NewContext(ctx, logger), node, claims)
}

// searchEnded is the value of deadlineHandler's panic.
type searchEnded struct{}

// deadlineHandler logs nothing, and panics once the search has expired.
type deadlineHandler struct {
	slog.Handler
	expired func() error
}

// Enabled implements slog.Handler.
func (h deadlineHandler) Enabled(context.Context, slog.Level) bool {
	if h.expired() != nil {
		panic(searchEnded{})
	}
	return false
}
