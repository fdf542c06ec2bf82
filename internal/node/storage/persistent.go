package storage

import (
	"fmt"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/volumes"
	"github.com/wherry-project/wherry/internal/volumes/local"
	"github.com/wherry-project/wherry/internal/volumes/nfs"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
)

// Persistent translates a PersistentVolume for its driver, without Secrets.
func Persistent(pv *corev1.PersistentVolume) (*volumes.Persistent, error) {
	p := &volumes.Persistent{
		Name: pv.Name, Options: claims.MountOptions(pv), Block: claims.ModeOf(pv.Spec.VolumeMode) == corev1.PersistentVolumeBlock,
		Size: pv.Spec.Capacity.Storage().Value(), HasData: metav1.HasAnnotation(pv.ObjectMeta, claims.HasData),
	}
	p.Replicated = claims.Replicated(pv)
	if len(pv.Spec.AccessModes) > 0 {
		p.Access = string(pv.Spec.AccessModes[0])
	}
	switch {
	case pv.Spec.Local != nil:
		p.Driver = local.PathsName
		p.Handle = pv.Spec.Local.Path
		if kind := pv.Spec.Local.FSType; kind != nil {
			p.FSType = *kind
		}
	case pv.Spec.NFS != nil:
		p.Driver = nfs.Name
		p.Attributes = NFSAttributes(pv.Spec.NFS)
		p.ReadOnly = pv.Spec.NFS.ReadOnly
	case pv.Spec.CSI != nil:
		s := pv.Spec.CSI
		p.Driver = s.Driver
		p.Handle = s.VolumeHandle
		p.Attributes = s.VolumeAttributes
		p.FSType = s.FSType
		onlyReaders := len(pv.Spec.AccessModes) == 1 && pv.Spec.AccessModes[0] == corev1.ReadOnlyMany
		p.ReadOnly = s.ReadOnly || onlyReaders && s.Driver == claims.LocalDriver // other drivers decide by Access
	default:
		return nil, fmt.Errorf(
			"volume %s has a type for which Kubernetes has CSI drivers: install the driver and create the volume with spec.csi", pv.Name)
	}
	return p, nil
}

// NFSAttributes translates an NFS export for the NFS driver.
func NFSAttributes(s *corev1.NFSVolumeSource) map[string]string {
	return map[string]string{nfs.Server: s.Server, nfs.Path: s.Path}
}

// SecretData returns the data of a Secret for a volume's driver, or nil if ref is nil.
func SecretData(get func(namespace, name string) (*corev1.Secret, bool), ref *corev1.SecretReference) (map[string]string, error) {
	if ref == nil {
		return nil, nil
	}
	s, ok := get(ref.Namespace, ref.Name)
	if !ok {
		return nil, fmt.Errorf("secret \"%s/%s\" not found", ref.Namespace, ref.Name)
	}
	out := map[string]string{}
	for k, v := range s.Data {
		out[k] = string(v)
	}
	return out, nil
}
