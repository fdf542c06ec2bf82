package api

import (
	"fmt"

	"k8s.io/apimachinery/pkg/runtime/schema"

	"github.com/wherry-project/wherry/internal/base/cache"
)

// Codec decodes records and caches the decoded objects while they are in use, up to a total size. It is safe for
// concurrent use.
type Codec struct {
	catalog Catalog
	limit   int
	decoded *cache.Cache[cacheKey, decoded]
	held    *heldObjects
}

type cacheKey struct {
	namespace string
	name      string
	revision  uint64
	// kind is the Kind that decodes the object. Changing a CustomResourceDefinition creates a new Kind.
	kind *Kind
}

type decoded struct {
	// record is the record that obj was decoded from. The same key and revision may have two
	// contents: if an object no longer matches a watcher's selector, the watcher receives the
	// previous state with the new revision.
	record *Record
	obj    Object
}

// NewCodec returns a codec that caches about limit bytes of decoded objects. 0 disables the cache.
func NewCodec(catalog Catalog, limit int) *Codec {
	return &Codec{catalog: catalog, limit: limit, decoded: cache.New[cacheKey, decoded](limit), held: &heldObjects{}}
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
	return c.DecodeAs(k, r)
}

// DecodeAs is like Decode for a caller that has looked up the record's kind. A request uses it to stay with that kind
// while a CustomResourceDefinition changes its storage version.
func (c *Codec) DecodeAs(k *Kind, r *Record) (Object, error) {
	key := cacheKey{r.Namespace, r.Name, r.Revision, k}
	if known, ok := c.decoded.Get(key); ok && known.record.same(r) { // fast if both share the same bytes
		return known.obj, nil
	}
	if r.Len() >= minHeld {
		if obj := c.held.get(key, r); obj != nil {
			return obj, nil
		}
	}
	if err := r.Readable(); err != nil {
		return nil, err
	}
	obj, err := k.decode(r, r.Full())
	if err != nil || r.Revision == 0 {
		return obj, err
	}
	obj.SetResourceVersion(r.ResourceVersion())
	// Size makes each Quantity cache its string form. That write must happen before the object
	// is shared.
	_ = obj.Size()
	if c.limit == 0 || k.Uncached {
		return obj, nil
	}
	if r.Len() >= minHeld {
		obj = c.held.add(key, r, obj)
	}
	// The estimate includes the cache's entry. The record itself belongs to the store.
	if size := k.size + 512 + 5*r.Len(); size <= c.limit {
		c.decoded.Add(key, decoded{r, obj}, size)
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
