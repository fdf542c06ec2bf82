package main

import (
	"context"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/wherry-project/wherry/internal/base/wake"
)

// concurrentCalls limits the calls that each makes at a time.
const concurrentCalls = 100

// each calls f for 0 to n-1 concurrently. It starts no more calls after the first error.
func each(ctx context.Context, n int, f func(i int) error) error {
	calls, running := errgroup.WithContext(ctx)
	calls.SetLimit(concurrentCalls)
	for i := range n {
		if running.Err() != nil {
			break
		}
		calls.Go(func() error { return f(i) })
	}
	if err := calls.Wait(); err != nil {
		return err
	}
	return ctx.Err()
}

// pause waits for d, or until ctx ends.
func pause(ctx context.Context, d time.Duration) error {
	if !wake.Sleep(ctx, d) {
		return ctx.Err()
	}
	return nil
}
