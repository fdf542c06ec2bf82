package podworker

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/api/placement"
	"github.com/wherry-project/wherry/internal/node/storage"
	"github.com/wherry-project/wherry/internal/runtime"
	"github.com/wherry-project/wherry/internal/volumes"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
)

// failedMap is the reason of Events about block devices.
const failedMap = "FailedMapVolume"

// claimed returns the volume to which a pod's claim is bound. Errors have the kubelet's texts.
func (t volumeTranslator) claimed(v *corev1.Volume) (volumes.Volume, error) {
	pv, err := t.bound(v)
	if err != nil {
		//nolint:staticcheck // the event's text
		return volumes.Volume{}, fmt.Errorf(
			"Unable to attach or mount volumes: unmounted volumes=[%s], unattached volumes=[], failed to process volumes=[%[1]s]: %w",
			v.Name, err)
	}
	self := t.cluster.Self()
	if self == nil {
		return volumes.Volume{}, errors.New("this node does not know its own labels yet")
	}
	if rules := placement.RulesOfVolume(pv); !rules.Allow(self) {
		//nolint:staticcheck // as above
		return volumes.Volume{}, fmt.Errorf("MountVolume.NodeAffinity check failed for volume %q : no matching NodeSelectorTerms", pv.Name)
	}
	if state := claims.Arriving(pv); state != "" {
		return volumes.Volume{}, fmt.Errorf("volume %q is %s", pv.Name, state)
	}
	if images := claims.NewerImages(pv, t.pod); len(images) > 0 {
		return volumes.Volume{}, fmt.Errorf("volume %q has the data of another version, which has run as %s",
			pv.Name, strings.Join(images, ", "))
	}
	if err := t.cluster.CheckOwner(pv); err != nil {
		return volumes.Volume{}, err
	}
	if err := t.cluster.CheckTrashShare(pv); err != nil {
		return volumes.Volume{}, err
	}
	if err := t.cluster.CheckReplica(pv); err != nil {
		return volumes.Volume{}, err
	}
	out, err := t.source(pv, v.PersistentVolumeClaim != nil && v.PersistentVolumeClaim.ReadOnly)
	out.Name = v.Name
	return out, err
}

// replicated returns the replicated volumes among the given volumes of the pod, by their names in the pod.
func (t volumeTranslator) replicated(used map[string]bool) map[string]*corev1.PersistentVolume {
	found := map[string]*corev1.PersistentVolume{}
	for i := range t.pod.Spec.Volumes {
		if v := &t.pod.Spec.Volumes[i]; used[v.Name] && claims.Of(t.pod, v) != "" {
			if pv, err := t.bound(v); err == nil && claims.Replicated(pv) {
				found[v.Name] = pv
			}
		}
	}
	return found
}

// groups returns the supplemental groups that the volumes of the pod's claims name.
func (t volumeTranslator) groups() (ids []int) {
	for i := range t.pod.Spec.Volumes {
		v := &t.pod.Spec.Volumes[i]
		if claims.Of(t.pod, v) == "" {
			continue
		}
		pv, err := t.bound(v)
		if err != nil { // the set-up of the volumes reports the error
			continue
		}
		if id, ok := claims.Group(pv); ok {
			ids = append(ids, id)
		}
	}
	return ids
}

