// Package wallclock helps code that compares dates to recover from a wrong clock. Go's timers
// ignore changes of the wall clock, but stored dates keep the error of the clock that wrote them.
package wallclock

import (
	"context"
	"time"
)

const (
	// maxSkew is more than the clocks of working machines differ.
	maxSkew = time.Hour
	// Sleep compares the wall clock with the monotonic clock every checkInterval, and takes a
	// difference of minJump for a jump.
	checkInterval = 15 * time.Second
	minJump       = time.Minute
)

// Ahead reports whether t, the date of a past event, is so far in the future that a wrong clock
// must have written it. A delay that starts at such a date must not be awaited.
func Ahead(t, now time.Time) bool { return t.Sub(now) > maxSkew }

// Later returns the later of two times.
func Later(a, b time.Time) time.Time {
	if a.After(b) {
		return a
	}
	return b
}

// Sleep waits for d. It returns early if ctx ends, if wake (which may be nil) receives, or if the
// wall clock jumps in either direction, as it also does when a suspended machine resumes.
func Sleep(ctx context.Context, d time.Duration, wake <-chan struct{}) {
	sleep(ctx, d, wake, func() time.Time { return time.Now().Round(0) })
}

func sleep(ctx context.Context, d time.Duration, wake <-chan struct{}, wall func() time.Time) {
	began := time.Now()
	date := wall()
	for left := d; left > 0; left = d - time.Since(began) {
		select {
		case <-ctx.Done():
			return
		case <-wake:
			return
		case <-time.After(min(left, checkInterval)):
		}
		if (wall().Sub(date) - time.Since(began)).Abs() >= minJump {
			return
		}
	}
}
