package claims

import (
	"fmt"
	"slices"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// Use is a pod volume that is backed by a claim.
type Use struct {
	// Volume is the name of the pod's volume, and Claim the name of the claim.
	Volume, Claim string
	// Ephemeral is set for a generic ephemeral volume, whose claim is created and deleted with the pod.
	Ephemeral bool
}

// Ephemeral returns the name of the claim of a pod's ephemeral volume.
func Ephemeral(p *corev1.Pod, v *corev1.Volume) string { return p.Name + "-" + v.Name }

// Of returns the name of the claim that a pod's volume uses, or "".
func Of(p *corev1.Pod, v *corev1.Volume) string {
	switch {
	case v.PersistentVolumeClaim != nil:
		return v.PersistentVolumeClaim.ClaimName
	case v.Ephemeral != nil:
		return Ephemeral(p, v)
	}
	return ""
}

// OfPod returns the claims that a pod uses. Each claim occurs once.
func OfPod(p *corev1.Pod) []Use {
	var out []Use
	seen := map[string]bool{}
	for i := range p.Spec.Volumes {
		v := &p.Spec.Volumes[i]
		u := Use{Volume: v.Name, Claim: Of(p, v), Ephemeral: v.Ephemeral != nil}
		if u.Claim != "" && !seen[u.Claim] {
			seen[u.Claim] = true
			out = append(out, u)
		}
	}
	return out
}

// CheckOwner returns an error unless p controls c, as it must for the claim of an ephemeral volume.
func CheckOwner(c *corev1.PersistentVolumeClaim, p *corev1.Pod) error {
	if !metav1.IsControlledBy(c, p) {
		return fmt.Errorf("PVC %s/%s was not created for pod %s/%s (pod is not owner)", c.Namespace, c.Name, p.Namespace, p.Name)
	}
	return nil
}

// InUse reports whether p blocks the deletion of c. An unscheduled pod does not, because it cannot start
// once the claim is being deleted. A terminated pod still blocks its claims, except its ephemeral claims.
func InUse(c *corev1.PersistentVolumeClaim, p *corev1.Pod) bool {
	return p.Namespace == c.Namespace && p.Spec.NodeName != "" && slices.ContainsFunc(OfPod(p), func(u Use) bool {
		if u.Claim != c.Name {
			return false
		}
		if !u.Ephemeral {
			return true
		}
		return !ended(p) && metav1.IsControlledBy(c, p) // a pod never mounts the ephemeral claim of another owner
	})
}

// ended reports whether a deleted pod has terminated on its node.
func ended(p *corev1.Pod) bool {
	return p.DeletionTimestamp != nil && p.DeletionGracePeriodSeconds != nil && *p.DeletionGracePeriodSeconds == 0
}

// Uses reports whether a pod names the claim of a volume.
func Uses(p *corev1.Pod, v *corev1.PersistentVolume) bool {
	ref := v.Spec.ClaimRef
	return ref != nil && ref.Namespace == p.Namespace && slices.ContainsFunc(OfPod(p), func(u Use) bool { return u.Claim == ref.Name })
}

// ForPod reports whether a claim is owned by a pod, as the claim of an ephemeral volume is.
func ForPod(c *corev1.PersistentVolumeClaim) bool {
	owner := metav1.GetControllerOf(c)
	return owner != nil && owner.Kind == "Pod"
}
