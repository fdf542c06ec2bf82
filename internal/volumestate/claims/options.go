package claims

import (
	"strconv"
	"strings"

	corev1 "k8s.io/api/core/v1"
)

// groupAnnotation names a group that the containers of a volume's pods get, usually the owner of an NFS export.
const groupAnnotation = "pv.beta.kubernetes.io/gid"

// MountOptions returns the mount options of a volume. As in Kubernetes, an annotation that older provisioners set replaces
// spec.mountOptions.
func MountOptions(v *corev1.PersistentVolume) []string {
	if list, ok := v.Annotations[corev1.MountOptionAnnotation]; ok {
		return strings.FieldsFunc(list, func(r rune) bool { return r == ',' })
	}
	return v.Spec.MountOptions
}

// Group returns the supplemental group for the pods of a volume, and reports whether the volume names a valid group.
func Group(v *corev1.PersistentVolume) (int, bool) {
	id, err := strconv.ParseUint(v.Annotations[groupAnnotation], 10, 31)
	return int(id), err == nil
}
