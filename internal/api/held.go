package api

import (
	"reflect"
	"runtime"
	"sync"
	"unsafe"
	"weak"
)

// minHeld is the size in bytes from which the object of a record is shared beyond the cache.
const minHeld = 8 << 10

// heldObjects finds large decoded objects for as long as any caller holds them, and retains none itself. A tenant's objects can
// exceed the cache. Each lookup would then return a new copy, and the copies of concurrent requests, or of a loop over owners, would
// multiply the tenant's quota. The zero value is empty.
type heldObjects struct {
	mu    sync.Mutex
	byKey map[cacheKey]heldObject
}

// heldObject is a weak Object. A weak.Pointer needs a static type, so it points to the object's first byte.
type heldObject struct {
	record *Record
	kind   reflect.Type // of the struct
	start  weak.Pointer[byte]
}

// object returns nil if the object has been collected, or has another content than r.
func (o heldObject) object(r *Record) Object {
	start := o.start.Value()
	if start == nil || !o.record.same(r) {
		return nil
	}
	return reflect.NewAt(o.kind, unsafe.Pointer(start)).Interface().(Object)
}

// get returns the object of a record, or nil.
func (h *heldObjects) get(key cacheKey, r *Record) Object {
	h.mu.Lock()
	held := h.byKey[key]
	h.mu.Unlock()
	return held.object(r)
}

// add returns obj, or the object that another caller has decoded from the same record meanwhile. obj must be a pointer to a struct.
func (h *heldObjects) add(key cacheKey, r *Record, obj Object) Object {
	h.mu.Lock()
	defer h.mu.Unlock()
	if first := h.byKey[key].object(r); first != nil {
		return first
	}
	if h.byKey == nil {
		h.byKey = map[cacheKey]heldObject{}
	}
	value := reflect.ValueOf(obj)
	start := (*byte)(value.UnsafePointer())
	h.byKey[key] = heldObject{record: r, kind: value.Type().Elem(), start: weak.Make(start)}
	runtime.AddCleanup(start, h.forget, key)
	return obj
}

// forget removes the entry of a collected object, unless the key has a new object.
func (h *heldObjects) forget(key cacheKey) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.byKey[key].start.Value() == nil {
		delete(h.byKey, key)
	}
}
