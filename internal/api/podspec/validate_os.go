package podspec

import (
	"maps"
	"slices"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/validation/field"
	"k8s.io/utils/ptr"
)

const notForWindows = "cannot be set for a windows pod"

// os checks the pod's operating system, and refuses the fields of the other one. A pod for Windows is valid, but nodes reject it.
func (v *checker) os(path *field.Path) {
	s := v.spec
	if s.OS == nil {
		return
	}
	forbid := func(at *field.Path, why string, set map[string]bool) {
		for _, name := range slices.Sorted(maps.Keys(set)) {
			if set[name] {
				v.errs.add(field.Forbidden(at.Child(name), why))
			}
		}
	}
	pod := ptr.Deref(s.SecurityContext, corev1.PodSecurityContext{})
	at := path.Child("securityContext")
	switch s.OS.Name {
	case "":
		v.errs.add(field.Required(path.Child("os", "name"), "os name cannot be empty"))
	case corev1.Linux:
		const why = "windows options cannot be set for a linux pod"
		forbid(at, why, map[string]bool{"windowsOptions": pod.WindowsOptions != nil})
		v.eachSecurityContext(path, func(c *corev1.SecurityContext, at *field.Path) {
			forbid(at, why, map[string]bool{"windowsOptions": c.WindowsOptions != nil})
		})
	case corev1.Windows:
		forbid(path, notForWindows, map[string]bool{
			"hostUsers": s.HostUsers != nil, "hostPID": s.HostPID, "hostIPC": s.HostIPC,
			"shareProcessNamespace": s.ShareProcessNamespace != nil,
		})
		forbid(at, notForWindows, map[string]bool{
			"appArmorProfile": pod.AppArmorProfile != nil, "seccompProfile": pod.SeccompProfile != nil, "sysctls": len(pod.Sysctls) > 0,
			"seLinuxOptions": pod.SELinuxOptions != nil, "seLinuxChangePolicy": pod.SELinuxChangePolicy != nil,
			"fsGroup": pod.FSGroup != nil, "fsGroupChangePolicy": pod.FSGroupChangePolicy != nil,
			"runAsUser": pod.RunAsUser != nil, "runAsGroup": pod.RunAsGroup != nil,
			"supplementalGroups": pod.SupplementalGroups != nil, "supplementalGroupsPolicy": pod.SupplementalGroupsPolicy != nil,
		})
		v.eachSecurityContext(path, func(c *corev1.SecurityContext, at *field.Path) {
			forbid(at, notForWindows, map[string]bool{
				"appArmorProfile": c.AppArmorProfile != nil, "seLinuxOptions": c.SELinuxOptions != nil,
				"seccompProfile": c.SeccompProfile != nil, "capabilities": c.Capabilities != nil, "procMount": c.ProcMount != nil,
				"privileged": c.Privileged != nil, "allowPrivilegeEscalation": c.AllowPrivilegeEscalation != nil,
				"readOnlyRootFilesystem": c.ReadOnlyRootFilesystem != nil, "runAsUser": c.RunAsUser != nil,
				"runAsGroup": c.RunAsGroup != nil,
			})
		})
	default:
		v.errs.add(field.NotSupported(path.Child("os"), s.OS.Name, []corev1.OSName{corev1.Linux, corev1.Windows}))
	}
}

// eachSecurityContext visits the security contexts of all containers that have one.
func (v *checker) eachSecurityContext(path *field.Path, visit func(*corev1.SecurityContext, *field.Path)) {
	checkContainer := func(list string, i int, c *corev1.SecurityContext) {
		if c != nil {
			visit(c, path.Child(list).Index(i).Child("securityContext"))
		}
	}
	for i := range v.spec.InitContainers {
		checkContainer("initContainers", i, v.spec.InitContainers[i].SecurityContext)
	}
	for i := range v.spec.Containers {
		checkContainer("containers", i, v.spec.Containers[i].SecurityContext)
	}
	for i := range v.spec.EphemeralContainers {
		checkContainer("ephemeralContainers", i, v.spec.EphemeralContainers[i].SecurityContext)
	}
}
