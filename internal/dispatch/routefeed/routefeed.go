// Package routefeed sends ingressd its configuration, and then the changes. All clients of a member share one watch and one compiler,
// which exist only while a client is connected. Nothing is queued: a slow client gets the difference to the newest configuration.
package routefeed

import (
	"bytes"
	"context"
	"encoding/json"
	"log/slog"
	"sync"
	"time"

	"github.com/wherry-project/wherry/internal/routecompiler/ingresses"
	"github.com/wherry-project/wherry/internal/routecompiler/view"
	"github.com/wherry-project/wherry/internal/routing"
	"github.com/wherry-project/wherry/internal/store"
)

const keepAlive = routing.FeedKeepAlive * time.Second

// Source is the part of the store that a Feed reads.
type Source interface {
	store.Reader
	store.Watcher
}

// Feed serves routing.FeedPath. It is safe for concurrent use.
type Feed struct {
	source Source
	log    *slog.Logger

	mu       sync.Mutex
	follower *follower // nil without clients

	// compiling allows one compilation without a follower at a time, which bounds their memory and processor time.
	compiling sync.Mutex
}

// New returns a Feed.
func New(source Source, log *slog.Logger) *Feed { return &Feed{source: source, log: log} }

// Serve passes the lines of one client to send, until ctx ends or an error occurs. The first line includes every write that was
// acknowledged before the call, so a client that changes members never returns to older routes.
func (f *Feed) Serve(ctx context.Context, send func(line []byte) error) error {
	snap, err := current(ctx, f.source)
	if err != nil {
		return err
	}
	shared, err := f.join(ctx, snap)
	if err != nil {
		return err
	}
	defer f.leave(shared)
	var sent *state
	for {
		var line bytes.Buffer
		if newest := shared.state.Load(); newest != sent {
			encoder := json.NewEncoder(&line)
			encoder.SetEscapeHTML(false)
			if err := encoder.Encode(newest.since(sent)); err != nil {
				return err
			}
			sent = newest
		} else {
			line.WriteByte('\n')
		}
		if err := send(line.Bytes()); err != nil {
			return err
		}
		select {
		case <-sent.replaced:
		case <-time.After(keepAlive):
		case <-shared.ended:
			return shared.cause()
		case <-ctx.Done():
			return nil
		}
	}
}

// Compiled returns the routes of a snapshot, without Statuses. It needs no other member. While an ingressd is connected, the
// result exists already; otherwise it is compiled for this call, and not kept.
func (f *Feed) Compiled(snap *store.Snapshot) (ingresses.Result, error) {
	f.mu.Lock()
	shared := f.follower
	f.mu.Unlock()
	if shared != nil {
		if result, ok := shared.resultAt(snap); ok {
			return result, nil
		}
	}
	f.compiling.Lock()
	defer f.compiling.Unlock()
	result, _, err := new(view.Compiler).Compile(snap)
	result.Statuses = noStatuses
	return result, err
}

// join returns a follower whose state is at least as new as snap. Unless it fails, the caller must leave.
func (f *Feed) join(ctx context.Context, snap *store.Snapshot) (*follower, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	var err error
	if f.follower == nil || f.follower.cause() != nil {
		f.follower, err = follow(context.WithoutCancel(ctx), f.source, snap, f.log) // the follower outlives its first client
	} else {
		err = f.follower.reach(snap)
	}
	if err != nil {
		return nil, err
	}
	f.follower.clients++
	return f.follower, nil
}

func (f *Feed) leave(shared *follower) {
	f.mu.Lock()
	shared.clients--
	last := shared.clients == 0
	if last && f.follower == shared {
		f.follower = nil
	}
	f.mu.Unlock()
	if last {
		shared.stop()
	}
}

// current returns the state of the cluster. It fails on a member that is cut off or far behind.
func current(ctx context.Context, source Source) (*store.Snapshot, error) {
	ctx, cancel := context.WithTimeout(ctx, keepAlive)
	defer cancel()
	return source.Snapshot(ctx, store.At{Level: store.Linearizable})
}
