// Package daemon runs a program that consists of parts. It starts them in order, each when its predecessor is ready,
// and stops them in reverse order, each with a time limit. It also notifies the service manager, and can run a group of
// parts only while this member is the leader. It provides the signal handling, the debug listener, the heap tuning and
// the address detection that both daemons share.
package daemon

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"runtime/debug"
	"sync"
	"time"
)

// Grace is the default time limit for stopping a part.
const Grace = 10 * time.Second

// Part is one part of a program.
type Part struct {
	// Name identifies the part in errors and logs.
	Name string
	// Run opens the part, calls ready when other parts may use it, works until ctx is
	// cancelled, closes the part and returns nil. If it returns earlier, the part has
	// failed, and the whole program stops. After ctx is cancelled, Run must return
	// within Grace.
	Run func(ctx context.Context, ready func()) error
	// Grace is the time limit for stopping; zero means [Grace].
	Grace time.Duration
}

// Ready returns a part that is ready immediately, for a function that no other part has
// to wait for.
func Ready(name string, run func(ctx context.Context) error) Part {
	return Part{Name: name, Run: func(ctx context.Context, ready func()) error {
		ready()
		return run(ctx)
	}}
}

// started is a running part.
type started struct {
	part     Part
	cancel   context.CancelFunc
	done     chan struct{} // closed when Run has returned
	err      error         // the result of Run; read it only after done is closed
	reported bool          // the error has been reported already
}

// Run starts the parts in order and calls up, unless it is nil, when all are ready.
// When ctx is cancelled or a part returns, it stops the running parts in reverse order.
// It returns nil if ctx was cancelled and all parts stopped without an error and in
// time. If a part does not stop in time, the error names it, and its goroutine is
// abandoned.
func Run(ctx context.Context, log *slog.Logger, up func(), parts ...Part) error {
	failed := make(chan *started, len(parts))
	var running []*started
	err := func() error {
		for _, p := range parts {
			s, ready := start(ctx, p, failed)
			running = append(running, s)
			begin := time.Now()
			select {
			case <-ready:
				log.Debug("part is ready", "part", p.Name, "took", time.Since(begin))
			case f := <-failed:
				return f.failure()
			case <-ctx.Done():
				return nil
			}
		}
		if up != nil {
			up()
		}
		select {
		case f := <-failed:
			return f.failure()
		case <-ctx.Done():
			return nil
		}
	}()
	if err != nil {
		log.Error("stopping", "err", err)
	}
	for i := len(running) - 1; i >= 0; i-- {
		err = errors.Join(err, running[i].stop())
	}
	return err
}

// start runs a part until the part's own cancel is called. It ignores the cancellation
// of parent, because Run decides the order in which parts stop.
func start(parent context.Context, p Part, failed chan<- *started) (*started, <-chan struct{}) {
	ctx, cancel := context.WithCancel(context.WithoutCancel(parent))
	s := &started{part: p, cancel: cancel, done: make(chan struct{})}
	ready := make(chan struct{})
	go func() {
		defer close(s.done)
		s.err = guard(ctx, p, sync.OnceFunc(func() { close(ready) }))
		if ctx.Err() == nil {
			failed <- s
		}
	}()
	return s, ready
}

// guard converts a panic in a part to an error, so that the other parts are still
// stopped in order.
func guard(ctx context.Context, p Part, ready func()) (err error) {
	defer func() {
		if r := recover(); r != nil {
			err = fmt.Errorf("panic: %v\n%s", r, debug.Stack())
		}
	}()
	return p.Run(ctx, ready)
}

// failure returns the error for a part that ended without being stopped.
func (s *started) failure() error {
	<-s.done
	s.reported = true
	if s.err == nil {
		return fmt.Errorf("%s: stopped unexpectedly", s.part.Name)
	}
	return fmt.Errorf("%s: %w", s.part.Name, s.err)
}

// stop cancels a part and waits for it, at most for its grace period.
func (s *started) stop() error {
	s.cancel()
	grace := s.part.Grace
	grace = cmp.Or(grace, Grace)
	late := time.NewTimer(grace)
	defer late.Stop()
	select {
	case <-s.done:
	case <-late.C:
		return fmt.Errorf("%s: %w", s.part.Name, &LateError{After: grace})
	}
	if s.reported || s.err == nil || errors.Is(s.err, context.Canceled) {
		return nil
	}
	return fmt.Errorf("%s: %w", s.part.Name, s.err)
}

// LateError means that a part did not stop in time and may still be running.
type LateError struct{ After time.Duration }

// Error returns a message with the time limit.
func (e *LateError) Error() string { return fmt.Sprintf("did not stop within %v", e.After) }
