package podspec

import (
	"testing"

	corev1 "k8s.io/api/core/v1"
)

func TestHostPortConflicts(t *testing.T) {
	for ips, want := range map[[2]string]bool{
		{"", "fd00::1"}: true, {"", "0.0.0.0"}: true, {"::", "fd00::1"}: true, {"0.0.0.0", "10.0.0.1"}: true,
		{"FD00:0::1", "fd00::1"}: true,

		{"0.0.0.0", "::"}: false, {"0.0.0.0", "fd00::1"}: false, {"::", "10.0.0.1"}: false, {"fd00::1", "fd00::2"}: false,
	} {
		ports := []corev1.ContainerPort{{HostIP: ips[0], HostPort: 80}, {HostIP: ips[1], HostPort: 80}}
		p := HostPorts(&corev1.PodSpec{Containers: []corev1.Container{{Ports: ports}}})
		if p[0].Conflicts(p[1]) != want || p[1].Conflicts(p[0]) != want {
			t.Errorf("%q: want conflict %v", ips, want)
		}
	}
}
