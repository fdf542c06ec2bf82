package dra

import (
	"fmt"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/api/deviceclaims"
)

// reference is a container's reference to a claim. An empty request stands for all requests of the claim.
type reference struct {
	use     deviceclaims.Use
	request string
}

// references returns the claims that a container names, and the requests that serve its extended resources.
func references(pod *corev1.Pod, container *corev1.Container) []reference {
	var all []reference
	for _, use := range deviceclaims.OfPod(pod) {
		for _, named := range container.Resources.Claims {
			if named.Name == use.Name {
				all = append(all, reference{use, named.Request})
			}
		}
		if !use.Extended() {
			continue
		}
		for _, m := range pod.Status.ExtendedResourceClaimStatus.RequestMappings {
			if m.ContainerName == container.Name {
				all = append(all, reference{use, m.RequestName})
			}
		}
	}
	return all
}

// statusName returns the name under which a container's status lists the devices of a reference.
func (r reference) statusName() corev1.ResourceName {
	name := r.use.Name
	if r.use.Extended() {
		name = r.use.Claim
	}
	return corev1.ResourceName(strings.TrimSuffix("claim:"+name+"/"+r.request, "/"))
}

// CDI returns the names, in the Container Device Interface, of the devices that a container gets.
func (c *Claims) CDI(pod *corev1.Pod, container *corev1.Container) ([]string, error) {
	var names []string
	for _, r := range references(pod, container) {
		devices, ok := c.devicesOf(pod, r)
		if !ok {
			return nil, fmt.Errorf("ResourceClaim %s is not prepared", r.use.Claim)
		}
		for _, d := range devices {
			names = append(names, d.CDI...)
		}
	}
	return names, nil
}

// Health returns the health of a container's devices, as in its status.
func (c *Claims) Health(pod *corev1.Pod, container *corev1.Container) []corev1.ResourceStatus {
	var all []corev1.ResourceStatus
	for _, r := range references(pod, container) {
		status := corev1.ResourceStatus{Name: r.statusName()}
		devices, _ := c.devicesOf(pod, r)
		for _, d := range devices {
			health := c.cfg.Drivers.health(d.Device)
			health.ResourceID = corev1.ResourceID(d.Device.String())
			if len(d.CDI) > 0 {
				health.ResourceID = corev1.ResourceID(d.CDI[0])
			}
			if !slices.ContainsFunc(status.Resources, func(h corev1.ResourceHealth) bool { return h.ResourceID == health.ResourceID }) {
				status.Resources = append(status.Resources, health)
			}
		}
		if len(status.Resources) > 0 {
			all = append(all, status)
		}
	}
	return all
}

// devicesOf returns the devices to which a container refers, and reports whether their claim is prepared.
func (c *Claims) devicesOf(pod *corev1.Pod, r reference) ([]device, bool) {
	known := c.find(string(pod.UID), r.use)
	serves := func(request string) bool {
		parent, _, _ := strings.Cut(request, "/") // a driver may name the subrequest
		return parent == r.request
	}
	var devices []device
	for _, d := range known.Devices {
		if r.request == "" || len(d.Requests) == 0 || slices.ContainsFunc(d.Requests, serves) {
			devices = append(devices, d)
		}
	}
	return devices, known.Prepared
}
