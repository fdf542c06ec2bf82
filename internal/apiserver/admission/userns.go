package admission

import (
	"fmt"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/utils/ptr"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/placement"
	"github.com/wherry-project/wherry/internal/api/settings"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/store"
)

// UserNamespaces returns the plug-in that applies the setting default-user-namespaces. It must run after the last mutation,
// which may add a container that needs the host's users.
//
// While the cluster has a node of the first version (placement.FirstVersion), pods that set a field which that node ignores are
// refused, because the scheduler may be as old. The default still applies, so that no node can switch it off by claiming to be old.
func UserNamespaces() Plugin {
	return Plugin{Name: "UserNamespaces", Admit: Only(func(r *Request) error {
		pod, ok := r.Object.(*corev1.Pod)
		if !ok || r.Operation != Create || r.Subresource != "" {
			return nil
		}
		switch s := &pod.Spec; {
		case s.OS != nil && s.OS.Name != corev1.Linux:
			return refuseIgnored(r, "spec.os", "")
		case !ptr.Deref(s.HostUsers, true):
			return refuseIgnored(r, "spec.hostUsers", "")
		case s.HostUsers != nil || pod.Namespace == metav1.NamespaceSystem || !settings.Read(r.Snapshot).DefaultUserNamespaces ||
			needsHostUsers(r.Snapshot, pod):
			return nil
		}
		if pod.Spec.HostUsers = new(false); pod.Spec.NodeName != "" {
			return refuseIgnored(r, "spec.hostUsers", pod.Spec.NodeName)
		}
		return nil
	})}
}

// refuseIgnored returns an error about a field if a node is of the first version; "" means any node.
func refuseIgnored(r *Request, field, node string) error {
	nodes, err := store.List[*corev1.Node](r.Snapshot, "nodes", "")
	for _, n := range nodes {
		if (node == "" || n.Name == node) && placement.FirstVersion(n) {
			return apierr.Forbidden("pods", r.Object.GetName(),
				fmt.Errorf("%s: the version of node %s ignores this field; upgrade or remove the node", field, n.Name))
		}
	}
	return err
}

// needsHostUsers reports whether a pod asks for something that a user namespace forbids, or that may not work in one.
func needsHostUsers(snap *store.Snapshot, pod *corev1.Pod) bool {
	s := &pod.Spec
	if sc := s.SecurityContext; sc != nil && (highID(sc.RunAsUser, sc.RunAsGroup, sc.FSGroup) ||
		slices.ContainsFunc(sc.SupplementalGroups, func(g int64) bool { return highID(&g) })) {
		return true
	}
	return s.HostNetwork || s.HostPID || s.HostIPC ||
		slices.ContainsFunc(slices.Concat(s.InitContainers, s.Containers), usesHost) ||
		slices.ContainsFunc(s.Volumes, func(v corev1.Volume) bool { return foreignVolume(snap, pod.Namespace, &v) })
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
	sc := c.SecurityContext
	return len(c.VolumeDevices) > 0 || sc != nil && (ptr.Deref(sc.Privileged, false) || highID(sc.RunAsUser, sc.RunAsGroup))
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
	pv, bound := s.Lookup(api.Key{Resource: "persistentvolumes", Name: claim.VolumeName}).(*corev1.PersistentVolume)
	return bound && (pv.Spec.HostPath != nil || pv.Spec.NFS != nil) ||
		slices.Contains(claim.AccessModes, corev1.ReadWriteMany) || slices.Contains(claim.AccessModes, corev1.ReadOnlyMany)
}
