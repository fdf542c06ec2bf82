package apiserver

import (
	"context"
	"errors"
	"time"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/apiserver/authz"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/store"
)

const (
	// bookmarkEvery is the interval of bookmarks for watchers that request bookmarks.
	// lastBookmark is how long before the timeout of a watch the last bookmark is sent.
	bookmarkEvery = time.Minute
	lastBookmark  = 2 * time.Second
)

// Watch implements api.Resources.
func (s *Server) Watch(ctx context.Context, u api.User, t api.Target, o api.WatchOptions) (api.Stream, error) {
	k, err := s.authorizedKindOfList(u, t, o.Selection, "watch")
	if err != nil {
		return nil, err
	}
	if err := checkWatch(o); err != nil {
		return nil, err
	}
	sel, err := s.reader.selection(ctx, k, t, o.Selection)
	if err != nil {
		return nil, err
	}
	requested := k
	k = k.Stored()
	at, err := readAt(o.ResourceVersion, "", 0)
	if err != nil {
		return nil, err
	}
	st := &stream{sel: sel, bookmarks: o.Bookmarks, last: time.Now()}
	// With a revision, only later changes.
	from := at.Revision
	list := at.Level != store.AtLeast
	if o.SendInitialEvents != nil {
		list = *o.SendInitialEvents
	}
	snap, err := s.reader.snapshot(ctx, at)
	if err != nil {
		return nil, err
	}
	if list || from == 0 {
		from = snap.Revision()
	}
	if list {
		st.first = &initial{kind: k, snap: snap, marked: o.SendInitialEvents != nil && o.Bookmarks}
	}
	if o.SendInitialEvents != nil && list {
		st.bookmarked = from // the bookmark after the initial events reports it
	}
	name, _ := sel.exactName()
	st.watch, err = s.store.Watch(ctx, store.Filter{Resource: k.KeyResource(), Namespace: t.Namespace, Name: name}, from)
	if err != nil {
		return nil, err
	}
	var out api.Stream = st
	if requested.Schema != nil {
		out = customStream{out, requested, s.codec.Catalog()}
	}
	if requested.As != nil || requested.Schema != nil {
		out = shownStream{out, requested, s.codec}
	}
	if _, isNode := authz.NodeName(u); isNode {
		out = nodeStream{out, func() error {
			_, err := s.authorizedKindOfList(u, t, o.Selection, "watch")
			return err
		}}
	}
	return out, nil
}

// nodeStream authorizes each batch of events, since the rights of a node end with its pods.
type nodeStream struct {
	api.Stream
	authorize func() error
}

// Next implements api.Stream.
func (s nodeStream) Next(ctx context.Context) ([]api.WatchEvent, error) {
	events, err := s.Stream.Next(ctx)
	if err != nil {
		return nil, err
	}
	if err := s.authorize(); err != nil {
		return nil, err
	}
	return events, nil
}

// customStream ends a watch when its kind is no longer served.
type customStream struct {
	api.Stream
	kind    *api.Kind
	catalog api.Catalog
}

// Next implements api.Stream.
func (s customStream) Next(ctx context.Context) ([]api.WatchEvent, error) {
	for {
		kinds := s.catalog.Kinds()
		_, served := kinds.Resource(s.kind.Group, s.kind.Version, s.kind.Resource)
		short, cancel := s.catalog.While(ctx, kinds)
		if !served {
			cancel() // events that are already there are still returned
		}
		events, err := s.Stream.Next(short)
		changed := short.Err() != nil && ctx.Err() == nil
		cancel()
		switch {
		case err == nil || !changed:
			return events, err
		case !served:
			return nil, apierr.Expired("%s is no longer served", s.kind.GVK())
		}
	}
}

// initial produces the initial events of a watch from a snapshot. Events are
// created only as the watcher reads them, so that a slow watcher uses little
// memory even if it needs its own copy of the objects (for sealed records or
// another version).
type initial struct {
	kind  *api.Kind
	snap  *store.Snapshot
	after api.Key // key of the last object sent
	// marked means that a bookmark follows the initial events.
	marked bool
}

// initialBytes is how many bytes of initial objects a watcher gets per batch.
const initialBytes = 64 << 10

