package reconcile

import (
	"context"
	"sync"
	"sync/atomic"
)

// atOnce bounds the concurrent calls of Each.
const atOnce = 64

type orderKey struct{}

// WithOrder returns a context in which Each makes its n calls one after another, in the order of the
// permutation order(n). Random walks use it, so that a seed determines the order of concurrent writes.
func WithOrder(ctx context.Context, order func(n int) []int) context.Context {
	return context.WithValue(ctx, orderKey{}, order)
}

// Each calls write for 0 to n-1 and waits for all calls. The calls are concurrent, so that their
// writes are batched into shared Raft log entries. If a call panics, Each panics on the caller's
// goroutine, so that only the reconciliation fails and not the process.
func Each(ctx context.Context, n int, write func(i int)) {
	if order, ok := ctx.Value(orderKey{}).(func(int) []int); ok {
		for _, i := range order(n) {
			write(i)
		}
		return
	}
	var all sync.WaitGroup
	var panicked atomic.Pointer[any]
	slots := make(chan struct{}, atOnce)
	for i := range n {
		slots <- struct{}{}
		all.Go(func() {
			defer func() { <-slots }()
			defer func() {
				if p := recover(); p != nil {
					panicked.Store(&p)
				}
			}()
			write(i)
		})
	}
	all.Wait()
	if p := panicked.Load(); p != nil {
		panic(*p)
	}
}
