package api

import (
	"container/list"
	"fmt"
	"sync"

	"k8s.io/apimachinery/pkg/runtime/schema"
)

// Codec decodes records and caches the decoded objects, up to a total size. It is safe for
// concurrent use.
type Codec struct {
	catalog Catalog

	mu    sync.Mutex
	limit int
	used  int
	byKey map[cacheKey]*list.Element
	order *list.List // most recently used first
}

type cacheKey struct {
	key      Key
	revision uint64
}

type cacheEntry struct {
	key cacheKey
	// record is the record that obj was decoded from. The same key and revision may have two
	// contents: if an object no longer matches a watcher's selector, the watcher receives the
	// previous state with the new revision.
	record *Record
	// kind is the Kind that decoded obj. Changing a CustomResourceDefinition creates a new Kind.
	kind *Kind
	obj  Object
	// cost is the estimated memory of obj and its cache entry. The record itself belongs to the
	// store.
	cost int
}

// NewCodec returns a codec that caches about limit bytes of decoded objects. 0 disables the cache.
func NewCodec(catalog Catalog, limit int) *Codec {
	return &Codec{catalog: catalog, limit: limit, byKey: map[cacheKey]*list.Element{}, order: list.New()}
}

// Kinds returns the kinds that are served now.
func (c *Codec) Kinds() *Kinds { return c.catalog.Kinds() }

// Catalog returns the catalog that the codec uses.
func (c *Codec) Catalog() Catalog { return c.catalog }

// Decode returns the record's object with resourceVersion, apiVersion and kind set. The object is
// shared and must not be modified.
func (c *Codec) Decode(r *Record) (Object, error) {
	k, ok := c.Kinds().ByKey(r.Resource)
	if !ok {
		return nil, fmt.Errorf("decode %s: kind is not served", r.Key)
	}
	ck := cacheKey{r.Key, r.Revision}
	if r.Revision != 0 {
		if obj := c.cached(ck, r, k); obj != nil {
			return obj, nil
		}
	}
	if err := r.Readable(); err != nil {
		return nil, err
	}
	obj, err := k.decode(r, r.Full())
	if err != nil {
		return nil, err
	}
	if r.Revision != 0 {
		obj.SetResourceVersion(r.ResourceVersion())
		// Size makes each Quantity cache its string form. That write must happen before the object
		// is shared.
		_ = obj.Size()
		c.addToCache(&cacheEntry{ck, r, k, obj, k.size + 512 + 5*r.Len()})
	}
	return obj, nil
}

// decode decodes the message of a stored record.
func (k *Kind) decode(r *Record, message []byte) (Object, error) {
	obj := k.New()
	if err := obj.Unmarshal(message); err != nil {
		return nil, fmt.Errorf("decode %s: %w", r.Key, err)
	}
	if d, ok := obj.(*Dynamic); ok && k.Upgrade != nil && d.APIVersion != k.Version {
		d.SetGroupVersionKind(schema.GroupVersionKind{Group: k.Group, Version: d.APIVersion, Kind: k.Kind})
		var err error
		if obj, err = k.Upgrade(d); err != nil {
			return nil, fmt.Errorf("convert %s to %s: %w", r.Key, k.APIVersion(), err)
		}
	}
	obj.GetObjectKind().SetGroupVersionKind(k.GVK())
	if k.OnDecode != nil {
		k.OnDecode(obj)
	}
	return obj, nil
}

func (c *Codec) cached(ck cacheKey, r *Record, k *Kind) Object {
	c.mu.Lock()
	defer c.mu.Unlock()
	e := c.byKey[ck]
	if e == nil {
		return nil
	}
	entry := e.Value.(*cacheEntry)
	if entry.kind != k || !entry.record.same(r) { // fast if both share the same bytes
		return nil
	}
	c.order.MoveToFront(e)
	return entry.obj
}

func (c *Codec) addToCache(e *cacheEntry) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if e.cost > c.limit {
		return
	}
	if was := c.byKey[e.key]; was != nil {
		if was.Value.(*cacheEntry).kind == e.kind {
			return
		}
		c.dropLocked(was)
	}
	c.byKey[e.key] = c.order.PushFront(e)
	for c.used += e.cost; c.used > c.limit; {
		c.dropLocked(c.order.Back())
	}
}

func (c *Codec) dropLocked(e *list.Element) {
	entry := c.order.Remove(e).(*cacheEntry)
	delete(c.byKey, entry.key)
	c.used -= entry.cost
}
