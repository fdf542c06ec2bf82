package podspec

import (
	"slices"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	helpers "k8s.io/component-helpers/resource"
)

// Requests returns a pod's effective requests. They are the larger of the total of all containers
// that run concurrently (containers and sidecars) and the need of each init container with the
// sidecars started before it. Pod-level requests replace these values, and the overhead is added.
func Requests(s *corev1.PodSpec) corev1.ResourceList {
	return helpers.PodRequests(podOf(s), helpers.PodResourcesOptions{})
}

// Reserved returns what a node reserves for one of its pods: the pod's requests, ignoring an
// infeasible resize.
func Reserved(p *corev1.Pod) corev1.ResourceList {
	if !helpers.IsPodResizeInfeasible(p) {
		return Requests(&p.Spec)
	}
	spec := p.Spec.DeepCopy()
	for _, st := range slices.Concat(p.Status.ContainerStatuses, p.Status.InitContainerStatuses) {
		for _, list := range [][]corev1.Container{spec.Containers, spec.InitContainers} {
			for i := range list {
				if list[i].Name == st.Name && st.AllocatedResources != nil {
					list[i].Resources.Requests = st.AllocatedResources
				}
			}
		}
	}
	return Requests(spec)
}

// Limits returns a pod's effective limits, by the same rule as Requests. Overhead is added only to
// resources whose limit is not zero.
func Limits(s *corev1.PodSpec) corev1.ResourceList {
	return helpers.PodLimits(podOf(s), helpers.PodResourcesOptions{})
}

// podOf wraps a spec for the helpers. It copies the pod-level resources, because the helpers add the overhead in place
// to quantities such as 1.5Gi, which are held by pointer.
func podOf(s *corev1.PodSpec) *corev1.Pod {
	p := &corev1.Pod{Spec: *s}
	p.Spec.Resources = s.Resources.DeepCopy()
	return p
}

// Sidecar reports whether an init container keeps running alongside the app containers.
func Sidecar(c *corev1.Container) bool {
	return c.RestartPolicy != nil && *c.RestartPolicy == corev1.ContainerRestartPolicyAlways
}

// QOS returns the pod's quality of service class: Guaranteed if every container has CPU and memory
// limits equal to its requests, BestEffort if no container has either, and Burstable otherwise.
// Pod-level resources take precedence over the containers' resources.
func QOS(s *corev1.PodSpec) corev1.PodQOSClass {
	var all []*corev1.ResourceRequirements
	if s.Resources != nil && len(s.Resources.Requests)+len(s.Resources.Limits) > 0 {
		all = append(all, s.Resources)
	} else {
		for i := range s.InitContainers {
			all = append(all, &s.InitContainers[i].Resources)
		}
		for i := range s.Containers {
			all = append(all, &s.Containers[i].Resources)
		}
	}
	guaranteed, best := len(all) > 0, true
	for _, r := range all {
		for _, name := range []corev1.ResourceName{corev1.ResourceCPU, corev1.ResourceMemory} {
			limit, request := r.Limits[name], r.Requests[name]
			if !limit.IsZero() || !request.IsZero() {
				best = false
			}
			if limit.IsZero() || !sameOrUnset(r.Requests, name, limit) {
				guaranteed = false
			}
		}
	}
	switch {
	case best:
		return corev1.PodQOSBestEffort
	case guaranteed:
		return corev1.PodQOSGuaranteed
	}
	return corev1.PodQOSBurstable
}

// sameOrUnset reports whether a request equals its limit. An unset request will default to the
// limit.
func sameOrUnset(requests corev1.ResourceList, name corev1.ResourceName, limit resource.Quantity) bool {
	q, ok := requests[name]
	return !ok || q.Cmp(limit) == 0
}
