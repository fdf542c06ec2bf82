package podworker

import (
	"fmt"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/runtime"
)

// Ephemeral containers are added to a running pod to debug it. They start regardless of the other
// containers, run once, and affect neither the pod's phase nor its readiness.

// ephemeral returns the ephemeral containers of a pod as regular containers.
func ephemeral(pod *corev1.Pod) []*corev1.Container {
	var out []*corev1.Container
	for i := range pod.Spec.EphemeralContainers {
		c := corev1.Container(pod.Spec.EphemeralContainers[i].EphemeralContainerCommon)
		out = append(out, &c)
	}
	return out
}

// everyContainer returns all containers of a pod, the ephemeral ones last.
func everyContainer(pod *corev1.Pod) []*corev1.Container {
	return append(allContainers(pod), ephemeral(pod)...)
}

// isEphemeral reports whether the named container is ephemeral.
func isEphemeral(pod *corev1.Pod, name string) bool {
	for i := range pod.Spec.EphemeralContainers {
		if pod.Spec.EphemeralContainers[i].Name == name {
			return true
		}
	}
	return false
}

// joinTarget makes an ephemeral container share the process namespace of its target.
func joinTarget(p *podRecord, spec *corev1.Container, cfg *runtime.ContainerConfig) error {
	for i := range p.pod.Spec.EphemeralContainers {
		e := &p.pod.Spec.EphemeralContainers[i]
		if e.Name != spec.Name || e.TargetContainerName == "" {
			continue
		}
		c := p.state.containers[e.TargetContainerName]
		if c == nil || !c.current.running() {
			return fmt.Errorf("unable to find target container %q", e.TargetContainerName)
		}
		cfg.PIDOf = c.current.ID
	}
	return nil
}
