package claims

import (
	"cmp"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
)

// Best returns the volume to bind to a claim, or nil. It considers only volumes that allow accepts. A
// volume that is reserved for the claim is the only candidate. Otherwise Best prefers the volume with
// the fewest access modes, and then the smallest.
func Best(
	c *corev1.PersistentVolumeClaim, volumes []*corev1.PersistentVolume, allow func(*corev1.PersistentVolume) bool,
) *corev1.PersistentVolume {
	selector := labels.Everything()
	if c.Spec.Selector != nil {
		var err error
		if selector, err = metav1.LabelSelectorAsSelector(c.Spec.Selector); err != nil {
			return nil // validation rejects invalid selectors
		}
	}
	var best *corev1.PersistentVolume
	for _, v := range volumes {
		switch {
		case Reserved(v, c) && usable(v, c):
			if allow(v) {
				return v
			}
			return nil
		case v.Spec.ClaimRef != nil, v.Status.Phase != corev1.VolumeAvailable, Mismatch(v, c) != "",
			!selector.Matches(labels.Set(v.Labels)), !allow(v):
		case best == nil || compare(v, best) < 0:
			best = v
		}
	}
	return best
}

// usable reports whether a claim can be bound to a volume that is reserved for the claim. A reservation
// overrides a mismatch of class or access modes.
func usable(v *corev1.PersistentVolume, c *corev1.PersistentVolumeClaim) bool {
	return v.DeletionTimestamp == nil && !smaller(v, c) && ModeOf(v.Spec.VolumeMode) == ModeOf(c.Spec.VolumeMode)
}

func compare(a, b *corev1.PersistentVolume) int {
	return cmp.Or(
		cmp.Compare(len(a.Spec.AccessModes), len(b.Spec.AccessModes)),
		a.Spec.Capacity.Storage().Cmp(*b.Spec.Capacity.Storage()),
		cmp.Compare(a.Name, b.Name),
	)
}
