package podspec

import (
	"slices"

	corev1 "k8s.io/api/core/v1"
)

// PortNumbers returns the numbers of the ports with the given name and protocol in a pod's containers and
// sidecars.
func PortNumbers(spec *corev1.PodSpec, name string, protocol corev1.Protocol) []int32 {
	var out []int32
	for _, c := range LongRunning(spec) {
		for _, p := range c.Ports {
			if p.Name == name && p.Protocol == protocol {
				out = append(out, p.ContainerPort)
			}
		}
	}
	return out
}

// LongRunning returns the containers that may listen on ports: the app containers and the sidecars.
func LongRunning(spec *corev1.PodSpec) []corev1.Container {
	out := slices.Clone(spec.Containers)
	for _, c := range spec.InitContainers {
		if c.RestartPolicy != nil && *c.RestartPolicy == corev1.ContainerRestartPolicyAlways {
			out = append(out, c)
		}
	}
	return out
}
