// Package wake provides the signals and delays that drive loops.
package wake

import (
	"context"
	"time"
)

// A Signal tells one loop that there is work. Signals that are sent while the loop is busy are merged.
type Signal chan struct{}

// New returns a Signal that is not pending.
func New() Signal { return make(Signal, 1) }

// Send makes the signal pending. It never blocks.
func (s Signal) Send() {
	select {
	case s <- struct{}{}:
	default:
	}
}

// Retry sends the signal after a second.
func (s Signal) Retry() { time.AfterFunc(time.Second, s.Send) }

// Sleep waits for d. It returns false if ctx has ended.
func Sleep(ctx context.Context, d time.Duration) bool { return Wait(ctx, nil, time.After(d)) }

// Wait waits for signal or due, either of which may be nil. It returns false if ctx has ended.
func Wait(ctx context.Context, signal <-chan struct{}, due <-chan time.Time) bool {
	select {
	case <-ctx.Done():
	case <-signal:
	case <-due:
	}
	return ctx.Err() == nil
}
