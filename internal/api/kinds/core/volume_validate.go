package core

import (
	"fmt"
	"path"
	"slices"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	"k8s.io/apimachinery/pkg/api/validation"
	"k8s.io/apimachinery/pkg/util/validation/field"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/podspec"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
)

func validateVolume(v *corev1.PersistentVolume) field.ErrorList {
	s := &v.Spec
	at := field.NewPath("spec")
	c := &serviceCheck{}
	if len(s.AccessModes) == 0 {
		c.add(field.Required(at.Child("accessModes"), ""))
	}
	c.add(podspec.ValidateAccessModes(s.AccessModes, at.Child("accessModes"))...)
	c.add(validateCapacity(s.Capacity, at.Child("capacity"))...)
	policies := []corev1.PersistentVolumeReclaimPolicy{corev1.PersistentVolumeReclaimDelete,
		corev1.PersistentVolumeReclaimRecycle, corev1.PersistentVolumeReclaimRetain}
	if p := s.PersistentVolumeReclaimPolicy; p != "" && !slices.Contains(policies, p) {
		c.add(field.NotSupported(at.Child("persistentVolumeReclaimPolicy"), p, policies))
	}
	if n := s.NodeAffinity; n != nil {
		if n.Required == nil {
			c.add(field.Required(at.Child("nodeAffinity", "required"), "must specify required node constraints"))
		} else {
			c.add(podspec.ValidateNodeSelector(n.Required, at.Child("nodeAffinity", "required"))...)
		}
	}
	c.add(validateVolumeSource(s, at)...)
	c.add(claims.ValidateTransfer(v)...)
	c.add(claims.ValidateReplication(v)...)
	if s.HostPath != nil && path.Clean(s.HostPath.Path) == "/" && s.PersistentVolumeReclaimPolicy == corev1.PersistentVolumeReclaimRecycle {
		c.add(field.Forbidden(at.Child("persistentVolumeReclaimPolicy"), "may not be 'recycle' for a hostPath mount of '/'"))
	}
	c.subdomain(s.StorageClassName, at.Child("storageClassName"))
	if m := s.VolumeMode; m != nil && *m != corev1.PersistentVolumeBlock && *m != corev1.PersistentVolumeFilesystem {
		c.add(field.NotSupported(at.Child("volumeMode"), *m,
			[]corev1.PersistentVolumeMode{corev1.PersistentVolumeBlock, corev1.PersistentVolumeFilesystem}))
	}
	if n := s.VolumeAttributesClassName; n != nil {
		if *n == "" {
			c.add(field.Required(at.Child("volumeAttributesClassName"), "an empty string is disallowed"))
		}
		c.subdomain(*n, at.Child("volumeAttributesClassName"))
		if s.CSI == nil {
			c.add(field.Required(at.Child("csi"), "has to be specified when using volumeAttributesClassName"))
		}
	}
	return c.errs
}

// subdomain validates the name of a referenced object, if it is set.
func (v *serviceCheck) subdomain(name string, at *field.Path) {
	if name == "" {
		return
	}
	for _, msg := range validation.NameIsDNSSubdomain(name, false) {
		v.invalid(at, name, msg)
	}
}

func validateCapacity(l corev1.ResourceList, at *field.Path) field.ErrorList {
	var errs field.ErrorList
	if len(l) == 0 {
		errs = append(errs, field.Required(at, ""))
	}
	if _, ok := l[corev1.ResourceStorage]; !ok || len(l) > 1 {
		errs = append(errs, field.NotSupported(at, l, []string{string(corev1.ResourceStorage)}))
	}
	for _, name := range podspec.ResourceNames(l) {
		if q := l[name]; q.Sign() <= 0 {
			errs = append(errs, field.Invalid(at.Key(string(name)), q.String(), "must be greater than zero"))
		}
	}
	return errs
}

// validateVolumeSource checks that exactly one source is set, and validates the
// common types of sources.
func validateVolumeSource(s *corev1.PersistentVolumeSpec, at *field.Path) field.ErrorList {
	if _, errs := podspec.OneSource(&s.PersistentVolumeSource, at); len(errs) > 0 {
		return errs
	}
	c := &serviceCheck{}
	if s.HostPath != nil {
		c.add(podspec.ValidateHostPath(s.HostPath, at.Child("hostPath"))...)
	}
	if s.NFS != nil {
		c.add(podspec.ValidateNFS(s.NFS, at.Child("nfs"))...)
	}
	if l := s.Local; l != nil {
		if l.Path == "" {
			c.add(field.Required(at.Child("local", "path"), ""))
		} else {
			c.add(podspec.ValidateNoBacksteps(l.Path, at.Child("local", "path"))...)
		}
		if s.NodeAffinity == nil {
			c.add(field.Required(at.Child("nodeAffinity"), "Local volume requires node affinity"))
		}
	}
	if s.CSI != nil {
		c.csi(s.CSI, at.Child("csi"))
	}
	return c.errs
}

