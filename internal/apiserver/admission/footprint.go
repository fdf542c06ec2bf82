package admission

import (
	"reflect"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/volumestate/rollback"
)

// objectMemory is the quota resource that limits the memory of a namespace's objects when they are decoded, as controllers do with
// all objects of a kind at once.
const objectMemory corev1.ResourceName = "wherry.dev/object-memory"

// freeMemory is the part of each object that objectMemory does not count. Ordinary objects are smaller, so their writes change no counter.
const freeMemory = 64 << 10

// excessMemory returns an object's usage of objectMemory in bytes, or 0 for nil. The stored size would not do: a list of empty entries
// grows fortyfold when it is decoded, and a long text not at all.
func excessMemory(obj api.Object) int64 {
	if obj == nil {
		return 0
	}
	bytes := footprint(reflect.ValueOf(obj)) - len(obj.GetResourceVersion()) // only stored objects have a version
	// Field managers count by their encoded size. After admission, the server may restore former managers whose encoding is shorter,
	// and that must never raise the usage.
	managers := obj.GetManagedFields()
	bytes -= footprint(reflect.ValueOf(managers))
	bytes += encodedSize(managers)
	if revision, ok := obj.(*appsv1.ControllerRevision); ok { // its readers decode the template too
		template, _ := rollback.RevisionTemplate(revision) // an unreadable template takes no memory
		bytes += footprint(reflect.ValueOf(template))
	}
	return int64(max(bytes-freeMemory, 0))
}

func encodedSize(managers []metav1.ManagedFieldsEntry) (bytes int) {
	for _, entry := range managers {
		bytes += entry.Size()
	}
	return bytes
}

// Estimates for Go's maps and interfaces.
const (
	minMapSlots = 8
	boxBytes    = 48 // the value behind an interface, or the header of its map
)

// footprint estimates the bytes to which v refers. It ignores spare capacity and unexported fields, because a deletion should refund
// what the creation was charged, although the object was stored and decoded in between. The periodic recount corrects the rest,
// such as the marks of a deletion.
func footprint(v reflect.Value) int {
	switch v.Kind() {
	case reflect.String:
		return v.Len()
	case reflect.Pointer:
		if !v.IsNil() {
			return int(v.Type().Elem().Size()) + footprint(v.Elem())
		}
	case reflect.Interface:
		isJSON := v.Type().NumMethod() == 0 // and not a custom resource's schema
		if isJSON && !v.IsNil() {
			return boxBytes + footprint(v.Elem())
		}
	case reflect.Struct:
		return structFootprint(v)
	case reflect.Slice:
		return sliceFootprint(v)
	case reflect.Map:
		return mapFootprint(v)
	}
	return 0
}

func structFootprint(v reflect.Value) (bytes int) {
	switch v.Type() {
	case reflect.TypeFor[metav1.TypeMeta]():
		return 0 // is not stored
	case reflect.TypeFor[resource.Quantity]():
		q := v.Interface().(resource.Quantity) // a copy, because String writes
		return len(q.String())                 // may have a thousand leading zeros
	}
	for i := range v.NumField() {
		if field := v.Field(i); field.CanInterface() {
			bytes += footprint(field)
		}
	}
	return bytes
}

func sliceFootprint(v reflect.Value) int {
	if v.Type().Elem().Kind() == reflect.Uint8 {
		return v.Len()
	}
	bytes := v.Len() * int(v.Type().Elem().Size())
	for i := range v.Len() {
		bytes += footprint(v.Index(i))
	}
	return bytes
}

func mapFootprint(v reflect.Value) int {
	if v.Len() == 0 {
		return 0
	}
	slots := max(2*v.Len(), minMapSlots)
	bytes := slots * int(v.Type().Key().Size()+v.Type().Elem().Size())
	for key, value := range v.Seq2() {
		bytes += footprint(key) + footprint(value)
	}
	return bytes
}
