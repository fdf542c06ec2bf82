package claims

import (
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/wherry-project/wherry/internal/base/quantities"
)

// MaxResizeError limits the bytes in the message of the condition NodeResizeError.
const MaxResizeError = 4096

// preResizeCapacity is the annotation in which a CSI driver's resizer keeps the size of a volume's file system, while only the
// disk has grown.
const preResizeCapacity = "volume.alpha.kubernetes.io/pre-resize-capacity"

// AwaitsNodeResize reports whether a CSI driver's resizer has handed the expansion of a claim to the node.
func AwaitsNodeResize(c *corev1.PersistentVolumeClaim) bool {
	return IsNodeResize(c.Status.AllocatedResourceStatuses[corev1.ResourceStorage])
}

// IsNodeResize reports whether a state of an expansion is one of the node's.
func IsNodeResize(state corev1.ClaimResourceStatus) bool {
	return state == corev1.PersistentVolumeClaimNodeResizePending || state == corev1.PersistentVolumeClaimNodeResizeInProgress ||
		state == corev1.PersistentVolumeClaimNodeResizeInfeasible
}

// UsableCapacity returns the capacity that a claim gets when it is bound to a volume: the size of the volume's file system.
func UsableCapacity(v *corev1.PersistentVolume) corev1.ResourceList {
	size, err := quantities.Parse(v.Annotations[preResizeCapacity])
	if err != nil {
		return v.Spec.Capacity
	}
	return corev1.ResourceList{corev1.ResourceStorage: size}
}

// LowestRequest returns the request that takes back a growth as far as possible. As in Kubernetes, a request can be lowered only to
// more than the claim's capacity.
func LowestRequest(c *corev1.PersistentVolumeClaim) *resource.Quantity {
	return resource.NewQuantity((Bytes(c.Status.Capacity.Storage())>>20+1)<<20, resource.BinarySI)
}
