package podspec

import (
	"fmt"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
)

// safeSysctls affect only the pod that sets them. Pod Security's level baseline allows the same.
const safeSysctls = `kernel.shm_rmid_forced, net.ipv4.ip_local_port_range, net.ipv4.tcp_syncookies, net.ipv4.ping_group_range,
	net.ipv4.ip_unprivileged_port_start, net.ipv4.ip_local_reserved_ports, net.ipv4.tcp_keepalive_time, net.ipv4.tcp_fin_timeout,
	net.ipv4.tcp_keepalive_intvl, net.ipv4.tcp_keepalive_probes, net.ipv4.tcp_rmem, net.ipv4.tcp_wmem,
	net.ipv4.tcp_slow_start_after_idle, net.ipv4.tcp_notsent_lowat`

// The sysctls of which each network or IPC namespace has its own. All others are the node's.
const (
	networkSysctls = "net.*"
	ipcSysctls     = "kernel.shm*, kernel.msg*, kernel.sem, fs.mqueue.*"
)

// Sysctls is a list of sysctls, separated by commas. A name that ends with * is a prefix.
type Sysctls string

func (l Sysctls) names() []string {
	return strings.FieldsFunc(DottedSysctl(string(l)), func(r rune) bool { return strings.ContainsRune(", \t\n", r) })
}

func (l Sysctls) contains(name string) bool {
	return slices.ContainsFunc(l.names(), func(pattern string) bool {
		if prefix, wildcard := strings.CutSuffix(pattern, "*"); wildcard {
			return strings.HasPrefix(name, prefix)
		}
		return name == pattern
	})
}

// Namespaced reports whether the list is well formed, and none of its sysctls is the node's.
func (l Sysctls) Namespaced() bool {
	return !slices.ContainsFunc(l.names(), func(name string) bool {
		return !sysctlName().MatchString(strings.TrimSuffix(name, "*")+"x") || !Sysctls(networkSysctls+","+ipcSysctls).contains(name)
	})
}

// DottedSysctl returns a sysctl's name with dots; specs may use slashes.
func DottedSysctl(name string) string { return strings.ReplaceAll(name, "/", ".") }

// CheckSysctls returns why a node rejects a pod's sysctls, or nil. allowed lists the unsafe sysctls that pods may set.
func CheckSysctls(s *corev1.PodSpec, allowed Sysctls) error {
	if s.SecurityContext == nil {
		return nil
	}
	for _, c := range s.SecurityContext.Sysctls {
		name := DottedSysctl(c.Name)
		why := ""
		network := Sysctls(networkSysctls).contains(name)
		ipc := Sysctls(ipcSysctls).contains(name)
		switch {
		case !network && !ipc:
			why = "not allowlisted, and it would change the whole node: set it on the node instead"
		case network && s.HostNetwork:
			why = "not allowed with host net enabled"
		case ipc && s.HostIPC:
			why = "not allowed with host ipc enabled"
		case !Sysctls(safeSysctls).contains(name) && !allowed.contains(name):
			why = "not allowlisted; add it to allowed-unsafe-sysctls in the ConfigMap kube-system/wherry"
		default:
			continue
		}
		return fmt.Errorf("forbidden sysctl: %q %s", c.Name, why)
	}
	return nil
}
