package podspec

import (
	"slices"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
)

// Requests returns a pod's effective requests. They are the larger of the total of all containers
// that run concurrently (containers and sidecars) and the need of each init container with the
// sidecars started before it. Pod-level requests replace these values, and the overhead is added.
func Requests(s *corev1.PodSpec) corev1.ResourceList {
	total := effective(s, func(r *corev1.ResourceRequirements) corev1.ResourceList { return r.Requests })
	if s.Resources != nil {
		for name, q := range s.Resources.Requests {
			if podLevelResource(name) {
				total[name] = q.DeepCopy()
			}
		}
	}
	add(total, s.Overhead)
	return total
}

// Reserved returns what a node reserves for one of its pods: the pod's requests, ignoring an
// infeasible resize.
func Reserved(p *corev1.Pod) corev1.ResourceList {
	if !slices.ContainsFunc(p.Status.Conditions, func(c corev1.PodCondition) bool {
		return c.Type == corev1.PodResizePending && c.Reason == corev1.PodReasonInfeasible
	}) {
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
// resources that have a limit.
func Limits(s *corev1.PodSpec) corev1.ResourceList {
	total := effective(s, func(r *corev1.ResourceRequirements) corev1.ResourceList { return r.Limits })
	if s.Resources != nil {
		for name, q := range s.Resources.Limits {
			if podLevelResource(name) {
				total[name] = q.DeepCopy()
			}
		}
	}
	for name, q := range s.Overhead {
		if have, ok := total[name]; ok {
			have.Add(q)
			total[name] = have
		}
	}
	return total
}

func effective(s *corev1.PodSpec, of func(*corev1.ResourceRequirements) corev1.ResourceList) corev1.ResourceList {
	total, sidecars, peak := corev1.ResourceList{}, corev1.ResourceList{}, corev1.ResourceList{}
	for i := range s.Containers {
		add(total, of(&s.Containers[i].Resources))
	}
	for i := range s.InitContainers {
		c := &s.InitContainers[i]
		if Sidecar(c) {
			add(total, of(&c.Resources))
			add(sidecars, of(&c.Resources))
			raise(peak, sidecars)
			continue
		}
		one := sidecars.DeepCopy()
		add(one, of(&c.Resources))
		raise(peak, one)
	}
	raise(total, peak)
	return total
}

// Sidecar reports whether an init container keeps running alongside the app containers.
func Sidecar(c *corev1.Container) bool {
	return c.RestartPolicy != nil && *c.RestartPolicy == corev1.ContainerRestartPolicyAlways
}

func add(to, more corev1.ResourceList) {
	for name, q := range more {
		have, ok := to[name]
		if !ok {
			to[name] = q.DeepCopy()
			continue
		}
		have.Add(q)
		to[name] = have
	}
}

func raise(to, least corev1.ResourceList) {
	for name, q := range least {
		if have, ok := to[name]; !ok || have.Cmp(q) < 0 {
			to[name] = q.DeepCopy()
		}
	}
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
