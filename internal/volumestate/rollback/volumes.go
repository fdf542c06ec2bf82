package rollback

import (
	"fmt"
	"path"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/utils/ptr"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/podspec"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
)

// maxVolumes limits the pods and the snapshots of an update, and so the size of its record.
const maxVolumes = 100

var errTooLarge = fmt.Errorf("an update with data covers at most %d pods and claims", maxVolumes)

// volumes returns the volumes of the pod with a template and an ordinal.
func (w Workload) volumes(t *corev1.PodTemplateSpec, ordinal int) []corev1.Volume {
	if w.set == nil {
		return t.Spec.Volumes
	}
	var all []corev1.Volume
	replaced := map[string]bool{}
	for i := range w.set.Spec.VolumeClaimTemplates {
		name := w.set.Spec.VolumeClaimTemplates[i].Name
		replaced[name] = true
		source := &corev1.PersistentVolumeClaimVolumeSource{ClaimName: fmt.Sprintf("%s-%s-%d", name, w.GetName(), ordinal)}
		all = append(all, corev1.Volume{Name: name, VolumeSource: corev1.VolumeSource{PersistentVolumeClaim: source}})
	}
	return append(slices.DeleteFunc(slices.Clone(t.Spec.Volumes), func(v corev1.Volume) bool { return replaced[v.Name] }), all...)
}

// UsesClaim reports whether the pod with a template and an ordinal names a claim.
func (w Workload) UsesClaim(t *corev1.PodTemplateSpec, ordinal int, claim string) bool {
	return slices.ContainsFunc(w.volumes(t, ordinal), func(v corev1.Volume) bool {
		return v.PersistentVolumeClaim != nil && v.PersistentVolumeClaim.ClaimName == claim
	})
}

// Writes returns the claims to which the pod with a template and an ordinal can write. The error names another volume that
// outlasts the pod, and to which the pod can write.
func (w Workload) Writes(t *corev1.PodTemplateSpec, ordinal int) (names []string, err error) {
	writable := mountedWritable(&t.Spec)
	for _, v := range w.volumes(t, ordinal) {
		switch claim := v.PersistentVolumeClaim; {
		case !writable[v.Name]:
		case claim != nil && !claim.ReadOnly:
			names = append(names, claim.ClaimName)
		case claim == nil && holdsData(&v.VolumeSource):
			err = fmt.Errorf("volume %s is no claim, so it has no snapshots: mount it read-only, or move its data into a claim", v.Name)
		}
	}
	slices.Sort(names)
	return slices.Compact(names), err
}

// mountedWritable returns the names of the volumes to which a container can write.
func mountedWritable(s *corev1.PodSpec) map[string]bool {
	writable := podspec.WritableMounts(s)
	for _, c := range slices.Concat(s.InitContainers, s.Containers) {
		for _, d := range c.VolumeDevices {
			writable[d.Name] = true
		}
	}
	return writable
}

// holdsData reports whether a pod's writes to a volume that is no claim outlast the pod.
func holdsData(v *corev1.VolumeSource) bool {
	switch {
	case v.EmptyDir != nil, v.Ephemeral != nil,
		v.ConfigMap != nil, v.Secret != nil, v.Projected != nil, v.DownwardAPI != nil, v.Image != nil:
		return false
	case v.NFS != nil:
		return !v.NFS.ReadOnly
	case v.CSI != nil:
		return !ptr.Deref(v.CSI.ReadOnly, false)
	case v.HostPath == nil:
		return true
	}
	switch ptr.Deref(v.HostPath.Type, "") {
	case corev1.HostPathCharDev, corev1.HostPathSocket:
		return false
	case corev1.HostPathBlockDev:
		return true
	default: // devices and sockets are usually mounted without a type
		below := func(dir string) bool { return strings.HasPrefix(path.Clean(v.HostPath.Path)+"/", dir) }
		return !slices.ContainsFunc([]string{"/dev/", "/run/", "/var/run/"}, below)
	}
}

// VolumeOf returns the volume that is bound to a claim of the workload's namespace, or nil.
func (w Workload) VolumeOf(claim string, lookup Lookup) *corev1.PersistentVolume {
	c, ok := lookup(api.Key{Resource: "persistentvolumeclaims", Namespace: w.GetNamespace(), Name: claim}).(*corev1.PersistentVolumeClaim)
	if !ok {
		return nil
	}
	return claims.VolumeIn(c, func(name string) *corev1.PersistentVolume {
		v, _ := lookup(api.Key{Resource: "persistentvolumes", Name: name}).(*corev1.PersistentVolume)
		return v
	})
}

// CheckReplicas returns an error if a record cannot list all ordinals of the workload.
func (w Workload) CheckReplicas() error {
	if first, _, end := w.Ordinals(); end-first > maxVolumes {
		return errTooLarge
	}
	return nil
}

// CheckVolumes returns why snapshots cannot cover all data that the workload's template can write.
func (w Workload) CheckVolumes(lookup Lookup) error {
	first, _, end := w.Ordinals()
	var all []string
	for ordinal := first; ordinal < max(end, first+1); ordinal++ {
		names, err := w.Writes(w.Template, ordinal)
		if err != nil {
			return err
		}
		for _, name := range names {
			if slices.Contains(all, name) {
				return fmt.Errorf("all pods write to claim %s, but are updated in turn: mount it read-only, or use volumeClaimTemplates",
					name)
			}
			if v := w.VolumeOf(name, lookup); v != nil && claims.LocalNode(v) == "" {
				return fmt.Errorf("claim %s is not of the class %s, so it gets no snapshot: mount it read-only", name, claims.LocalClass)
			}
		}
		all = append(all, names...)
		if len(all) > maxVolumes || w.CheckReplicas() != nil {
			return errTooLarge
		}
	}
	return nil
}
