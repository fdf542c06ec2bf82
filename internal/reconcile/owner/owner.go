// Package owner determines which objects belong to a controller. Ownership is recorded in a
// controller reference; a controller adopts orphans that its selector matches, and releases its
// objects that the selector no longer matches.
package owner

import (
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/types"
)

// Claim groups candidates by the action that a controller must take.
type Claim[T metav1.Object] struct {
	// Mine are the objects that the controller owns and selects.
	Mine []T
	// Adopt holds the orphans that the controller selects. Release holds the objects that it
	// owns but no longer selects.
	Adopt, Release []T
}

// Of returns the controller's claim. A controller that is being deleted neither adopts nor
// releases objects.
func Of[T metav1.Object](controller metav1.Object, selector labels.Selector, candidates []T) Claim[T] {
	var c Claim[T]
	for _, o := range candidates {
		ref := metav1.GetControllerOfNoCopy(o)
		selected := selector.Matches(labels.Set(o.GetLabels()))
		switch {
		case ref != nil && ref.UID != controller.GetUID():
		case ref != nil && selected:
			c.Mine = append(c.Mine, o)
		case controller.GetDeletionTimestamp() != nil || o.GetNamespace() != controller.GetNamespace():
		case ref != nil:
			c.Release = append(c.Release, o)
		case selected && o.GetDeletionTimestamp() == nil:
			c.Adopt = append(c.Adopt, o)
		}
	}
	return c
}

// Ref returns the owner reference that makes controller the controller of an object.
func Ref(controller metav1.Object, kind schema.GroupVersionKind) metav1.OwnerReference {
	return *metav1.NewControllerRef(controller, kind)
}

// Drop removes the references to uid, and reports whether there were any.
func Drop(o metav1.Object, uid types.UID) bool {
	refs := o.GetOwnerReferences()
	remaining := make([]metav1.OwnerReference, 0, len(refs))
	for _, r := range refs {
		if r.UID != uid {
			remaining = append(remaining, r)
		}
	}
	if len(remaining) == len(refs) {
		return false
	}
	o.SetOwnerReferences(remaining)
	return true
}
