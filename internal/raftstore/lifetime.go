package raftstore

import (
	"context"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/base/backoff"
	"github.com/wherry-project/wherry/internal/raftstore/raftnet"
)

// lifetime tracks the store's goroutines, and knows whether the store has closed or failed.
type lifetime struct {
	log *slog.Logger

	// ctx ends when the store closes. It is for the store's own goroutines; callers pass their own
	// contexts.
	ctx    context.Context
	cancel context.CancelFunc
	mu     sync.Mutex // keeps spawn from adding to wg once stop waits for it
	wg     sync.WaitGroup

	failure atomic.Pointer[error]
	failed  chan struct{} // closed after failure is set
}

func newLifetime(ctx context.Context, log *slog.Logger) *lifetime {
	l := &lifetime{log: log, failed: make(chan struct{})}
	l.ctx, l.cancel = context.WithCancel(ctx)
	return l
}

// stop ends ctx and waits for all goroutines.
func (l *lifetime) stop() {
	l.mu.Lock()
	l.cancel()
	l.mu.Unlock()
	l.wg.Wait()
}

// cause returns the error that was passed to fail, or nil.
func (l *lifetime) cause() error {
	if e := l.failure.Load(); e != nil {
		return *e
	}
	return nil
}

// spawn starts a goroutine that stop waits for. It returns false once the store is closed.
func (l *lifetime) spawn(f func()) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.ctx.Err() != nil {
		return false
	}
	l.wg.Go(f)
	return true
}

// await waits for the result of a Raft future, until ctx ends.
func (l *lifetime) await(ctx context.Context, f raft.Future) error {
	done := make(chan error, 1)
	if !l.spawn(func() { done <- f.Error() }) {
		return raftnet.ErrClosed
	}
	select {
	case err := <-done:
		return err
	case <-ctx.Done():
		return ctx.Err()
	}
}

// fail stops this replica for good. Only the first call has an effect.
func (l *lifetime) fail(err error) {
	err = fmt.Errorf("this replica has stopped to avoid diverging from the others: %w", err)
	if l.failure.CompareAndSwap(nil, &err) {
		l.log.Error("replica has stopped", "err", err)
		close(l.failed)
	}
}

// check returns an Unavailable error if the store is closed or has failed.
func (l *lifetime) check() error {
	if l.ctx.Err() != nil {
		return apierr.Unavailable("%w", raftnet.ErrClosed)
	}
	if err := l.cause(); err != nil {
		return apierr.Unavailable("%w", err)
	}
	return nil
}

// pause waits before a retry, until leadership changes or an increasing delay has passed. It
// returns false if ctx or the store has ended.
func (l *lifetime) pause(ctx context.Context, changed <-chan struct{}, try int) bool {
	timer := time.NewTimer(backoff.Delay(10*time.Millisecond, 250*time.Millisecond, try))
	defer timer.Stop()
	select {
	case <-changed:
	case <-timer.C:
	case <-ctx.Done():
		return false
	case <-l.ctx.Done():
		return false
	}
	return true
}