func (v *serviceCheck) csi(s *corev1.CSIPersistentVolumeSource, at *field.Path) {
	v.add(podspec.ValidateDriverName(s.Driver, at.Child("driver"))...)
	if s.VolumeHandle == "" {
		v.add(field.Required(at.Child("volumeHandle"), ""))
	}
	for _, r := range []struct {
		name string
		of   *corev1.SecretReference
	}{
		{"controllerPublishSecretRef", s.ControllerPublishSecretRef}, {"controllerExpandSecretRef", s.ControllerExpandSecretRef},
		{"nodePublishSecretRef", s.NodePublishSecretRef}, {"nodeExpandSecretRef", s.NodeExpandSecretRef},
	} {
		if r.of == nil {
			continue
		}
		if r.of.Name == "" {
			v.add(field.Required(at.Child(r.name, "name"), ""))
		}
		if r.of.Namespace == "" {
			v.add(field.Required(at.Child(r.name, "namespace"), ""))
		} else {
			v.add(api.Invalid(at.Child(r.name, "namespace"), r.of.Namespace, validation.ValidateNamespaceName(r.of.Namespace, false))...)
		}
		v.subdomain(r.of.Name, at.Child(r.name, "name"))
	}
}

// validateVolumeUpdate refuses changes of the source, the volume mode and the
// node affinity.
func validateVolumeUpdate(v, old *corev1.PersistentVolume) field.ErrorList {
	errs := claims.ValidateReplicationUpdate(v, old)
	is := v.Spec.PersistentVolumeSource.DeepCopy()
	if c, had := is.CSI, old.Spec.CSI; c != nil && had != nil && had.ControllerExpandSecretRef == nil {
		c.ControllerExpandSecretRef = nil // the reference may be added later
	}
	if !equality.Semantic.DeepEqual(*is, old.Spec.PersistentVolumeSource) {
		errs = append(errs, field.Forbidden(field.NewPath("spec", "persistentvolumesource"),
			fmt.Sprintf("spec.persistentvolumesource is immutable after creation\n%v", difference(old.Spec.PersistentVolumeSource, *is))))
	}
	errs = append(errs, validation.ValidateImmutableField(v.Spec.VolumeMode, old.Spec.VolumeMode, field.NewPath("volumeMode"))...)
	if old.Spec.VolumeAttributesClassName != nil && v.Spec.VolumeAttributesClassName == nil {
		errs = append(errs, field.Forbidden(field.NewPath("spec", "volumeAttributesClassName"), "may not be removed"))
	}
	// A volume of the built-in driver may be moved, but its annotations must still say where the data are.
	transfer := claims.TransferOf(v)
	restores := transfer.Active() && (transfer.Kind == claims.Restore || transfer.Kind == claims.Undelete)
	// The affinity follows the record, except when a volume becomes replicated: a restore may have lost the earlier record.
	r, replicated := claims.ReplicationOf(v)
	recordDecides := claims.Replicated(old) || r.Unverified != 0
	followsRecord := replicated && recordDecides
	dataStayFindable := claims.Home(v) == claims.Home(old) || restores || followsRecord
	moves := claims.LocalNode(v) != "" && dataStayFindable
	if old.Spec.NodeAffinity != nil && !moves && !sameAffinity(v.Spec.NodeAffinity, old.Spec.NodeAffinity) {
		errs = append(errs, field.Invalid(field.NewPath("nodeAffinity"), v.Spec.NodeAffinity,
			"field is immutable, except for updating from beta label to GA"))
	}
	if from := claims.MovingFrom(old); from != "" && transfer.ID == "" && claims.Home(v) != from {
		errs = append(errs, field.Forbidden(field.NewPath("metadata", "annotations").Key(claims.TransferAnnotation),
			fmt.Sprintf("the data are still on node %[1]s; to cancel the move, run `wherry volume move CLAIM %[1]s`", from)))
	}
	return errs
}

// sameAffinity reports whether a node affinity is unchanged, except that beta labels were replaced by their successors.
func sameAffinity(is, was *corev1.VolumeNodeAffinity) bool {
	successors := map[string]string{
		corev1.LabelFailureDomainBetaZone: corev1.LabelTopologyZone, corev1.LabelFailureDomainBetaRegion: corev1.LabelTopologyRegion,
		corev1.LabelInstanceType:  corev1.LabelInstanceTypeStable,
		"beta.kubernetes.io/arch": corev1.LabelArchStable, "beta.kubernetes.io/os": corev1.LabelOSStable,
	}
	e := equality.Semantic.Copy()
	err := e.AddFunc(func(now, then corev1.NodeSelectorRequirement) bool {
		sameLabel := now.Key == then.Key || now.Key == successors[then.Key]
		return sameLabel && now.Operator == then.Operator && slices.Equal(now.Values, then.Values)
	})
	return err == nil && e.DeepEqual(is, was)
}
