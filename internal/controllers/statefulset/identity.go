package statefulset

import (
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/reconcile/owner"
)

// revision is a version of the pod template. Pods have its name in the label controller-revision-hash.
type revision struct {
	name     string
	template *corev1.PodTemplateSpec
}

func podName(set *appsv1.StatefulSet, ordinal int) string {
	return fmt.Sprintf("%s-%d", set.Name, ordinal)
}

// ordinal returns the ordinal in a pod's name, or -1 if the pod cannot belong to the set.
func ordinal(set *appsv1.StatefulSet, p *corev1.Pod) int {
	n, err := strconv.ParseInt(strings.TrimPrefix(p.Name, set.Name+"-"), 10, 32)
	if err != nil || podName(set, int(n)) != p.Name {
		return -1
	}
	return int(n)
}

// start returns the first ordinal.
func start(set *appsv1.StatefulSet) int {
	if set.Spec.Ordinals == nil {
		return 0
	}
	return int(set.Spec.Ordinals.Start)
}

// wanted reports whether the set wants a pod with an ordinal.
func wanted(set *appsv1.StatefulSet, ordinal int) bool {
	return ordinal >= start(set) && ordinal < start(set)+int(*set.Spec.Replicas)
}

// newPod returns the pod with an ordinal.
func newPod(set *appsv1.StatefulSet, r revision, ordinal int) *corev1.Pod {
	p := kind.Pod(set, r.template)
	p.Name = podName(set, ordinal)
	p.Spec.Hostname = p.Name
	p.Spec.Subdomain = set.Spec.ServiceName
	p = identified(set, p)
	p.Labels[appsv1.ControllerRevisionHashLabelKey] = r.name
	return p
}

// identified returns a pod with the labels and volumes that belong to its name.
func identified(set *appsv1.StatefulSet, p *corev1.Pod) *corev1.Pod {
	p = p.DeepCopy()
	if p.Labels == nil {
		p.Labels = map[string]string{}
	}
	p.Labels[appsv1.StatefulSetPodNameLabel] = p.Name
	p.Labels[appsv1.PodIndexLabel] = strconv.Itoa(ordinal(set, p))
	for i := range set.Spec.VolumeClaimTemplates {
		t := &set.Spec.VolumeClaimTemplates[i]
		at := slices.IndexFunc(p.Spec.Volumes, func(v corev1.Volume) bool { return v.Name == t.Name })
		if at < 0 {
			at = len(p.Spec.Volumes)
			p.Spec.Volumes = append(p.Spec.Volumes, corev1.Volume{Name: t.Name})
		}
		if v := &p.Spec.Volumes[at]; v.PersistentVolumeClaim == nil || v.PersistentVolumeClaim.ClaimName != claimName(t, p.Name) {
			v.VolumeSource = corev1.VolumeSource{
				PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{ClaimName: claimName(t, p.Name)},
			}
		}
	}
	return p
}

func claimName(t *corev1.PersistentVolumeClaim, pod string) string { return t.Name + "-" + pod }

// newClaim returns a pod's claim from one of the set's templates.
func newClaim(set *appsv1.StatefulSet, t *corev1.PersistentVolumeClaim, p *corev1.Pod) *corev1.PersistentVolumeClaim {
	c := t.DeepCopy()
	c.Namespace = set.Namespace
	c.Name = claimName(t, p.Name)
	c.ManagedFields = nil // nothing validates them in a template, and each write of the claim would parse them
	if c.Labels == nil {
		c.Labels = map[string]string{}
	}
	maps.Copy(c.Labels, set.Spec.Selector.MatchLabels)
	c.OwnerReferences = owners(set, p, c.OwnerReferences)
	return c
}

// owners returns a claim's owner references under the retention policy: the pod if the claim is
// deleted on scale-down, the set if it is deleted with the set, or neither. A claim with another
// controller gets neither.
func owners(set *appsv1.StatefulSet, p *corev1.Pod, refs []metav1.OwnerReference) []metav1.OwnerReference {
	out := slices.DeleteFunc(slices.Clone(refs), func(r metav1.OwnerReference) bool { return r.UID == set.UID || r.UID == p.UID })
	if slices.ContainsFunc(out, func(r metav1.OwnerReference) bool { return r.Controller != nil && *r.Controller }) {
		return out
	}
	const remove = appsv1.DeletePersistentVolumeClaimRetentionPolicyType
	switch policy := set.Spec.PersistentVolumeClaimRetentionPolicy; {
	case policy == nil:
	case policy.WhenScaled == remove && !wanted(set, ordinal(set, p)):
		out = append(out, owner.Ref(p, corev1.SchemeGroupVersion.WithKind("Pod")))
	case policy.WhenDeleted == remove:
		out = append(out, owner.Ref(set, kind.GroupVersionKind))
	}
	return out
}

// abandoned reports whether a claim is being deleted, or belongs to a former set or pod of the same name. The
// garbage collector will delete such a claim or, if it has other owners, remove the reference.
func abandoned(c *corev1.PersistentVolumeClaim, set *appsv1.StatefulSet, pod string) bool {
	return c.DeletionTimestamp != nil || slices.ContainsFunc(c.OwnerReferences, func(r metav1.OwnerReference) bool {
		ofFormerPod := r.Kind == "Pod" && r.Name == pod
		ofFormerSet := r.Kind == kind.Kind && r.Name == set.Name && r.UID != set.UID
		return ofFormerPod || ofFormerSet
	})
}
