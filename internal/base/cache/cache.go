// Package cache keeps values that are costly to compute, up to a total size, and only while they are in use.
package cache

import (
	"container/list"
	"sync"
	"time"
)

// Idle is how long a value stays at least after its last use, if there is room. It stays at most twice as long.
const Idle = time.Minute

// Cache evicts the least recently used values when it is full, and values that have not been used for [Idle]. An empty cache
// has no timer. A Cache is safe for concurrent use.
type Cache[K comparable, V any] struct {
	limit int

	mu      sync.Mutex
	byKey   map[K]*list.Element
	order   list.List // of *entry, most recently used first
	size    int
	sweepOn bool // a timer will call sweep
}

type entry[K comparable, V any] struct {
	key   K
	value V
	size  int
	used  bool // since the last sweep
}

// New returns a cache whose values have a total size of at most limit. The caller chooses the unit. The newest value stays even
// if it exceeds the limit alone.
func New[K comparable, V any](limit int) *Cache[K, V] {
	return &Cache[K, V]{limit: limit, byKey: map[K]*list.Element{}}
}

// Get returns the value of a key, and reports whether the cache has it.
func (c *Cache[K, V]) Get(key K) (V, bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.getLocked(key)
}

func (c *Cache[K, V]) getLocked(key K) (value V, ok bool) {
	element, ok := c.byKey[key]
	if !ok {
		return value, false
	}
	c.order.MoveToFront(element)
	e := element.Value.(*entry[K, V])
	e.used = true
	return e.value, true
}

// Add adds a value unless the key has a value already. It returns the key's value, so callers that have computed a value at the
// same time share the first.
func (c *Cache[K, V]) Add(key K, value V, size int) V {
	c.mu.Lock()
	defer c.mu.Unlock()
	if first, ok := c.getLocked(key); ok {
		return first
	}
	c.byKey[key] = c.order.PushFront(&entry[K, V]{key: key, value: value, size: size, used: true})
	c.size += size
	c.trimLocked()
	if !c.sweepOn {
		c.sweepOn = true
		time.AfterFunc(Idle, c.sweep)
	}
	return value
}

// Resize changes the size of a key's value, which counts as a use. It does nothing if the cache lacks the key.
func (c *Cache[K, V]) Resize(key K, size int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if _, ok := c.getLocked(key); !ok {
		return
	}
	e := c.byKey[key].Value.(*entry[K, V])
	c.size += size - e.size
	e.size = size
	c.trimLocked()
}

// DeleteFunc removes the values whose keys are obsolete. obsolete must not use the cache.
func (c *Cache[K, V]) DeleteFunc(obsolete func(K) bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for key, element := range c.byKey {
		if obsolete(key) {
			c.removeLocked(element)
		}
	}
}

func (c *Cache[K, V]) trimLocked() {
	for c.size > c.limit && c.order.Len() > 1 {
		c.removeLocked(c.order.Back())
	}
}

func (c *Cache[K, V]) removeLocked(element *list.Element) {
	e := c.order.Remove(element).(*entry[K, V])
	delete(c.byKey, e.key)
	c.size -= e.size
}

// sweep removes the values that have not been used since the last sweep.
func (c *Cache[K, V]) sweep() {
	c.mu.Lock()
	defer c.mu.Unlock()
	for c.order.Len() > 0 && !c.order.Back().Value.(*entry[K, V]).used {
		c.removeLocked(c.order.Back())
	}
	c.byKey = make(map[K]*list.Element, c.order.Len()) // a map never shrinks
	for element := c.order.Front(); element != nil; element = element.Next() {
		e := element.Value.(*entry[K, V])
		e.used = false
		c.byKey[e.key] = element
	}
	c.sweepOn = c.order.Len() > 0
	if c.sweepOn {
		time.AfterFunc(Idle, c.sweep)
	}
}
