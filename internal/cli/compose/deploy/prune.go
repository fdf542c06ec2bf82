package deploy

import (
	"slices"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"

	"github.com/wherry-project/wherry/internal/api/projects"
)

// users are the workloads and pods that stay as they are, and so keep the objects that they were created with.
type users struct {
	workloads []*workload
	pods      []*corev1.Pod
}

func (u users) templates() []corev1.PodTemplateSpec {
	var all []corev1.PodTemplateSpec
	for _, w := range u.workloads {
		all = append(all, w.template)
	}
	for _, pod := range u.pods {
		all = append(all, corev1.PodTemplateSpec{ObjectMeta: pod.ObjectMeta, Spec: pod.Spec})
	}
	return all
}

// need reports whether an object belongs to one of the users, is a Secret that one reads, or is a policy that isolates one.
func (u users) need(o *object) bool {
	owner := o.GetLabels()[projects.ServiceLabel]
	if slices.ContainsFunc(u.workloads, func(w *workload) bool { return w.GetName() == owner }) {
		return true
	}
	return slices.ContainsFunc(u.templates(), func(t corev1.PodTemplateSpec) bool {
		switch o.GetKind() {
		case secretKind:
			return readsSecret(&t.Spec, o.GetName())
		case policyKind:
			return selects(o, t.Labels)
		default:
			return false
		}
	})
}

// useClaim reports whether one of the users mounts a claim.
func (u users) useClaim(name string) bool {
	return slices.ContainsFunc(u.templates(), func(t corev1.PodTemplateSpec) bool { return mountsClaim(&t.Spec, name) })
}

func mountsClaim(spec *corev1.PodSpec, name string) bool {
	return slices.ContainsFunc(spec.Volumes, func(v corev1.Volume) bool {
		return v.PersistentVolumeClaim != nil && v.PersistentVolumeClaim.ClaimName == name
	})
}

func readsSecret(spec *corev1.PodSpec, name string) bool {
	var names []string
	for _, ref := range spec.ImagePullSecrets {
		names = append(names, ref.Name)
	}
	for _, v := range spec.Volumes {
		if v.Secret != nil {
			names = append(names, v.Secret.SecretName)
		}
		if v.Projected == nil {
			continue
		}
		for _, source := range v.Projected.Sources {
			if source.Secret != nil {
				names = append(names, source.Secret.Name)
			}
		}
	}
	for _, c := range containers(spec) {
		for _, from := range c.EnvFrom {
			if from.SecretRef != nil {
				names = append(names, from.SecretRef.Name)
			}
		}
		for _, variable := range c.Env {
			if from := variable.ValueFrom; from != nil && from.SecretKeyRef != nil {
				names = append(names, from.SecretKeyRef.Name)
			}
		}
	}
	return slices.Contains(names, name)
}

// selects reports whether a NetworkPolicy applies to pods with some labels. An unreadable policy is taken to apply.
func selects(o *object, podLabels map[string]string) bool {
	var policy networkingv1.NetworkPolicy
	if convert(o.Object, &policy) != nil {
		return true
	}
	selector, err := metav1.LabelSelectorAsSelector(&policy.Spec.PodSelector)
	return err != nil || selector.Matches(labels.Set(podLabels))
}
