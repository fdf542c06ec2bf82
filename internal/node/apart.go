package node

import (
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/api/podspec"
	"github.com/wherry-project/wherry/internal/nodeapi/assignment"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
)

// PodsApart returns the UIDs of the pods that cannot reach a directory of the node.
func (n *Node) PodsApart() []string { return n.cache.podsApart() }

func (r *assignmentCache) podsApart() []string {
	r.mu.Lock()
	defer r.mu.Unlock()
	var uids []string
	for _, obj := range r.objects {
		pod, isPod := obj.(*corev1.Pod)
		if !isPod || pod.Spec.HostPID || len(pod.Spec.EphemeralContainers) > 0 {
			continue
		}
		mounts := podspec.WritableMounts(&pod.Spec) // it has the read-only mounts too
		reaches := func(v corev1.Volume) bool {
			_, isMounted := mounts[v.Name]
			return isMounted && mayBeHostDirectory(r.objects, pod, &v)
		}
		if !slices.ContainsFunc(pod.Spec.Volumes, reaches) {
			uids = append(uids, string(pod.UID))
		}
	}
	return uids
}

// mayBeHostDirectory reports whether a volume may be a directory of the node that is not Wherry's own.
func mayBeHostDirectory(objects assignment.Objects, pod *corev1.Pod, v *corev1.Volume) bool {
	name := claims.Of(pod, v)
	if name == "" {
		return v.HostPath != nil || v.CSI != nil
	}
	claim, known := assignment.Get[*corev1.PersistentVolumeClaim](objects, pod.Namespace, name)
	if !known {
		return true
	}
	pv := claims.VolumeIn(claim, func(name string) *corev1.PersistentVolume {
		pv, _ := assignment.Get[*corev1.PersistentVolume](objects, "", name)
		return pv
	})
	if pv == nil {
		return true
	}
	isOwn := pv.Spec.CSI != nil && pv.Spec.CSI.Driver == claims.LocalDriver
	return !isOwn && pv.Spec.NFS == nil
}
