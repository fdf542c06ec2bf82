package podspec

import (
	"slices"

	corev1 "k8s.io/api/core/v1"
)

type portName struct {
	name     string
	protocol corev1.Protocol
}

// NamedPorts has the numbers of a pod's named ports, in the order of its containers.
type NamedPorts map[portName][]int32

// maxNumbers limits the containers that share a port's name. They multiply with the rules and pods of a NetworkPolicy.
const maxNumbers = 16

// NamedPortsOf returns the named ports of a pod's containers and sidecars.
func NamedPortsOf(spec *corev1.PodSpec) NamedPorts {
	out := NamedPorts{}
	for _, c := range LongRunning(spec) {
		for _, p := range c.Ports {
			key := portName{p.Name, p.Protocol}
			if p.Name != "" && len(out[key]) < maxNumbers {
				out[key] = append(out[key], p.ContainerPort)
			}
		}
	}
	return out
}

// Numbers returns the numbers of the ports with a name and protocol.
func (n NamedPorts) Numbers(name string, protocol corev1.Protocol) []int32 {
	return n[portName{name, protocol}]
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
