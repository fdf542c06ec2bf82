// Package claims holds the rules for PersistentVolumeClaims and PersistentVolumes that the volume
// controller, the scheduler, admission and the nodes share: which volume fits a claim, when the two are
// bound, which claims a pod uses, and the states through which a volume gets its data.
package claims

import (
	"errors"
	"fmt"
	"slices"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/utils/ptr"
)

// Annotations and finalizers of claims and volumes.
const (
	// BindCompleted marks a claim whose binding is complete. If the volume then disappears, the claim
	// becomes Lost.
	BindCompleted = "pv.kubernetes.io/bind-completed"
	// BoundByController marks a claim's volumeName or a volume's claimRef as set by the control plane
	// rather than by a user.
	BoundByController = "pv.kubernetes.io/bound-by-controller"
	// SelectedNode names the node on which a claim's volume must be provisioned. The scheduler sets
	// the annotation; a provisioner that cannot provision on that node removes it.
	SelectedNode = "volume.kubernetes.io/selected-node"
	// ProvisionedBy names the provisioner that created a volume.
	ProvisionedBy = "pv.kubernetes.io/provisioned-by"

	// Finalizer blocks the deletion of a claim while pods use the claim.
	Finalizer = "kubernetes.io/pvc-protection"
	// VolumeFinalizer blocks the deletion of a bound volume.
	VolumeFinalizer = "kubernetes.io/pv-protection"
	// AttributesFinalizer blocks the deletion of a VolumeAttributesClass while volumes or claims name the class.
	AttributesFinalizer = "kubernetes.io/vac-protection"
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

// The errors of VolumeOf.
var (
	ErrNoVolume      = errors.New("the claim has no volume yet")
	ErrForeignVolume = errors.New("the claim names a volume that is not bound to it")
)

// VolumeOf leads from a claim to its volume, which get reads. The author of a claim can write any volumeName
// and any annotation, so the volume counts only if its claimRef has the claim's UID.
func VolumeOf(
	c *corev1.PersistentVolumeClaim, get func(name string) (*corev1.PersistentVolume, error),
) (*corev1.PersistentVolume, error) {
	if c.Spec.VolumeName == "" {
		return nil, ErrNoVolume
	}
	v, err := get(c.Spec.VolumeName)
	if err != nil {
		return nil, err
	}
	if c.UID == "" || v.Spec.ClaimRef == nil || v.Spec.ClaimRef.UID != c.UID {
		return nil, ErrForeignVolume
	}
	return v, nil
}

// VolumeIn is VolumeOf for volumes in memory. find returns nil for a volume that does not exist, and so does
// VolumeIn for a claim without a volume.
func VolumeIn(
	c *corev1.PersistentVolumeClaim, find func(name string) *corev1.PersistentVolume,
) *corev1.PersistentVolume {
	v, _ := VolumeOf(c, func(name string) (*corev1.PersistentVolume, error) { // every error means nil
		if v := find(name); v != nil {
			return v, nil
		}
		return nil, ErrNoVolume
	})
	return v
}

// ClaimOf leads from a volume to the claim to which it is bound, or returns nil. A later claim with the same
// name does not count. find returns nil for a claim that does not exist.
func ClaimOf(
	v *corev1.PersistentVolume, find func(namespace, name string) *corev1.PersistentVolumeClaim,
) *corev1.PersistentVolumeClaim {
	ref := v.Spec.ClaimRef
	if ref == nil || ref.UID == "" {
		return nil
	}
	if c := find(ref.Namespace, ref.Name); c != nil && c.UID == ref.UID {
		return c
	}
	return nil
}

// Reserved reports whether v's claimRef points to c. A claimRef without a UID, as users write it to
// pre-bind a volume, matches by name.
func Reserved(v *corev1.PersistentVolume, c *corev1.PersistentVolumeClaim) bool {
	r := v.Spec.ClaimRef
	if r == nil || r.Namespace != c.Namespace || r.Name != c.Name {
		return false
	}
	return r.UID == "" || r.UID == c.UID // with another UID, the volume has the data of a former claim of that name
}

// Claimed returns a copy of v with claimRef set to c, or v if it is set already.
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

// Mismatch returns the reason why v does not satisfy c, or "".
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

// smaller reports whether a volume is too small for a claim. Undeleted data have their own size, whatever their claim requests:
// the volume grows afterwards, if its node has the room.
func smaller(v *corev1.PersistentVolume, c *corev1.PersistentVolumeClaim) bool {
	if v.Spec.Capacity.Storage().Cmp(*c.Spec.Resources.Requests.Storage()) >= 0 {
		return false
	}
	t := TransferOf(v)
	if t.Kind != Undelete {
		return true
	}
	// The undelete may end between the two writes of a binding, when only the volume names the claim.
	halfBound := v.Spec.ClaimRef != nil && v.Spec.ClaimRef.UID == c.UID
	return !t.Active() && !halfBound
}

func accessible(v *corev1.PersistentVolume, c *corev1.PersistentVolumeClaim) bool {
	return !slices.ContainsFunc(c.Spec.AccessModes, func(m corev1.PersistentVolumeAccessMode) bool {
		return !slices.Contains(v.Spec.AccessModes, m)
	})
}

// InTopology reports whether the allowedTopologies of a class include a node.
func InTopology(terms []corev1.TopologySelectorTerm, node *corev1.Node) bool {
	return len(terms) == 0 || slices.ContainsFunc(terms, func(t corev1.TopologySelectorTerm) bool {
		return !slices.ContainsFunc(t.MatchLabelExpressions, func(e corev1.TopologySelectorLabelRequirement) bool {
			value, ok := node.Labels[e.Key]
			return !ok || !slices.Contains(e.Values, value)
		})
	})
}
