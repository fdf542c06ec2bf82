package nodelink

import (
	"context"
	"time"

	"github.com/wherry-project/wherry/internal/base/wake"
)

// searchEvery is the interval at which search checks for a session, and how long the node must be
// disconnected before search tries other addresses.
const searchEvery = 5 * time.Second

// search tries other addresses while no member responds at its known address, because all members
// may have moved.
func (l *Link) search(ctx context.Context) {
	look := time.NewTicker(searchEvery)
	defer look.Stop()
	for cut := false; ; cut = !l.Connected() {
		if !wake.Wait(ctx, nil, look.C) {
			return
		}
		if !cut || l.Connected() {
			continue
		}
		for _, addr := range l.cfg.Seeds() {
			if ctx.Err() == nil && !l.Connected() && !l.members.dials(addr) {
				l.follow(ctx, addr)
			}
		}
	}
}

// follow keeps a session at addr until a member responds at its own address.
// The session's first message lists the members' addresses.
func (l *Link) follow(ctx context.Context, addr string) {
	searchCtx, cancel := context.WithCancel(ctx)
	defer cancel()
	ended := make(chan error, 1)
	go func() { ended <- l.session(searchCtx, ctx, addr) }()
	for {
		changed := l.changed.next()
		if l.sessions.hasOtherThan(addr) {
			cancel()
		}
		select {
		case err := <-ended:
			l.cfg.Log.Debug("no control plane member at this address", "address", addr, "err", err)
			return
		case <-changed:
		}
	}
}
