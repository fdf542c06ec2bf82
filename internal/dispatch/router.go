package dispatch

import (
	"cmp"
	"context"
	"log/slog"
	"slices"
	"sync"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/base/guard"
	"github.com/wherry-project/wherry/internal/base/wake"
	"github.com/wherry-project/wherry/internal/nodeapi/assignment"
	"github.com/wherry-project/wherry/internal/store"
)

// The limits of the batches that wait for one session, and of their memory. A session that is further behind starts over.
const (
	maxBatches    = 4096
	maxInboxBytes = 64 << 20
)

// router watches the store for all sessions, and wakes only the sessions that an event may concern. With
// a watch for each session, the cost of every write would grow with the number of nodes.
type router struct {
	store   store.Store
	encoder *assignment.Encoder
	log     *slog.Logger

	mu      sync.Mutex
	inboxes map[string][]*inbox // by node
	// stop ends the watch and waits for its goroutine. It is nil while there are no inboxes.
	stop func()
}

// batch holds the events up to a revision, by their receivers. It is shared and read-only.
type batch struct {
	upTo   uint64
	all    []store.Event
	byNode map[string][]store.Event
	bytes  int // the memory of the events
}

// inbox holds the batches that one session has not read yet.
type inbox struct {
	node string
	wake wake.Signal

	mu      sync.Mutex
	batches []*batch
	bytes   int // of the batches
	err     error
}

// subscribe returns an inbox that gets the events after any snapshot taken from now on. The caller must
// unsubscribe.
func (r *router) subscribe(ctx context.Context, node string) (*inbox, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.stop == nil {
		if err := r.startLocked(ctx); err != nil {
			return nil, err
		}
	}
	in := &inbox{node: node, wake: wake.New()}
	r.inboxes[node] = append(r.inboxes[node], in)
	return in, nil
}

func (r *router) unsubscribe(in *inbox) {
	r.mu.Lock()
	r.inboxes[in.node] = slices.DeleteFunc(r.inboxes[in.node], func(other *inbox) bool { return other == in })
	if len(r.inboxes[in.node]) == 0 {
		delete(r.inboxes, in.node)
	}
	var stop func()
	if len(r.inboxes) == 0 {
		stop = r.stop
		r.stop = nil
	}
	r.mu.Unlock()
	if stop != nil {
		stop()
	}
}

func (r *router) startLocked(ctx context.Context) error {
	ctx = context.WithoutCancel(ctx) // the watch outlives the first session
	snap, err := r.store.Snapshot(ctx, store.At{Level: store.Any})
	if err != nil {
		return err
	}
	w, err := r.store.Watch(ctx, store.Filter{}, snap.Revision())
	if err != nil {
		return err
	}
	var running sync.WaitGroup
	inboxes := map[string][]*inbox{} // for this watch only: the previous watch may still be ending
	r.inboxes = inboxes
	r.stop = func() { w.Stop(); running.Wait() }
	running.Go(func() {
		defer w.Stop()
		err := guard.Call(r.log, func() error { return r.follow(ctx, w, inboxes) })
		r.mu.Lock()
		defer r.mu.Unlock()
		if len(inboxes) > 0 { // the watch has failed; the next subscriber starts a new watch
			r.stop = nil
		}
		for _, list := range inboxes {
			deliver(list, nil, err)
		}
	})
	return nil
}

// follow fills the inboxes until the watch ends.
func (r *router) follow(ctx context.Context, w *store.Watch, inboxes map[string][]*inbox) error {
	for {
		events, upTo, err := w.Next(ctx)
		if err != nil {
			return err
		}
		snap, err := r.store.Snapshot(ctx, store.At{Level: store.Any})
		if err != nil {
			return err
		}
		b := r.route(snap, events, upTo)
		r.mu.Lock()
		if len(b.all) > 0 {
			for _, list := range inboxes {
				deliver(list, b, nil)
			}
		} else {
			for node := range b.byNode {
				deliver(inboxes[node], b, nil)
			}
		}
		r.mu.Unlock()
	}
}

// route groups events by node. It may route an event too widely: each tracker decides what its node
// receives.
func (r *router) route(snap *store.Snapshot, events []store.Event, upTo uint64) *batch {
	b := &batch{upTo: upTo, byNode: map[string][]store.Event{}}
	policies := snap.Count(policyResource, "") > 0 // then any pod may be a peer of a node's pods
	for _, e := range events {
		isUpdate := e.Old != nil && e.New != nil
		switch k := assignment.KindOf(e.Key().Resource); {
		case k == nil:
			continue
		case k.To == assignment.Host && !policies:
			was := hostOf(e.Old)
			is := hostOf(e.New)
			if is != "" {
				b.byNode[is] = append(b.byNode[is], e)
			}
			if was != "" && was != is {
				b.byNode[was] = append(b.byNode[was], e)
			}
		case k.Resource == "nodes" && isUpdate && r.encoder.Same(e.Old, e.New, ""): // the other nodes would see no change
			b.byNode[e.New.Name] = append(b.byNode[e.New.Name], e)
		default:
			b.all = append(b.all, e)
		}
		b.bytes += e.Memory()
	}
	return b
}

// hostOf returns the node to which an object is assigned, or "". r may be nil.
func hostOf(r *api.Record) string {
	if r == nil {
		return ""
	}
	return r.Index.Fields.Get("spec.nodeName")
}

// deliver adds a batch to inboxes, or ends them with an error.
func deliver(list []*inbox, b *batch, err error) {
	for _, in := range list {
		in.mu.Lock()
		switch {
		case in.err != nil:
		case err != nil:
			in.batches = nil
			in.err = err
		case len(in.batches) == maxBatches || in.bytes > maxInboxBytes:
			in.batches = nil
			in.err = apierr.Expired("the session of node %q is too far behind", in.node)
		default:
			in.batches = append(in.batches, b)
			in.bytes += b.bytes
		}
		in.mu.Unlock()
		in.wake.Send()
	}
}

// next waits for events after a revision. It returns them in order, with the revision up to which they
// are complete.
func (in *inbox) next(ctx context.Context, after uint64) (events []store.Event, upTo uint64, err error) {
	for len(events) == 0 {
		if !wake.Wait(ctx, in.wake, nil) {
			return nil, 0, ctx.Err()
		}
		in.mu.Lock()
		batches := in.batches
		err := in.err
		in.batches = nil
		in.bytes = 0
		in.mu.Unlock()
		if err != nil {
			return nil, 0, err
		}
		for _, b := range batches {
			events = append(append(events, b.all...), b.byNode[in.node]...)
			upTo = b.upTo
		}
		events = slices.DeleteFunc(events, func(e store.Event) bool { return e.Revision <= after })
	}
	slices.SortStableFunc(events, func(a, b store.Event) int { return cmp.Compare(a.Revision, b.Revision) })
	return events, upTo, nil
}
