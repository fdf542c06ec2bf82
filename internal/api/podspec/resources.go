package podspec

import (
	"slices"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	"k8s.io/apimachinery/pkg/api/resource"
	helpers "k8s.io/component-helpers/resource"
)

// Requests returns a pod's effective requests. They are the larger of the total of all containers
// that run concurrently (containers and sidecars) and the need of each init container with the
// sidecars started before it. Pod-level requests replace these values, and the overhead is added.
func Requests(s *corev1.PodSpec) corev1.ResourceList {
	return helpers.PodRequests(podOf(s), helpers.PodResourcesOptions{})
}

// Reserved returns what the scheduler reserves for a pod. During a resize that is the larger of the old and the new requests,
// unless the resize is infeasible.
func Reserved(p *corev1.Pod) corev1.ResourceList {
	with := podOf(&p.Spec)
	with.Status = p.Status
	return helpers.PodRequests(with, helpers.PodResourcesOptions{
		UseStatusResources: len(p.Status.ContainerStatuses) > 0, InPlacePodLevelResourcesVerticalScalingEnabled: true,
	})
}

// Held returns the requests and limits that a quota charges for a pod: during any resize, the larger of the old and the new values.
func Held(p *corev1.Pod) (requests, limits corev1.ResourceList) {
	with := podOf(&p.Spec)
	with.Status = p.Status
	with.Status.Conditions = nil // the condition Infeasible may belong to an earlier resize
	opts := helpers.PodResourcesOptions{UseStatusResources: true, InPlacePodLevelResourcesVerticalScalingEnabled: true}
	requests = helpers.PodRequests(with, opts)
	limits = helpers.PodLimits(with, opts)
	if total := p.Status.Resources; total != nil && len(p.Status.ContainerStatuses) == 0 { // see HeldTotal
		raiseResizable(requests, total.Requests)
		raiseResizable(limits, total.Limits)
	}
	return requests, limits
}

// HeldTotal returns the CPU and memory of Held, without the overhead. In a status without containers, it is the value of
// Resources that keeps a resize from freeing a quota before the node has applied it.
func HeldTotal(p *corev1.Pod) *corev1.ResourceRequirements {
	bare := *p
	bare.Spec.Overhead = nil
	requests, limits := Held(&bare)
	total := &corev1.ResourceRequirements{Requests: corev1.ResourceList{}, Limits: corev1.ResourceList{}}
	raiseResizable(total.Requests, requests)
	raiseResizable(total.Limits, limits)
	if len(total.Requests)+len(total.Limits) == 0 {
		return nil
	}
	return total
}

// raiseResizable raises the CPU and the memory in list to their values in floor.
func raiseResizable(list, floor corev1.ResourceList) {
	for _, name := range []corev1.ResourceName{corev1.ResourceCPU, corev1.ResourceMemory} {
		if q := floor[name]; q.Cmp(list[name]) > 0 {
			list[name] = q.DeepCopy()
		}
	}
}

// Limits returns a pod's effective limits, by the same rule as Requests. Overhead is added only to
// resources whose limit is not zero.
func Limits(s *corev1.PodSpec) corev1.ResourceList {
	return helpers.PodLimits(podOf(s), helpers.PodResourcesOptions{})
}

// containerTotals returns the effective requests and limits of the containers alone.
func containerTotals(s *corev1.PodSpec) (requests, limits corev1.ResourceList) {
	only := &corev1.PodSpec{InitContainers: s.InitContainers, Containers: s.Containers}
	return Requests(only), Limits(only)
}

func hasPodResources(s *corev1.PodSpec) bool {
	return s.Resources != nil && len(s.Resources.Requests)+len(s.Resources.Limits) > 0
}

// SameResources reports whether two versions of a pod have the same resources, also in each container.
func SameResources(a, b *corev1.PodSpec) bool {
	same := func(a, b corev1.Container) bool { return equality.Semantic.DeepEqual(a.Resources, b.Resources) }
	return equality.Semantic.DeepEqual(a.Resources, b.Resources) &&
		slices.EqualFunc(a.InitContainers, b.InitContainers, same) && slices.EqualFunc(a.Containers, b.Containers, same)
}

// WithResources returns a shallow copy of p with the resources of another version of the pod.
func WithResources(p *corev1.Pod, from *corev1.PodSpec) *corev1.Pod {
	with := func(list, from []corev1.Container) []corev1.Container {
		list = slices.Clone(list)
		for i := range min(len(list), len(from)) {
			list[i].Resources = from[i].Resources
		}
		return list
	}
	out := *p
	out.Spec.Resources = from.Resources
	out.Spec.InitContainers = with(p.Spec.InitContainers, from.InitContainers)
	out.Spec.Containers = with(p.Spec.Containers, from.Containers)
	return &out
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
	if hasPodResources(s) {
		all = append(all, s.Resources)
	} else {
		for i := range s.InitContainers {
			all = append(all, &s.InitContainers[i].Resources)
		}
		for i := range s.Containers {
			all = append(all, &s.Containers[i].Resources)
		}
	}
	guaranteed := len(all) > 0
	best := true
	for _, r := range all {
		for _, name := range []corev1.ResourceName{corev1.ResourceCPU, corev1.ResourceMemory} {
			limit := r.Limits[name]
			request := r.Requests[name]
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
