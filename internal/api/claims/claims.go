// Package claims holds the rules for PersistentVolumeClaims and PersistentVolumes that the volume
// controller, the scheduler, admission and the nodes share: which volume fits a claim, when the two are
// bound, and which claims a pod uses.
package claims

import (
	"fmt"
	"slices"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/utils/ptr"
)

// Annotations and finalizers of claims and volumes.
const (
	// BindCompleted marks a claim whose binding is complete. If its volume disappears, its data is lost.
	BindCompleted = "pv.kubernetes.io/bind-completed"
	// BoundByController marks a claim or a volume whose reference to the other was not set by a user.
	BoundByController = "pv.kubernetes.io/bound-by-controller"
	// SelectedNode names the node for which a claim's volume is to be provisioned. The scheduler sets
	// it; a provisioner that cannot provide the volume there removes it.
	SelectedNode = "volume.kubernetes.io/selected-node"
	// ProvisionedBy names the provisioner that created a volume.
	ProvisionedBy = "pv.kubernetes.io/provisioned-by"

	// Finalizer keeps a claim while pods use it.
	Finalizer = "kubernetes.io/pvc-protection"
	// VolumeFinalizer keeps a volume while it is bound to a claim.
	VolumeFinalizer = "kubernetes.io/pv-protection"
)

// NoProvisioner is the provisioner of classes whose volumes are created by hand.
const NoProvisioner = "kubernetes.io/no-provisioner"

// ClassOf returns the name of a claim's StorageClass, or "".
func ClassOf(c *corev1.PersistentVolumeClaim) string {
	if class, ok := c.Annotations[corev1.BetaStorageClassAnnotation]; ok {
		return class
	}
	return ptr.Deref(c.Spec.StorageClassName, "")
}

// ClassOfVolume returns the name of a volume's StorageClass, or "".
func ClassOfVolume(v *corev1.PersistentVolume) string {
	if class, ok := v.Annotations[corev1.BetaStorageClassAnnotation]; ok {
		return class
	}
	return v.Spec.StorageClassName
}

// Bound reports whether a claim's binding is complete, so that pods can use it.
func Bound(c *corev1.PersistentVolumeClaim) bool {
	return c.Spec.VolumeName != "" && metav1.HasAnnotation(c.ObjectMeta, BindCompleted)
}

// Reserved reports whether a volume names a claim: with its UID, or by name only, as a user does who
// reserves the volume.
func Reserved(v *corev1.PersistentVolume, c *corev1.PersistentVolumeClaim) bool {
	r := v.Spec.ClaimRef
	return r != nil && r.Namespace == c.Namespace && r.Name == c.Name && (r.UID == "" || r.UID == c.UID)
}

// Claimed returns a copy of a volume that names a claim as the one to which it is bound. It returns v itself if
// that does already.
func Claimed(v *corev1.PersistentVolume, c *corev1.PersistentVolumeClaim) *corev1.PersistentVolume {
	reserved := Reserved(v, c)
	if reserved && v.Spec.ClaimRef.UID == c.UID {
		return v
	}
	next := v.DeepCopy()
	next.Spec.ClaimRef = &corev1.ObjectReference{
		APIVersion: "v1", Kind: "PersistentVolumeClaim", Namespace: c.Namespace, Name: c.Name, UID: c.UID,
		ResourceVersion: c.ResourceVersion,
	}
	if !reserved {
		metav1.SetMetaDataAnnotation(&next.ObjectMeta, BoundByController, "yes")
	}
	return next
}

// Mismatch returns why a volume does not meet the requirements of a claim that names it, or "".
func Mismatch(v *corev1.PersistentVolume, c *corev1.PersistentVolumeClaim) string {
	switch {
	case v.DeletionTimestamp != nil:
		return fmt.Sprintf("the volume is marked for deletion %q", v.Name)
	case smaller(v, c):
		return "requested PV is too small"
	case ClassOfVolume(v) != ClassOf(c):
		return "storageClassName does not match"
	case ptr.Deref(v.Spec.VolumeAttributesClassName, "") != ptr.Deref(c.Spec.VolumeAttributesClassName, ""):
		return "volumeAttributesClassName does not match"
	case ModeOf(v.Spec.VolumeMode) != ModeOf(c.Spec.VolumeMode):
		return "incompatible volumeMode"
	case !accessible(v, c):
		return "incompatible accessMode"
	}
	return ""
}

// ModeOf returns a volume mode or its default.
func ModeOf(m *corev1.PersistentVolumeMode) corev1.PersistentVolumeMode {
	return ptr.Deref(m, corev1.PersistentVolumeFilesystem)
}

func smaller(v *corev1.PersistentVolume, c *corev1.PersistentVolumeClaim) bool {
	return v.Spec.Capacity.Storage().Cmp(*c.Spec.Resources.Requests.Storage()) < 0
}

func accessible(v *corev1.PersistentVolume, c *corev1.PersistentVolumeClaim) bool {
	return !slices.ContainsFunc(c.Spec.AccessModes, func(m corev1.PersistentVolumeAccessMode) bool {
		return !slices.Contains(v.Spec.AccessModes, m)
	})
}
