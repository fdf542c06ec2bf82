// Package reconcile runs the control loops of the controllers. It maps changes in the store to
// keys, passes each key to a worker, and retries failures with exponential back-off. Controllers
// are level-based: for each key, a controller reads the state from one snapshot and writes the
// difference to the desired state.
package reconcile

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/base/guard"
	"github.com/wherry-project/wherry/internal/base/wake"
	"github.com/wherry-project/wherry/internal/store"
)

// Key identifies the work of a controller, usually by the name of one object.
type Key struct {
	Namespace, Name string
}

// KeyOf returns the key of a record.
func KeyOf(r *api.Record) Key { return Key{r.Namespace, r.Name} }

// Writer is the interface through which controllers write. apiserver provides a Writer per
// identity. The writer may modify the objects passed to it, so they must not be shared.
type Writer interface {
	Create(ctx context.Context, obj api.Object) (api.Object, error)
	// Update replaces an object; its resourceVersion must be current.
	Update(ctx context.Context, obj api.Object) (api.Object, error)
	// UpdateStatus writes the status and nothing else. Without a resourceVersion
	// the object may have changed since it was read.
	UpdateStatus(ctx context.Context, obj api.Object) (api.Object, error)
	// UpdateSubresource updates any other subresource, such as finalize. obj has the name of the
	// main object.
	UpdateSubresource(ctx context.Context, obj api.Object, subresource string) (api.Object, error)
	Delete(ctx context.Context, key api.Key, o metav1.DeleteOptions) error
}

// Recorder records Events about objects. It does not block, and may merge or drop Events under
// load.
type Recorder interface {
	Event(about api.Object, eventType, reason, message string)
}

// Input selects the changes that trigger a controller.
type Input struct {
	// Resource is the resource as in api.Key. If it is empty, the input consists of all stored kinds,
	// including kinds that are added later.
	Resource string
	// Keys returns the keys to reconcile after a change; nil means the object's own key. At the
	// start, Keys is called for every existing record, with an event without Old. Changes come in order
	// within a namespace, but not across namespaces, and s can be newer than e.
	Keys func(e store.Event, s *store.Snapshot) []Key
}

// Controller is one control loop.
type Controller struct {
	Name   string
	Inputs []Input
	// Workers is the number of keys reconciled concurrently; 0 means 1. A key is never reconciled
	// twice at the same time.
	Workers int
	// Timeout limits one call of Reconcile; 0 means a minute.
	Timeout time.Duration
	// Reconcile brings one key to its desired state. A positive requeueAfter schedules another
	// call. After an error, the retry comes after the back-off or requeueAfter, whichever is
	// shorter.
	Reconcile func(ctx context.Context, s *store.Snapshot, key Key) (requeueAfter time.Duration, err error)
	// Trigger and Metrics may be nil.
	Trigger *Trigger
	Metrics *Metrics
}

// Source is the part of the store that controllers read.
type Source interface {
	store.Reader
	store.Watcher
}

// Run runs the controller until ctx ends, and then returns nil.
func (c Controller) Run(ctx context.Context, src Source, log *slog.Logger) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	var workers sync.WaitGroup
	q := newQueue(max(c.Workers, 1), c.Metrics.of(c.Name))
	q.startWorker = func() {
		workers.Go(func() { c.work(ctx, src, q, log) })
	}
	if c.Trigger != nil {
		c.Trigger.attach(q)
	}
	err := c.feed(ctx, src, q, log)
	cancel()
	q.close()
	workers.Wait()
	return err
}

// feed queues the keys of all changes until ctx ends. It restarts follow after each failure.
func (c Controller) feed(ctx context.Context, src Source, q *queue, log *slog.Logger) error {
	for pause := time.Duration(0); ; pause = min(pause*2+50*time.Millisecond, 5*time.Second) {
		if !wake.Sleep(ctx, pause) {
			return nil
		}
		err := c.follow(ctx, src, q, log)
		if ctx.Err() != nil {
			return nil //nolint:nilerr // the end of ctx is no failure
		}
		if !errors.Is(err, apierr.ErrExpired) {
			log.Warn("controller watch failed; restarting", "controller", c.Name, "err", err)
		} else {
			pause = 0
		}
	}
}

