package deviceclaims

import (
	"fmt"
	"iter"
	"maps"
	"slices"

	corev1 "k8s.io/api/core/v1"
	resourcev1 "k8s.io/api/resource/v1"
	"k8s.io/utils/ptr"
)

// ImplicitName returns the extended resource by which containers can request the devices of any DeviceClass.
func ImplicitName(class string) corev1.ResourceName {
	return corev1.ResourceName(resourcev1.ResourceDeviceClassPrefix + class)
}

// ClassFor returns the DeviceClass that serves an extended resource, or nil. Of several classes with the same
// extendedResourceName, the newest wins, and then the first by name.
func ClassFor(name corev1.ResourceName, classes iter.Seq[*resourcev1.DeviceClass]) *resourcev1.DeviceClass {
	var best *resourcev1.DeviceClass
	for c := range classes {
		if ImplicitName(c.Name) != name && ptr.Deref(c.Spec.ExtendedResourceName, "") != string(name) {
			continue
		}
		if best == nil || winsOver(c, best) {
			best = c
		}
	}
	return best
}

// winsOver reports whether a class is newer than other, or as old and first by name.
func winsOver(c, other *resourcev1.DeviceClass) bool {
	if c.CreationTimestamp.Equal(&other.CreationTimestamp) {
		return c.Name < other.Name
	}
	return other.CreationTimestamp.Before(&c.CreationTimestamp)
}

// Claimed returns the extended resources that a pod gets through a claim, and not from its node's allocatable resources.
// The result is sorted.
func Claimed(pod *corev1.Pod) []corev1.ResourceName {
	s := pod.Status.ExtendedResourceClaimStatus
	if s == nil {
		return nil
	}
	var names []corev1.ResourceName
	for _, m := range s.RequestMappings {
		names = append(names, corev1.ResourceName(m.ResourceName))
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// ExtendedClaim returns the claim for a pod's requests of extended resources, and the pod's status that says which container
// gets which request. classes has the name of the DeviceClass for each resource.
func ExtendedClaim(
	pod *corev1.Pod, classes map[corev1.ResourceName]string,
) (*resourcev1.ResourceClaim, *corev1.PodExtendedResourceClaimStatus) {
	claim := &resourcev1.ResourceClaim{ObjectMeta: GeneratedMeta(pod, Use{})}
	claim.Annotations = map[string]string{resourcev1.ExtendedResourceClaimAnnotation: "true"}
	status := &corev1.PodExtendedResourceClaimStatus{ResourceClaimName: claim.Name}
	for _, name := range slices.Sorted(maps.Keys(classes)) {
		all := demandsOf(pod, name)
		share(all)
		for _, d := range all {
			if d.own > 0 {
				claim.Spec.Devices.Requests = append(claim.Spec.Devices.Requests, exactly(d.request, classes[name], d.own))
			}
			for _, request := range d.uses {
				mapping := corev1.ContainerExtendedResourceRequest{ContainerName: d.container, ResourceName: string(name),
					RequestName: request}
				status.RequestMappings = append(status.RequestMappings, mapping)
			}
		}
	}
	return claim, status
}

func exactly(name, class string, count int64) resourcev1.DeviceRequest {
	return resourcev1.DeviceRequest{
		Name: name,
		Exactly: &resourcev1.ExactDeviceRequest{DeviceClassName: class, AllocationMode: resourcev1.DeviceAllocationModeExactCount,
			Count: count},
	}
}

// demand is one container's request for one extended resource.
type demand struct {
	container string
	count     int64
	// ends is set for an init container that ends before the next container starts.
	ends bool
	// request is the name of the container's own request in the claim, and own the number of its devices.
	request string
	own     int64
	// uses has the requests whose devices the container gets.
	uses []string
}

// demandsOf returns the containers that request a resource, in the order of their start. The requests are named as in
// Kubernetes: by the container's position, and the resource's position among the container's sorted requests.
func demandsOf(pod *corev1.Pod, name corev1.ResourceName) []*demand {
	var all []*demand
	for i, c := range slices.Concat(pod.Spec.InitContainers, pod.Spec.Containers) {
		count := c.Resources.Requests[name]
		if count.IsZero() {
			continue
		}
		sidecar := ptr.Deref(c.RestartPolicy, "") == corev1.ContainerRestartPolicyAlways
		position := slices.Index(slices.Sorted(maps.Keys(c.Resources.Requests)), name)
		all = append(all, &demand{
			container: c.Name,
			count:     count.Value(),
			ends:      i < len(pod.Spec.InitContainers) && !sidecar,
			request:   fmt.Sprintf("container-%d-request-%d", i, position),
		})
	}
	return all
}

// share assigns requests to the containers. A container that keeps running gets its own request. An init container borrows the
// requests of later containers. For the rest, all init containers share one further request.
func share(all []*demand) {
	var short []*demand
	var neediest *demand
	var most int64
	for i, d := range all {
		if !d.ends {
			d.own = d.count
			d.uses = []string{d.request}
			continue
		}
		missing := d.borrow(all[i+1:])
		if missing > 0 {
			short = append(short, d)
		}
		if missing > most {
			neediest = d
			most = missing
		}
	}
	for _, d := range short {
		d.uses = append(d.uses, neediest.request)
	}
	if neediest != nil {
		neediest.own = most
	}
}

// borrow gives an init container the requests of later containers until it has enough. It returns how many devices are missing.
func (d *demand) borrow(later []*demand) (missing int64) {
	missing = d.count
	for _, other := range later {
		if missing > 0 && !other.ends {
			d.uses = append(d.uses, other.request)
			missing -= other.count
		}
	}
	return missing
}
