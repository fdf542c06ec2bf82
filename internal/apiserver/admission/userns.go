package admission

import (
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/utils/ptr"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/settings"
	"github.com/wherry-project/wherry/internal/store"
)

// UserNamespaces returns the plug-in that applies the setting default-user-namespaces. It must run after the last mutation,
// which may add a container that needs the host's users.
func UserNamespaces() Plugin {
	return Plugin{Name: "UserNamespaces", Admit: Only(func(r *Request) error {
		pod, ok := r.Object.(*corev1.Pod)
		if !ok || r.Operation != Create || r.Subresource != "" {
			return nil
		}
		if pod.Spec.HostUsers != nil || pod.Namespace == metav1.NamespaceSystem {
			return nil
		}
		if os := pod.Spec.OS; os != nil && os.Name != corev1.Linux {
			return nil
		}
		if settings.Read(r.Snapshot).DefaultUserNamespaces && !needsHostUsers(r.Snapshot, pod) {
			pod.Spec.HostUsers = new(false)
		}
		return nil
	})}
}

// needsHostUsers reports whether a pod asks for something that a user namespace forbids, or that may not work in one.
func needsHostUsers(snap *store.Snapshot, pod *corev1.Pod) bool {
	s := &pod.Spec
	sharesNamespace := s.HostNetwork || s.HostPID || s.HostIPC
	if sharesNamespace || hasHighIDs(s.SecurityContext) || hasHostDevices(pod) {
		return true
	}
	return slices.ContainsFunc(slices.Concat(s.InitContainers, s.Containers), usesHost) ||
		slices.ContainsFunc(s.Volumes, func(v corev1.Volume) bool { return foreignVolume(snap, pod.Namespace, &v) })
}

// hasHighIDs reports whether a pod's security context, which may be nil, names an ID that a user namespace does not map.
func hasHighIDs(sc *corev1.PodSecurityContext) bool {
	if sc == nil {
		return false
	}
	return highID(sc.RunAsUser, sc.RunAsGroup, sc.FSGroup) ||
		slices.ContainsFunc(sc.SupplementalGroups, func(g int64) bool { return highID(&g) })
}

// highID reports whether a user namespace lacks one of the IDs.
func highID(ids ...*int64) bool {
	return slices.ContainsFunc(ids, func(id *int64) bool { return id != nil && *id > 65535 })
}

// usesHost reports whether a container is privileged, or has devices or IDs of the host.
func usesHost(c corev1.Container) bool {
	for name := range c.Resources.Limits {
		if strings.Contains(string(name), "/") { // the resource of a device plug-in
			return true
		}
	}
	sc := ptr.Deref(c.SecurityContext, corev1.SecurityContext{})
	return len(c.VolumeDevices) > 0 || ptr.Deref(sc.Privileged, false) || highID(sc.RunAsUser, sc.RunAsGroup)
}

// foreignVolume reports whether a volume may lack id-mapped mounts: paths of the node and network file systems. A claim that
// does not exist yet counts as a disk.
func foreignVolume(s *store.Snapshot, namespace string, v *corev1.Volume) bool {
	var claim *corev1.PersistentVolumeClaimSpec
	if source := v.PersistentVolumeClaim; source != nil {
		key := api.Key{Resource: "persistentvolumeclaims", Namespace: namespace, Name: source.ClaimName}
		if c, ok := s.Lookup(key).(*corev1.PersistentVolumeClaim); ok {
			claim = &c.Spec
		}
	} else if v.Ephemeral != nil && v.Ephemeral.VolumeClaimTemplate != nil {
		claim = &v.Ephemeral.VolumeClaimTemplate.Spec
	}
	if claim == nil {
		return v.HostPath != nil || v.NFS != nil || v.CSI != nil
	}
	if slices.Contains(claim.AccessModes, corev1.ReadWriteMany) || slices.Contains(claim.AccessModes, corev1.ReadOnlyMany) {
		return true // a volume that nodes share is probably a network file system
	}
	pv, bound := s.Lookup(api.Key{Resource: "persistentvolumes", Name: claim.VolumeName}).(*corev1.PersistentVolume)
	if !bound {
		return false
	}
	return pv.Spec.HostPath != nil || pv.Spec.NFS != nil
}