// next returns the next batch of events and reports whether it is the last.
func (i *initial) next(sel matcher) (events []api.WatchEvent, last bool) {
	size := 0
	for r := range sel.scan(i.kind, i.snap, i.after) {
		events = append(events, api.WatchEvent{Type: api.Added, Record: r, Revision: r.Revision})
		i.after = r.Key
		size += r.Len() + recordOverhead
		if size >= initialBytes {
			return events, false
		}
	}
	if i.marked {
		events = append(events, api.WatchEvent{Type: api.Bookmark, Revision: i.snap.Revision(), InitialEnd: true})
	}
	return events, true
}

// stream is a store watch that is filtered by a selection.
type stream struct {
	watch      *store.Watch
	sel        matcher
	first      *initial // nil after the initial events
	bookmarks  bool
	last       time.Time // of the last bookmark
	bookmarked uint64    // revision of the last bookmark
	final      bool      // the last bookmark before the timeout has been sent
}

// Stop implements api.Stream.
func (s *stream) Stop() { s.watch.Stop() }

// Next implements api.Stream.
func (s *stream) Next(ctx context.Context) ([]api.WatchEvent, error) {
	if s.first != nil {
		if err := ctx.Err(); err != nil {
			return nil, err
		}
		events, last := s.first.next(s.sel)
		if c := s.sel.custom; c != nil && c.err != nil {
			return nil, c.err
		}
		if last {
			s.first = nil
		}
		if len(events) > 0 {
			return events, readable(events)
		}
	}
	for {
		events, upTo, due, err := s.pull(ctx)
		if err != nil {
			return nil, err
		}
		if c := s.sel.custom; c != nil {
			c.load(changed(events))
			if c.err != nil {
				return nil, c.err
			}
		}
		var out []api.WatchEvent
		for i := range events {
			if w, ok := s.translate(&events[i]); ok {
				out = append(out, w)
			}
		}
		if due {
			s.last = time.Now()
			if upTo > s.bookmarked {
				s.bookmarked = upTo
				out = append(out, api.WatchEvent{Type: api.Bookmark, Revision: upTo})
			}
		}
		if len(out) > 0 {
			return out, readable(out)
		}
	}
}

// changed returns the objects of events, before and after the change.
func changed(events []store.Event) (out []*api.Record) {
	for _, e := range events {
		if e.Old != nil {
			out = append(out, e.Old)
		}
		if e.New != nil {
			out = append(out, e.New)
		}
	}
	return out
}

// readable returns an error if an event's object is sealed and cannot be read.
func readable(events []api.WatchEvent) error {
	for _, e := range events {
		if e.Record == nil {
			continue
		}
		if err := e.Record.Readable(); err != nil {
			return err
		}
	}
	return nil
}

// pull waits for events until the next bookmark is due, and reports whether it
// is due.
func (s *stream) pull(ctx context.Context) (events []store.Event, upTo uint64, due bool, err error) {
	if !s.bookmarks {
		events, upTo, err = s.watch.Next(ctx)
		return events, upTo, false, err
	}
	at := s.nextBookmark(ctx)
	short, cancel := context.WithDeadline(ctx, at)
	defer cancel()
	events, upTo, err = s.watch.Next(short)
	if err != nil && ctx.Err() == nil && errors.Is(err, context.DeadlineExceeded) {
		return nil, upTo, true, nil
	}
	return events, upTo, !time.Now().Before(at), err
}

// nextBookmark returns when the next bookmark is due: a minute after the last
// bookmark, or shortly before the end of the watch, so that the next watch can
// continue from there.
func (s *stream) nextBookmark(ctx context.Context) time.Time {
	at := s.last.Add(bookmarkEvery)
	end, ok := ctx.Deadline()
	if !ok || s.final {
		return at
	}
	end = end.Add(-lastBookmark)
	if !end.After(at) {
		at = end
	}
	s.final = !at.After(time.Now())
	return at
}

// translate translates a change for this watcher: an object that leaves the selection
// is reported as deleted, and an object that enters the selection as added.
func (s *stream) translate(e *store.Event) (api.WatchEvent, bool) {
	was := e.Old != nil && s.sel.matches(e.Old)
	is := e.New != nil && s.sel.matches(e.New)
	switch {
	case is && was:
		return api.WatchEvent{Type: api.Modified, Record: e.New, Revision: e.Revision}, true
	case is:
		return api.WatchEvent{Type: api.Added, Record: e.New, Revision: e.Revision}, true
	case was:
		last := *e.Old
		last.Revision = e.Revision
		return api.WatchEvent{Type: api.Deleted, Record: &last, Revision: e.Revision}, true
	}
	return api.WatchEvent{}, false
}
