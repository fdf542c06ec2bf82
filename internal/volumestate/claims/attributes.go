package claims

import (
	"slices"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/utils/ptr"
)

// AttributeClasses returns the VolumeAttributesClasses of a claim, or only "". During a change of the class, the claim
// counts for the former class too.
func AttributeClasses(c *corev1.PersistentVolumeClaim) []string {
	all := []string{ptr.Deref(c.Spec.VolumeAttributesClassName, ""), ptr.Deref(c.Status.CurrentVolumeAttributesClassName, "")}
	if m := c.Status.ModifyVolumeStatus; m != nil {
		all = append(all, m.TargetVolumeAttributesClassName)
	}
	all = slices.DeleteFunc(all, func(class string) bool { return class == "" })
	if len(all) == 0 {
		return []string{""}
	}
	return all
}
