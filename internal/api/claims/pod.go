package claims

import (
	"fmt"
	"slices"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// Use is a pod's volume that is a claim.
type Use struct {
	// Volume is the name of the volume in the pod, Claim that of the claim.
	Volume, Claim string
	// Ephemeral is set if the claim is made for the pod, and deleted with it.
	Ephemeral bool
}

// Ephemeral returns the name of the claim that is made for an ephemeral volume of a pod.
func Ephemeral(p *corev1.Pod, v *corev1.Volume) string { return p.Name + "-" + v.Name }

// OfPod returns the claims that a pod uses. Each claim occurs once.
func OfPod(p *corev1.Pod) []Use {
	var out []Use
	for i := range p.Spec.Volumes {
		v := &p.Spec.Volumes[i]
		u := Use{Volume: v.Name}
		switch {
		case v.PersistentVolumeClaim != nil:
			u.Claim = v.PersistentVolumeClaim.ClaimName
		case v.Ephemeral != nil:
			u.Claim, u.Ephemeral = Ephemeral(p, v), true
		default:
			continue
		}
		if !slices.ContainsFunc(out, func(o Use) bool { return o.Claim == u.Claim }) {
			out = append(out, u)
		}
	}
	return out
}

// CheckOwner returns an error if a claim with the name of an ephemeral volume's was not made for the pod.
func CheckOwner(c *corev1.PersistentVolumeClaim, p *corev1.Pod) error {
	if !metav1.IsControlledBy(c, p) {
		return fmt.Errorf("PVC %s/%s was not created for pod %s/%s (pod is not owner)", c.Namespace, c.Name, p.Namespace, p.Name)
	}
	return nil
}

// InUse reports whether a pod has the data of a claim in use. A pod without a node has not: it does not start once the
// claim is being deleted. A pod that has ended still has its claims, but not those that were made for it.
func InUse(c *corev1.PersistentVolumeClaim, p *corev1.Pod) bool {
	return p.Namespace == c.Namespace && p.Spec.NodeName != "" && slices.ContainsFunc(OfPod(p), func(u Use) bool {
		return u.Claim == c.Name && (!u.Ephemeral || !ended(p) && metav1.IsControlledBy(c, p))
	})
}

// ended reports whether a deleted pod has ended on its node.
func ended(p *corev1.Pod) bool {
	return p.DeletionTimestamp != nil && p.DeletionGracePeriodSeconds != nil && *p.DeletionGracePeriodSeconds == 0
}
