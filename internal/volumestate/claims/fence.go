package claims

import (
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// FenceAnnotation keeps pods from starting on a local volume until all claims and objects of its restore have returned.
const FenceAnnotation = LocalDriver + "/restoring"

// Fenced reports whether a volume has FenceAnnotation.
func Fenced(v *corev1.PersistentVolume) bool {
	return metav1.HasAnnotation(v.ObjectMeta, FenceAnnotation)
}

// WithFence returns a copy of v with or without FenceAnnotation.
func WithFence(v *corev1.PersistentVolume, fenced bool) *corev1.PersistentVolume {
	next := v.DeepCopy()
	delete(next.Annotations, FenceAnnotation)
	if fenced {
		metav1.SetMetaDataAnnotation(&next.ObjectMeta, FenceAnnotation, "true")
	}
	return next
}
