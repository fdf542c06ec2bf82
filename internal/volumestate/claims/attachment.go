package claims

import (
	"crypto/sha256"
	"fmt"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
)

// AttachmentName returns the name that Kubernetes gives the VolumeAttachment of a CSI volume and a node. PersistentVolumes with
// the same driver and handle share that attachment.
func AttachmentName(driver, handle, node string) string {
	return fmt.Sprintf("csi-%x", sha256.Sum256([]byte(handle+driver+node)))
}

// Attaches reports whether an attachment is that of a volume, which need not be the volume that the attachment names.
func Attaches(a *storagev1.VolumeAttachment, v *corev1.PersistentVolume) bool {
	source := v.Spec.CSI
	return source != nil && source.Driver == a.Spec.Attacher &&
		a.Name == AttachmentName(source.Driver, source.VolumeHandle, a.Spec.NodeName)
}
