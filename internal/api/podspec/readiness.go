package podspec

import (
	"slices"

	corev1 "k8s.io/api/core/v1"
)

// WaitsForReadiness reports whether a pod has a readiness probe. Without a probe, the pod is Ready when its containers have started.
func WaitsForReadiness(s *corev1.PodSpec) bool {
	probed := func(c corev1.Container) bool { return c.ReadinessProbe != nil }
	return slices.ContainsFunc(s.Containers, probed) || slices.ContainsFunc(s.InitContainers, probed)
}

// ReachableUnready reports whether clients reach a pod at the address of its node, whether or not the pod is Ready.
func ReachableUnready(s *corev1.PodSpec) bool { return s.HostNetwork || len(HostPorts(s)) > 0 }
