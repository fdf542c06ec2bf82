package problems

import corev1 "k8s.io/api/core/v1"

// predecessorsVolume returns the volume that a claim names, if it was retained for a deleted claim with the same name. Otherwise it
// returns nil. A tool that restores a namespace creates such claims.
func predecessorsVolume(s *search, c *corev1.PersistentVolumeClaim) *corev1.PersistentVolume {
	v := get[*corev1.PersistentVolume](s, volumeKey(c.Spec.VolumeName))
	if v == nil || v.Spec.ClaimRef == nil {
		return nil
	}
	retained := v.DeletionTimestamp == nil && v.Spec.PersistentVolumeReclaimPolicy == corev1.PersistentVolumeReclaimRetain
	former := v.Spec.ClaimRef
	sameName := former.Namespace == c.Namespace && former.Name == c.Name
	otherClaim := former.UID != "" && former.UID != c.UID // without a UID, the volume is merely reserved for the name
	if retained && sameName && otherClaim {
		return v
	}
	return nil
}
