// Package memo keeps what was computed from an object for as long as the object is unchanged and in use.
package memo

import (
	"maps"
	"strconv"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
)

// Table keeps a value for each object that was used since the last Sweep. The zero value is ready; it is not for concurrent use.
type Table[T any] struct {
	entries map[types.UID]*entry[T]
}

type entry[T any] struct {
	version string
	variant string
	used    bool
	value   T
}

// Get returns the value for an object's resourceVersion.
func (t *Table[T]) Get(obj metav1.Object, compute func() T) T { return t.GetVariant(obj, "", compute) }

// GetVariant is Get for a value that also depends on variant.
func (t *Table[T]) GetVariant(obj metav1.Object, variant string, compute func() T) T {
	return t.get(obj.GetUID(), obj.GetResourceVersion(), variant, compute)
}

// GetForSpec is Get for a value that depends only on the object's name and spec.
func (t *Table[T]) GetForSpec(obj metav1.Object, compute func() T) T {
	if obj.GetGeneration() == 0 {
		return t.Get(obj, compute)
	}
	return t.get(obj.GetUID(), strconv.FormatInt(obj.GetGeneration(), 10), "spec", compute)
}

func (t *Table[T]) get(uid types.UID, version, variant string, compute func() T) T {
	if uid == "" || version == "" {
		return compute()
	}
	e := t.entries[uid]
	if e == nil || e.version != version || e.variant != variant {
		if t.entries == nil {
			t.entries = map[types.UID]*entry[T]{}
		}
		e = &entry[T]{version: version, variant: variant, value: compute()}
		t.entries[uid] = e
	}
	e.used = true
	return e.value
}

// Len returns the number of values.
func (t *Table[T]) Len() int { return len(t.entries) }

// Sweep removes the values that were not used since the last Sweep.
func (t *Table[T]) Sweep() {
	maps.DeleteFunc(t.entries, func(_ types.UID, e *entry[T]) bool {
		unused := !e.used
		e.used = false
		return unused
	})
}
