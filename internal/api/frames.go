package api

import (
	"maps"
	"sync"
	"unsafe"
	"weak"
)

const (
	// maxFrames limits the size of the cache of recent frames, which allows an event to be encoded
	// once for all watchers.
	maxFrames = 1 << 20
	// largeFrame is the size from which a frame remains shared as long as any watcher references
	// it, even if it is no longer cached. So many slow watchers hold only one copy.
	largeFrame = 32 << 10
)

// Frames caches the most recently encoded events, limited by size, and also finds large frames that
// a watcher still references. ID must identify everything that the encoding depends on. The zero
// value is ready to use, and safe for concurrent use.
type Frames[ID comparable] struct {
	mu    sync.Mutex
	byID  map[ID][]byte
	order []ID // oldest first
	used  int
	large map[ID]largeOne
}

// largeOne is a weak reference to a frame.
type largeOne struct {
	first weak.Pointer[byte]
	size  int
}

func (l largeOne) bytes() []byte {
	if first := l.first.Value(); first != nil {
		return unsafe.Slice(first, l.size)
	}
	return nil
}

// Get returns a frame, which must not be modified, or nil if it has to be encoded.
func (c *Frames[ID]) Get(id ID) []byte {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.getLocked(id)
}

func (c *Frames[ID]) getLocked(id ID) []byte {
	if b := c.byID[id]; b != nil {
		return b
	}
	return c.large[id].bytes()
}

// Put adds a frame and returns the frame to use: b, or the frame that another watcher added first.
func (c *Frames[ID]) Put(id ID, b []byte) []byte {
	c.mu.Lock()
	defer c.mu.Unlock()
	if first := c.getLocked(id); first != nil {
		return first
	}
	if c.byID == nil {
		c.byID = map[ID][]byte{}
		c.large = map[ID]largeOne{}
	}
	if len(b) >= largeFrame {
		maps.DeleteFunc(c.large, func(_ ID, l largeOne) bool { return l.first.Value() == nil })
		c.large[id] = largeOne{weak.Make(&b[0]), len(b)}
	}
	if len(b) > maxFrames/4 {
		return b
	}
	c.byID[id] = b
	c.order = append(c.order, id)
	for c.used += len(b); c.used > maxFrames; {
		old := c.order[0]
		c.order = c.order[1:]
		c.used -= len(c.byID[old])
		delete(c.byID, old)
	}
	return b
}
