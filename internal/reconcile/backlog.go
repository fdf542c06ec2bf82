package reconcile

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/store"
)

const (
	// turnLength is how long the events of one namespace are handled before the next namespace has its turn.
	turnLength = 20 * time.Millisecond
	// maxBacklog is the memory in bytes that the events of a backlog may retain.
	maxBacklog = 32 << 20
)

// backlog holds the events that a controller has yet to map to keys, by namespace. Mapping an event can take as long as decoding all
// workloads of its namespace, so a single queue would let one tenant delay all others. The zero value is an empty backlog.
type backlog struct {
	turns  []string // the namespaces that have events; "" stands for cluster-scoped objects
	events map[string][]store.Event
	bytes  int
}

func (b *backlog) empty() bool { return len(b.turns) == 0 }

func (b *backlog) add(events []store.Event) {
	if b.events == nil {
		b.events = map[string][]store.Event{}
	}
	for _, e := range events {
		namespace := e.Key().Namespace
		if len(b.events[namespace]) == 0 {
			b.turns = append(b.turns, namespace)
		}
		b.events[namespace] = append(b.events[namespace], e)
		b.bytes += e.Memory()
	}
}

// catchUp adds the events that have happened, without waiting for more. If they do not fit, it fails like a watch that is too slow.
func (b *backlog) catchUp(ctx context.Context, w *store.Watch) error {
	ended, cancel := context.WithCancel(ctx)
	cancel()
	for b.bytes <= maxBacklog {
		events, _, err := w.Next(ended)
		if errors.Is(err, context.Canceled) {
			return ctx.Err()
		}
		if err != nil {
			return err
		}
		b.add(events)
	}
	return fmt.Errorf("the backlog of events is full: %w", apierr.ErrExpired)
}

// round gives each namespace one turn, in which handle gets the namespace's oldest events in order, and at least one.
func (b *backlog) round(handle func(store.Event)) {
	turns := b.turns
	b.turns = nil
	for _, namespace := range turns {
		rest := b.events[namespace]
		began := time.Now()
		for len(rest) > 0 {
			handle(rest[0])
			b.bytes -= rest[0].Memory()
			rest[0] = store.Event{}
			rest = rest[1:]
			if time.Since(began) >= turnLength {
				break
			}
		}
		if len(rest) == 0 {
			delete(b.events, namespace)
			continue
		}
		b.events[namespace] = rest
		b.turns = append(b.turns, namespace)
	}
}
