package events

import (
	"context"
	"errors"
	"log/slog"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/base/wake"
)

const (
	// flushEvery is the minimum time between two batches.
	flushEvery = time.Second
	// maxPending bounds the events that wait for the next batch. Further events
	// are dropped and counted.
	maxPending = 1000
	// storeTimeout is the timeout for storing a batch; lastTimeout applies to the final batch.
	storeTimeout = 10 * time.Second
	lastTimeout  = 2 * time.Second
)

// Sink stores a batch of events.
type Sink interface {
	PutEvents(ctx context.Context, events []*corev1.Event) error
}

// batch passes Events to a sink in batches. If an Event changes while it waits,
// only its newest state is stored. Events that cannot be stored temporarily wait
// for the next batch.
type batch struct {
	sink Sink
	log  *slog.Logger

	mu      sync.Mutex
	pending map[api.Key]*corev1.Event
	order   []api.Key
	dropped int
	wake    wake.Signal
}

func newBatch(sink Sink, log *slog.Logger) *batch {
	return &batch{sink: sink, log: log, pending: map[api.Key]*corev1.Event{}, wake: wake.New()}
}

// add adds an event and takes ownership of it. It never blocks.
func (b *batch) add(e *corev1.Event) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.addLocked(e)
	b.wake.Send()
}

func (b *batch) addLocked(e *corev1.Event) {
	key := api.Key{Resource: "events", Namespace: e.Namespace, Name: e.Name}
	switch {
	case b.pending[key] != nil:
	case len(b.pending) >= maxPending:
		b.dropped++
		return
	default:
		b.order = append(b.order, key)
	}
	b.pending[key] = e
}

// run stores batches until ctx ends, and then stores a final batch.
func (b *batch) run(ctx context.Context) error {
	failing := false
	for {
		if !wake.Wait(ctx, b.wake, nil) {
			return b.last(ctx)
		}
		failing = b.flush(ctx, failing)
		rest := time.NewTimer(flushEvery)
		select { // let events accumulate for the next batch
		case <-ctx.Done():
			rest.Stop()
			return b.last(ctx)
		case <-rest.C:
		}
	}
}

// last stores the remaining events after ctx has ended, with a short timeout.
func (b *batch) last(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), lastTimeout)
	defer cancel()
	b.flush(ctx, false)
	return nil
}

// flush stores one batch and reports whether it must be retried. It logs a
// failure only once, not on every retry.
func (b *batch) flush(ctx context.Context, failing bool) bool {
	events, dropped := b.take()
	if dropped > 0 {
		b.log.Warn("events dropped", "count", dropped)
	}
	if len(events) == 0 {
		return false
	}
	within, cancel := context.WithTimeout(ctx, storeTimeout)
	defer cancel()
	err := b.sink.PutEvents(within, events)
	switch retry := passing(err); {
	case err == nil:
		return false
	case retry:
		b.putBack(events)
		if !failing && ctx.Err() == nil {
			b.log.Warn("store events failed; retrying", "count", len(events), "err", err)
		}
		return true
	}
	b.log.Warn("store events failed", "count", len(events), "err", err)
	return false
}

// passing reports whether an error is temporary.
func passing(err error) bool {
	return errors.Is(err, apierr.ErrUnavailable) || errors.Is(err, apierr.ErrTimeout) || errors.Is(err, apierr.ErrServerTimeout) ||
		errors.Is(err, context.DeadlineExceeded) || errors.Is(err, context.Canceled)
}

// take removes and returns the waiting events, oldest first.
func (b *batch) take() (events []*corev1.Event, dropped int) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, key := range b.order {
		events = append(events, b.pending[key])
	}
	clear(b.pending)
	b.order = b.order[:0]
	dropped = b.dropped
	b.dropped = 0
	return events, dropped
}

// putBack puts a batch back in front of newer events. It drops events that have
// a newer state.
func (b *batch) putBack(events []*corev1.Event) {
	b.mu.Lock()
	defer b.mu.Unlock()
	newer := b.order
	b.order = nil
	for _, e := range events {
		key := api.Key{Resource: "events", Namespace: e.Namespace, Name: e.Name}
		if b.pending[key] == nil {
			b.addLocked(e)
		}
	}
	b.order = append(b.order, newer...)
	b.wake.Send()
}