// follow lists all inputs once and then watches them until the watch fails.
func (c Controller) follow(ctx context.Context, src Source, q *queue, log *slog.Logger) error {
	snap, err := src.Snapshot(ctx, store.At{Level: store.Any})
	if err != nil {
		return err
	}
	inputs := map[string][]Input{}
	var every []Input
	add := func(in Input, resource string) {
		inputs[resource] = append(inputs[resource], in)
		for r := range snap.Scan(resource, "", api.Key{}) {
			q.addAll(in.keys(store.Event{Revision: r.Revision, New: r}, snap, log))
		}
	}
	for _, in := range c.Inputs {
		if in.Resource == "" {
			every = append(every, in)
		} else {
			add(in, in.Resource)
		}
	}
	var filter store.Filter
	if len(every) == 0 {
		filter = store.AnyOf(slices.Collect(maps.Keys(inputs))...)
	}
	w, err := src.Watch(ctx, filter, snap.Revision())
	if err != nil {
		return err
	}
	defer w.Stop()
	var kinds *api.Kinds
	seen := map[string]bool{}
	var pending backlog
	for {
		if now := snap.Codec().Kinds(); len(every) > 0 && now != kinds {
			kinds = now
			for _, k := range kinds.Stored() {
				if resource := k.KeyResource(); !seen[resource] {
					seen[resource] = true
					for _, in := range every {
						add(in, resource)
					}
				}
			}
		}
		if pending.empty() {
			events, err := next(ctx, w, snap.Codec().Catalog(), kinds)
			if err != nil {
				return err
			}
			pending.add(events)
		}
		if err := pending.catchUp(ctx, w); err != nil {
			return err
		}
		if snap, err = src.Snapshot(ctx, store.At{Level: store.Any}); err != nil {
			return err
		}
		pending.round(func(e store.Event) {
			for _, in := range inputs[e.Key().Resource] {
				q.addAll(in.keys(e, snap, log))
			}
		})
	}
}

// next waits for events. If kinds is not nil, it also returns when the served kinds change.
func next(ctx context.Context, w *store.Watch, catalog api.Catalog, kinds *api.Kinds) ([]store.Event, error) {
	if kinds == nil {
		events, _, err := w.Next(ctx)
		return events, err
	}
	short, cancel := catalog.While(ctx, kinds)
	defer cancel()
	events, _, err := w.Next(short)
	if err != nil && ctx.Err() == nil && short.Err() != nil {
		return nil, nil
	}
	return events, err
}

// keys returns no keys if in.Keys panics. The object is stored, so it would otherwise end the process at each start.
func (in Input) keys(e store.Event, s *store.Snapshot, log *slog.Logger) (keys []Key) {
	if in.Keys == nil {
		k := e.Key()
		return []Key{{k.Namespace, k.Name}}
	}
	err := guard.Call(log, func() error {
		keys = in.Keys(e, s)
		return nil
	})
	if err != nil {
		log.Error("map a change to keys failed", "object", e.Key(), "err", err)
	}
	return keys
}

// work reconciles keys until the queue is empty or closed.
func (c Controller) work(ctx context.Context, src Source, q *queue, log *slog.Logger) {
	for {
		key, ok := q.take()
		if !ok {
			return
		}
		began := time.Now()
		requeueAfter, err := c.once(ctx, src, key)
		q.metrics.worked.Observe(time.Since(began).Seconds())
		switch {
		case ctx.Err() != nil:
			q.done(key, 0)
			return
		case err == nil:
			q.forget(key)
			q.done(key, requeueAfter)
		default:
			pause := q.failed(key)
			if requeueAfter > 0 {
				pause = min(pause, requeueAfter)
			}
			if !errors.Is(err, apierr.ErrConflict) && !TerminatingNamespace(err) {
				log.Warn("reconcile failed; retrying", "controller", c.Name, "namespace", key.Namespace, "name", key.Name,
					"in", pause, "err", err)
			}
			q.done(key, pause)
		}
	}
}

func (c Controller) once(ctx context.Context, src Source, key Key) (requeueAfter time.Duration, err error) {
	defer func() {
		if p := recover(); p != nil {
			err = fmt.Errorf("panic: %v", p)
		}
	}()
	ctx, cancel := context.WithTimeout(ctx, cmp.Or(c.Timeout, time.Minute))
	defer cancel()
	snap, err := src.Snapshot(ctx, store.At{Level: store.Any})
	if err != nil {
		return 0, err
	}
	return c.Reconcile(ctx, snap, key)
}
