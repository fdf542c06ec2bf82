package replica

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/wherry-project/wherry/internal/reconcile"
	"github.com/wherry-project/wherry/internal/store"
)

// writers is the number of workers for each kind of write that a webhook can hold up.
const writers = 16

// backlog passes the latest decisions to the workers of another controller, so that the next decisions wait for no node and no
// webhook. A webhook's pod may have been on the lost node. The zero value is ready.
type backlog[T any] struct {
	trigger reconcile.Trigger
	latest  atomic.Pointer[map[reconcile.Key]T]
}

// set replaces the decisions, and queues their keys.
func (b *backlog[T]) set(decisions map[reconcile.Key]T) {
	b.latest.Store(&decisions)
	for key := range decisions {
		b.trigger.Add(key)
	}
}

// get returns the decision for a key that set has queued. It reports false if a later call has withdrawn the decision.
func (b *backlog[T]) get(key reconcile.Key) (T, bool) {
	decision, found := (*b.latest.Load())[key]
	return decision, found
}

// controller returns a controller that calls write for each decision, and again after an error.
func (b *backlog[T]) controller(name string, write func(context.Context, T) error) reconcile.Controller {
	return reconcile.Controller{
		Name: name, Workers: writers, Trigger: &b.trigger,
		Reconcile: func(ctx context.Context, _ *store.Snapshot, key reconcile.Key) (time.Duration, error) {
			decision, found := b.get(key)
			if !found {
				return 0, nil
			}
			return 0, write(ctx, decision)
		},
	}
}
