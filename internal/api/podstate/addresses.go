package podstate

import corev1 "k8s.io/api/core/v1"

// Addresses returns the addresses in a pod's status, primary address first.
func Addresses(p *corev1.Pod) (out []string) {
	for _, ip := range p.Status.PodIPs {
		out = append(out, ip.IP)
	}
	if len(out) == 0 && p.Status.PodIP != "" {
		return []string{p.Status.PodIP}
	}
	return out
}
