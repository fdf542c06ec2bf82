package daemon

import (
	"context"
	"errors"
	"log/slog"
	"time"

	"github.com/wherry-project/wherry/internal/base/wake"
)

// Back-off for restarting a group that failed.
const (
	restartFirst = time.Second
	restartLast  = 30 * time.Second
)

// Leading reports whether this member is the leader and ready to act, and in which
// term. The returned channel is closed when that changes.
type Leading func() (term uint64, leads bool, changed <-chan struct{})

// WhileLeading returns a part that runs a group of parts only while this member is the leader. It
// starts them when the member becomes leader and stops them, in reverse order, when it loses
// leadership, also between two consecutive terms. parts returns new parts for each term. If a part
// fails, the group is stopped and, while the term lasts, restarted with exponential back-off; the
// daemon keeps running. If a group does not stop in time, the returned part fails, so that the
// groups of two terms never run at the same time.
func WhileLeading(name string, log *slog.Logger, leading Leading, parts func(term uint64) []Part) Part {
	return Part{Name: name, Grace: 3 * Grace, Run: func(ctx context.Context, ready func()) error {
		ready()
		for ctx.Err() == nil {
			term, leads, changed := leading()
			if !leads {
				wait(ctx, changed, 0)
				continue
			}
			if err := serveTerm(ctx, log.With("group", name, "term", term), leading, term, parts); err != nil {
				return err
			}
		}
		return nil
	}}
}

// serveTerm runs the group until the term ends or ctx is cancelled.
func serveTerm(ctx context.Context, log *slog.Logger, leading Leading, term uint64, parts func(uint64) []Part) error {
	ctx, cancel := context.WithCancel(ctx)
	over := make(chan struct{})
	go func() {
		defer close(over)
		defer cancel()
		untilOver(ctx, leading, term)
	}()
	defer func() {
		cancel()
		<-over
	}()
	log.Info("leading")
	defer log.Info("no longer leading")
	for delay := restartFirst; ctx.Err() == nil; delay = min(2*delay, restartLast) {
		err := Run(ctx, log, nil, parts(term)...)
		if _, ok := errors.AsType[*LateError](err); ok {
			return err
		}
		if err != nil && ctx.Err() == nil {
			log.Error("group failed", "err", err, "retryAfter", delay)
			wait(ctx, nil, delay)
		}
	}
	return nil
}

// untilOver returns when the term has ended or ctx is cancelled.
func untilOver(ctx context.Context, leading Leading, term uint64) {
	for ctx.Err() == nil {
		now, leads, changed := leading()
		if !leads || now != term {
			return
		}
		wait(ctx, changed, 0)
	}
}

// wait returns when ctx is cancelled, when c is closed, or after d unless d is zero.
func wait(ctx context.Context, c <-chan struct{}, d time.Duration) {
	var after <-chan time.Time
	if d > 0 {
		t := time.NewTimer(d)
		defer t.Stop()
		after = t.C
	}
	wake.Wait(ctx, c, after)
}
