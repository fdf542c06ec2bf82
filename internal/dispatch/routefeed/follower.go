package routefeed

import (
	"context"
	"log/slog"
	"sync"
	"sync/atomic"

	"github.com/wherry-project/wherry/internal/base/guard"
	"github.com/wherry-project/wherry/internal/base/wake"
	"github.com/wherry-project/wherry/internal/routecompiler/gateways"
	"github.com/wherry-project/wherry/internal/routecompiler/ingresses"
	"github.com/wherry-project/wherry/internal/routecompiler/view"
	"github.com/wherry-project/wherry/internal/routing"
	"github.com/wherry-project/wherry/internal/store"
)

// state is the configuration at a revision. Successive states share the entries that are equal, so comparing them is cheap.
type state struct {
	config   routing.Config
	revision uint64
	replaced chan struct{} // closed when a newer state exists
}

// since returns the update for a client that has the state old, which may be nil.
func (s *state) since(old *state) routing.Update {
	var from routing.Config
	if old != nil {
		from = old.config
	}
	u := routing.Diff(from, s.config)
	u.Revision = s.revision
	u.Full = old == nil
	return u
}

// follower keeps a state up to date with the store.
type follower struct {
	state atomic.Pointer[state]
	// ended is closed when the follower has failed or was stopped. cause returns the reason, and nil before that.
	ended   <-chan struct{}
	cause   func() error
	stop    func()
	clients int // guarded by Feed.mu

	mu       sync.Mutex
	compiler view.Compiler
	reads    view.Reads
	// result and the state are right for the revisions from compiled to checked.
	result            ingresses.Result
	compiled, checked uint64
}

// follow starts a follower at a snapshot.
func follow(ctx context.Context, source Source, snap *store.Snapshot, log *slog.Logger) (*follower, error) {
	f := &follower{}
	f.state.Store(&state{replaced: make(chan struct{})})
	if err := f.compileLocked(snap); err != nil {
		return nil, err
	}
	w, err := source.Watch(ctx, store.Filter{}, snap.Revision())
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithCancelCause(ctx)
	var running sync.WaitGroup
	f.ended = ctx.Done()
	f.cause = func() error { return context.Cause(ctx) }
	f.stop = func() { cancel(nil); running.Wait() }
	running.Go(func() {
		defer w.Stop()
		for ctx.Err() == nil {
			if err := guard.Call(log, func() error { return f.next(ctx, source, w) }); err != nil {
				cancel(err)
			}
		}
	})
	// The watch of a member that is cut off is merely silent. Its clients must go to another member.
	running.Go(func() {
		for wake.Sleep(ctx, keepAlive) {
			if _, err := current(ctx, source); err != nil {
				cancel(err)
			}
		}
	})
	return f, nil
}

// next waits for events and applies them.
func (f *follower) next(ctx context.Context, source Source, w *store.Watch) error {
	events, upTo, err := w.Next(ctx)
	if err != nil {
		return err
	}
	snap, err := source.Snapshot(ctx, store.At{Level: store.Any})
	if err != nil {
		return err
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	slices := false
	for _, e := range events {
		if e.Revision <= f.checked {
			continue
		}
		if f.reads.Affected(snap.Codec(), e.Old, e.New) {
			return f.compileLocked(snap)
		}
		slices = slices || e.Key().Resource == view.Slices
	}
	f.checked = max(f.checked, upTo)
	if slices { // a pod that ends waits until ingressd has the revision of the newest slice in its namespace
		f.publishLocked(f.state.Load().config)
	}
	return nil
}

// reach makes the state at least as new as a snapshot.
func (f *follower) reach(snap *store.Snapshot) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	if snap.Revision() <= f.checked {
		return nil
	}
	return f.compileLocked(snap)
}

// resultAt returns the result for a snapshot, unless a later change has replaced it or the snapshot cannot be compiled.
func (f *follower) resultAt(snap *store.Snapshot) (result ingresses.Result, ok bool) {
	if f.cause() != nil || f.reach(snap) != nil {
		return ingresses.Result{}, false
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.result, f.compiled <= snap.Revision()
}

// noStatuses replaces Result.Statuses, which only the owner of the compiler may call.
func noStatuses() []gateways.Status { return nil }

func (f *follower) compileLocked(snap *store.Snapshot) error {
	result, reads, err := f.compiler.Compile(snap)
	if err != nil {
		return err
	}
	f.reads = reads
	f.compiled = snap.Revision()
	f.checked = snap.Revision()
	old := f.state.Load().config
	result.Config = old.Apply(routing.Diff(old, result.Config))
	result.Statuses = noStatuses
	f.result = result
	f.publishLocked(result.Config)
	return nil
}

func (f *follower) publishLocked(config routing.Config) {
	close(f.state.Swap(&state{config, f.checked, make(chan struct{})}).replaced)
}
