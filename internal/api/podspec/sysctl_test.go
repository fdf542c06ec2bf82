package podspec

import (
	"fmt"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
)

func TestCheckSysctls(t *testing.T) {
	for _, tt := range []struct {
		name    string
		allowed Sysctls
		host    bool
		want    string
	}{
		{"net/ipv4/tcp_syncookies", "", false, "<nil>"},
		{"net.ipv4.ip_forward", "", false, "add it to allowed-unsafe-sysctls"},
		{"net.ipv4.ip_forward", "kernel.msg*, net/ipv4/ip_forward", false, "<nil>"},
		{"net.ipv4.ip_forward_use_pmtu", "net.ipv4.ip_forward", false, "not allowlisted"},
		{"net.ipv6.conf.all.forwarding", "net.*", false, "<nil>"},
		{"net.ipv4.ip_forward", "net.*", true, "host net"},
		{"fs.mqueue.msg_max", "fs.mqueue.*", true, "host ipc"},
		{"kernel.core_pattern", "*", false, "the whole node"},
	} {
		s := &corev1.PodSpec{HostNetwork: tt.host, HostIPC: tt.host,
			SecurityContext: &corev1.PodSecurityContext{Sysctls: []corev1.Sysctl{{Name: tt.name}}}}
		if got := fmt.Sprint(CheckSysctls(s, tt.allowed)); !strings.Contains(got, tt.want) {
			t.Errorf("%+v: got %s, want %q", tt, got, tt.want)
		}
	}
	for list, want := range map[Sysctls]bool{
		"": true, "net.*, kernel.shm*,kernel.sem": true, "net.ipv4.ip_forward": true,
		"*": false, "kernel.*": false, "net.*, vm.max_map_count": false, "net.*.rp_filter": false, "net.ipv4.ip_forward=1": false,
	} {
		if list.Namespaced() != want {
			t.Errorf("%q: namespaced is %v", list, !want)
		}
	}
}
