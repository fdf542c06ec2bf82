// Package probes periodically checks whether a program responds, with a command, HTTP, TCP or gRPC,
// and applies success and failure thresholds, as Kubernetes' probes do.
package probes

import (
	"context"
	"errors"
	"fmt"
	"net"
	"time"

	"github.com/wherry-project/wherry/internal/base/wake"
)

// Result is the result of one check.
type Result int

// The results. Unknown means that the check itself failed; it does not change the program's state.
// Warning is a success with a message.
const (
	Unknown Result = iota
	Success
	Warning
	Failure
)

// String returns the result's name as used in events.
func (r Result) String() string {
	switch r {
	case Success:
		return "success"
	case Warning:
		return "warning"
	case Failure:
		return "failure"
	}
	return "unknown"
}

// Check performs one check, which must end with ctx, and returns the result and a message.
type Check func(ctx context.Context) (Result, string)

// Config sets when to check and how many consecutive equal results count.
type Config struct {
	// Delay is the time between the program's start and the first check.
	Delay   time.Duration
	Period  time.Duration
	Timeout time.Duration
	// Successes and Failures are the thresholds.
	Successes, Failures int
	// Eager adds extra checks between the periodic ones until the first success. Only a successful extra check counts.
	Eager bool
	// PausedSince, if not nil, reports whether the node has paused the program since a time. No check counts that overlaps a pause.
	PausedSince func(time.Time) bool
	// Slots may be nil. The wait for a slot does not count against Timeout.
	Slots Slots
}

// pausePoll is how often a probe asks whether its program is still paused.
const pausePoll = 500 * time.Millisecond

func (c Config) pausedSince(t time.Time) bool { return c.PausedSince != nil && c.PausedSince(t) }

// Outcome is the result of a check and its effect.
type Outcome struct {
	Result Result
	Output string
	Took   time.Duration
	// Settled means that the result has reached its threshold.
	Settled bool
}

// Run checks until ctx ends. started is the start time of the program. Run calls report after each
// check that counts, before the next check begins. Checks that count are a period apart, except for the first success.
func Run(ctx context.Context, cfg Config, started time.Time, check Check, report func(Outcome)) {
	if !wake.Sleep(ctx, min(time.Until(started.Add(cfg.Delay)), cfg.Delay)) { // the clock may have been ahead at the start
		return
	}
	var row counter
	first := time.Now()
	eager := cfg.Eager
	extra := false
	for due := first; ; {
		for cfg.pausedSince(time.Now()) {
			if !wake.Sleep(ctx, pausePoll) {
				return
			}
		}
		var began time.Time
		var result Result
		var output string
		err := cfg.Slots.Do(ctx, func() {
			began = time.Now()
			limited, cancel := context.WithTimeout(ctx, cfg.Timeout)
			defer cancel()
			result, output = check(limited)
		})
		if err != nil || ctx.Err() != nil {
			return
		}
		if cfg.pausedSince(began) {
			continue
		}
		took := time.Since(began)
		eager = eager && result != Success && result != Warning
		if !extra || !eager {
			report(Outcome{Result: result, Output: output, Took: took, Settled: row.settled(cfg, result)})
			due = began.Add(cfg.Period)
		}
		wait := time.Until(due)
		pause := extraPause(time.Since(first), took)
		extra = eager && pause+took < wait
		if extra {
			wait = pause
		}
		if !wake.Sleep(ctx, wait) {
			return
		}
	}
}

// extraPause returns the pause before an extra check, given the time since the first check and the duration of the last.
// A program is thus found ready at most a quarter later than it became ready, extra checks take at most a fifth of the
// time, and they end after four periods.
func extraPause(waited, took time.Duration) time.Duration {
	return max(10*time.Millisecond, waited/4, 4*took)
}

// counter counts consecutive equal results.
type counter struct {
	last Result
	n    int
}

// settled adds a result and reports whether its threshold is reached.
func (c *counter) settled(cfg Config, r Result) bool {
	switch r {
	case Unknown:
		return false
	case Warning:
		r = Success
	}
	if r != c.last {
		c.last = r
		c.n = 0
	}
	c.n++
	if r == Failure {
		return c.n >= cfg.Failures
	}
	return c.n >= cfg.Successes
}

// Exec returns a check that runs a command; exit code 0 is a success. An error of run gives
// Unknown, except after a timeout.
func Exec(run func(ctx context.Context) (code int, output string, err error)) Check {
	return func(ctx context.Context) (Result, string) {
		code, output, err := run(ctx)
		switch {
		case errors.Is(ctx.Err(), context.DeadlineExceeded):
			return Failure, "command timed out: " + output
		case err != nil:
			return Unknown, err.Error()
		case code != 0:
			return Failure, output
		}
		return Success, output
	}
}

// TCP returns a check that connects to address (host:port).
func TCP(address string) Check {
	return func(ctx context.Context) (Result, string) {
		var d net.Dialer
		conn, err := d.DialContext(ctx, "tcp", address)
		if err != nil {
			return Failure, err.Error()
		}
		if err := conn.Close(); err != nil {
			return Success, fmt.Sprintf("close: %v", err)
		}
		return Success, ""
	}
}
