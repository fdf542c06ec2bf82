package nodelink

import (
	"context"
	"maps"
	"slices"
	"sync"
)

// memberLoops tracks the loops that dial the members, one for each address.
type memberLoops struct {
	mu    sync.Mutex
	stops map[string]context.CancelFunc
}

// update calls start for each new address, with a context that ends the loop. If all is set, addresses is the complete list and
// the loops of other members end. It returns the addresses that are dialled now, and whether they have changed.
func (m *memberLoops) update(
	ctx context.Context, addresses []string, all bool, start func(ctx context.Context, addr string),
) (dialled []string, changed bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if len(addresses) == 0 || ctx.Err() != nil {
		return nil, false
	}
	for addr, stop := range m.stops {
		if all && !slices.Contains(addresses, addr) {
			stop()
			delete(m.stops, addr)
			changed = true
		}
	}
	for _, addr := range addresses {
		if m.stops[addr] != nil {
			continue
		}
		loopCtx, stop := context.WithCancel(ctx)
		m.stops[addr] = stop
		changed = true
		start(loopCtx, addr)
	}
	return slices.Sorted(maps.Keys(m.stops)), changed
}

// dials reports whether a loop already dials addr.
func (m *memberLoops) dials(addr string) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.stops[addr] != nil
}
