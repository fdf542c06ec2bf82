// Package catalog holds the kinds that a cluster serves now: the built-in kinds, and the kinds
// that CustomResourceDefinitions add at run time.
package catalog

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"

	"github.com/wherry-project/wherry/internal/api"
)

// Catalog implements api.Catalog. Reading is an atomic load; a change replaces the whole table, so
// each reader sees a consistent table.
type Catalog struct {
	builtIn *api.Kinds
	now     atomic.Pointer[api.Kinds]
	// sync is the function passed to Follow.
	sync func(context.Context) error

	mu sync.Mutex
	// waiting holds a function for each context that ends with the present table.
	waiting map[*context.CancelFunc]struct{}
}

var _ api.Catalog = (*Catalog)(nil)

// New returns a catalog of the built-in kinds.
func New(builtIn *api.Kinds) *Catalog {
	c := &Catalog{builtIn: builtIn, sync: builtIn.Sync, waiting: map[*context.CancelFunc]struct{}{}}
	c.now.Store(builtIn)
	return c
}

// Kinds implements api.Catalog.
func (c *Catalog) Kinds() *api.Kinds { return c.now.Load() }

// Follow sets the function that Sync calls. It must be called before the catalog is used.
func (c *Catalog) Follow(sync func(context.Context) error) { c.sync = sync }

// Sync implements api.Catalog.
func (c *Catalog) Sync(ctx context.Context) error { return c.sync(ctx) }

// BuiltIn reports whether a built-in kind has the name or the resource of k.
func (c *Catalog) BuiltIn(k *api.Kind) bool {
	_, kind := c.builtIn.ByGVK(k.GVK())
	_, resource := c.builtIn.Resource(k.Group, "", k.Resource)
	return kind || resource
}

// While implements api.Catalog.
func (c *Catalog) While(ctx context.Context, t *api.Kinds) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancel(ctx)
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.now.Load() != t {
		cancel()
		return ctx, cancel
	}
	c.waiting[&cancel] = struct{}{}
	return ctx, func() {
		c.mu.Lock()
		defer c.mu.Unlock()
		delete(c.waiting, &cancel)
		cancel()
	}
}

// Extend replaces the custom kinds. Pass an unchanged kind as the same pointer, so that caches
// keyed by that pointer stay valid. On error, the served kinds do not change.
func (c *Catalog) Extend(custom ...*api.Kind) error {
	next, err := c.builtIn.With(custom...)
	if err != nil {
		return fmt.Errorf("extend the served kinds: %w", err)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.now.Store(next)
	for cancel := range c.waiting {
		(*cancel)()
	}
	clear(c.waiting)
	return nil
}
