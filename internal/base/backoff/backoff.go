// Package backoff provides exponential back-off: the delay between attempts doubles, up to a limit.
package backoff

import (
	"cmp"
	"context"
	"time"
)

// Backoff returns delays that double from First up to Last. It is not safe for concurrent use.
type Backoff struct {
	First, Last time.Duration

	next time.Duration // 0 means First
}

// Next returns the delay before the next attempt.
func (b *Backoff) Next() time.Duration {
	d := cmp.Or(b.next, b.First)
	b.next = min(2*d, b.Last)
	return d
}

// Delay returns the delay that follows n earlier delays, for callers that count the attempts themselves:
// first for 0, then twice as much each time, up to last.
func Delay(first, last time.Duration, n int) time.Duration {
	for ; n > 0 && first > 0 && first < last; n-- {
		first *= 2
	}
	return min(first, last)
}

// Reset makes First the next delay again. Call it after a success.
func (b *Backoff) Reset() { b.next = 0 }

// Wait waits for the next delay. If ctx ends first, Wait returns its error.
func (b *Backoff) Wait(ctx context.Context) error {
	t := time.NewTimer(b.Next())
	defer t.Stop()
	select {
	case <-ctx.Done():
		return ctx.Err()
	case <-t.C:
		return nil
	}
}