func (t volumeTranslator) bound(v *corev1.Volume) (*corev1.PersistentVolume, error) {
	name := claims.Of(t.pod, v)
	fail := func(format string, args ...any) error {
		return fmt.Errorf("error processing PVC %s/%s: "+format,
			append([]any{t.pod.Namespace, name}, args...)...)
	}
	claim, ok := t.cluster.Claim(t.pod.Namespace, name)
	if !ok {
		return nil, fail("failed to fetch PVC from API server: persistentvolumeclaims %q not found", name)
	}
	if v.Ephemeral != nil {
		if err := claims.CheckOwner(claim, t.pod); err != nil {
			return nil, err
		}
	}
	switch {
	case claim.DeletionTimestamp != nil && !slices.Contains(claim.Finalizers, claims.Finalizer):
		return nil, fail("PVC is being deleted")
	case claim.Status.Phase != corev1.ClaimBound || claim.Spec.VolumeName == "":
		return nil, fail("PVC is not bound")
	}
	pv, err := claims.VolumeOf(claim, func(name string) (*corev1.PersistentVolume, error) {
		if pv, ok := t.cluster.PersistentVolume(name); ok {
			return pv, nil
		}
		return nil, fail("failed to fetch PV %s from API server: persistentvolumes %q not found", name, name)
	})
	if errors.Is(err, claims.ErrForeignVolume) {
		return nil, fail("found PV object %s but its pv.Spec.ClaimRef does not point to the claim",
			claim.Spec.VolumeName)
	}
	if err != nil {
		return nil, err
	}
	mode := claims.ModeOf(pv.Spec.VolumeMode)
	for _, c := range everyContainer(t.pod) {
		mounted := slices.ContainsFunc(c.VolumeMounts, func(m corev1.VolumeMount) bool {
			return m.Name == v.Name
		})
		if mounted && mode != corev1.PersistentVolumeFilesystem {
			return nil, fmt.Errorf("volume %s has volumeMode %s, but is specified in volumeMounts",
				v.Name, mode)
		}
		mapped := slices.ContainsFunc(c.VolumeDevices, func(d corev1.VolumeDevice) bool {
			return d.Name == v.Name
		})
		if mapped && mode != corev1.PersistentVolumeBlock {
			return nil, fmt.Errorf("volume %s has volumeMode %s, but is specified in volumeDevices",
				v.Name, mode)
		}
	}
	return pv, nil
}

// source translates a PersistentVolume.
func (t volumeTranslator) source(pv *corev1.PersistentVolume, readOnly bool) (volumes.Volume, error) {
	if h := pv.Spec.HostPath; h != nil {
		// Only the devices of drivers are checked.
		if claims.ModeOf(pv.Spec.VolumeMode) == corev1.PersistentVolumeBlock {
			return volumes.Volume{}, fmt.Errorf("volume %s: hostPath does not support volumeMode Block: use the type local", pv.Name)
		}
		if len(claims.MountOptions(pv)) > 0 {
			return volumes.Volume{}, fmt.Errorf("volume %q: a hostPath cannot have mount options; remove spec.mountOptions", pv.Name)
		}
		host := &volumes.Host{Path: h.Path}
		if h.Type != nil {
			host.Type = string(*h.Type)
		}
		return volumes.Volume{Host: host}, nil
	}
	p, err := storage.Persistent(pv)
	if err != nil {
		return volumes.Volume{}, err
	}
	p.ReadOnly = p.ReadOnly || readOnly
	if s := pv.Spec.CSI; s != nil {
		p.Secrets.Stage, err = storage.SecretData(t.cluster.Secret, s.NodeStageSecretRef)
		if err == nil {
			p.Secrets.Publish, err = storage.SecretData(t.cluster.Secret, s.NodePublishSecretRef)
		}
	}
	return volumes.Volume{Persistent: p}, err
}

// blockDevices returns the block volumes that a container uses.
func blockDevices(
	pod *corev1.Pod, spec *corev1.Container, volumePaths map[string]string,
) ([]runtime.Device, error) {
	var out []runtime.Device
	for _, d := range spec.VolumeDevices {
		source, ok := volumePaths[d.Name]
		if !ok {
			return nil, fmt.Errorf("volumeDevices %q: volume not found", d.Name)
		}
		access := "rwm"
		if claimReadOnly(pod, d.Name) {
			access = "r"
		}
		out = append(out, runtime.Device{Source: source, Target: absolute(d.DevicePath), Access: access})
	}
	return out, nil
}

// claimReadOnly reports whether the pod uses a claim only for reading.
func claimReadOnly(pod *corev1.Pod, volume string) bool {
	return slices.ContainsFunc(pod.Spec.Volumes, func(v corev1.Volume) bool {
		return v.Name == volume && v.PersistentVolumeClaim != nil && v.PersistentVolumeClaim.ReadOnly
	})
}
