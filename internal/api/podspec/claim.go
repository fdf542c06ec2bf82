package podspec

import (
	"maps"
	"slices"

	corev1 "k8s.io/api/core/v1"
	apivalidation "k8s.io/apimachinery/pkg/api/validation"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	metavalidation "k8s.io/apimachinery/pkg/apis/meta/v1/validation"
	"k8s.io/apimachinery/pkg/util/validation"
	"k8s.io/apimachinery/pkg/util/validation/field"
	"k8s.io/utils/ptr"
)

// DefaultClaim sets the defaults of a claim or a claim template.
func DefaultClaim(c *corev1.PersistentVolumeClaim) {
	setString(&c.Status.Phase, corev1.ClaimPending)
	RoundUp(c.Status.Capacity, c.Status.AllocatedResources)
	DefaultClaimSpec(&c.Spec)
}

// DefaultClaimSpec sets the defaults of a claim's spec.
func DefaultClaimSpec(s *corev1.PersistentVolumeClaimSpec) {
	setPtr(&s.VolumeMode, corev1.PersistentVolumeFilesystem)
	RoundUp(s.Resources.Requests, s.Resources.Limits)
}

// RoundUp rounds the quantities of lists up to whole thousandths.
func RoundUp(lists ...corev1.ResourceList) {
	for _, l := range lists {
		roundUp(l)
	}
}

// ValidateClaimSpec checks the spec of a claim at path.
func ValidateClaimSpec(s *corev1.PersistentVolumeClaimSpec, path *field.Path) field.ErrorList {
	errs := &errorList{}
	if len(s.AccessModes) == 0 {
		errs.add(field.Required(path.Child("accessModes"), "at least 1 access mode is required"))
	}
	checkSelector(errs, s.Selector, path.Child("selector"))
	errs.add(ValidateAccessModes(s.AccessModes, path.Child("accessModes"))...)
	at := path.Child("resources").Key(string(corev1.ResourceStorage))
	if q, ok := s.Resources.Requests[corev1.ResourceStorage]; !ok {
		errs.add(field.Required(at, ""))
	} else {
		errs.add(ValidateQuantity(corev1.ResourceStorage, q, at)...)
		if q.Sign() <= 0 {
			errs.invalid(at, q.String(), "must be greater than zero")
		}
	}
	for _, n := range []struct {
		field string
		name  *string
	}{{"storageClassName", s.StorageClassName}, {"volumeAttributesClassName", s.VolumeAttributesClassName}} {
		if n.name != nil && *n.name != "" {
			errs.msgs(path.Child(n.field), *n.name, apivalidation.NameIsDNSSubdomain(*n.name, false))
		}
	}
	oneOfPtr(errs, path.Child("volumeMode"), s.VolumeMode, corev1.PersistentVolumeBlock, corev1.PersistentVolumeFilesystem)
	checkDataSources(errs, s, path)
	return errs.list
}

// ValidateAccessModes checks the access modes of a volume or claim.
func ValidateAccessModes(modes []corev1.PersistentVolumeAccessMode, path *field.Path) field.ErrorList {
	all := []corev1.PersistentVolumeAccessMode{corev1.ReadOnlyMany, corev1.ReadWriteMany, corev1.ReadWriteOnce, corev1.ReadWriteOncePod}
	var errs field.ErrorList
	for _, m := range modes {
		if !slices.Contains(all, m) {
			errs = append(errs, field.NotSupported(path, m, all))
		}
	}
	alone := slices.Contains(modes, corev1.ReadWriteOncePod)
	if alone && slices.ContainsFunc(modes, func(m corev1.PersistentVolumeAccessMode) bool { return m != corev1.ReadWriteOncePod }) {
		errs = append(errs, field.Forbidden(path, "may not use ReadWriteOncePod with other access modes"))
	}
	return errs
}

// checkDataSources checks the sources from which the claim's volume is to be populated.
func checkDataSources(errs *errorList, s *corev1.PersistentVolumeClaimSpec, path *field.Path) {
	if d := s.DataSource; d != nil {
		checkDataSource(errs, d.Name, d.Kind, d.APIGroup, path.Child("dataSource"))
	}
	r := s.DataSourceRef
	if r == nil {
		return
	}
	at := path.Child("dataSourceRef")
	checkDataSource(errs, r.Name, r.Kind, r.APIGroup, at)
	elsewhere := r.Namespace != nil && *r.Namespace != ""
	if elsewhere {
		errs.msgs(at.Child("namespace"), *r.Namespace, apivalidation.ValidateNamespaceName(*r.Namespace, false))
	}
	switch d := s.DataSource; {
	case d == nil:
	case elsewhere:
		errs.invalid(path, path.Child("dataSource").String(), "may not be specified when dataSourceRef.namespace is specified")
	case d.Name != r.Name || d.Kind != r.Kind || ptr.Deref(d.APIGroup, "") != ptr.Deref(r.APIGroup, ""):
		errs.invalid(path, path.Child("dataSource").String(), "must match dataSourceRef")
	}
}

func checkDataSource(errs *errorList, name, kind string, group *string, path *field.Path) {
	errs.required(path.Child("name"), name)
	errs.required(path.Child("kind"), kind)
	if g := ptr.Deref(group, ""); g != "" {
		errs.msgs(path.Child("apiGroup"), g, validation.IsDNS1123Subdomain(g))
	} else if kind != "PersistentVolumeClaim" {
		errs.invalid(path, kind, "must be 'PersistentVolumeClaim' when referencing the default apiGroup")
	}
}

// checkEphemeralClaim checks the template of an ephemeral volume's claim.
func checkEphemeralClaim(errs *errorList, t *corev1.PersistentVolumeClaimTemplate, path *field.Path) {
	if t == nil {
		errs.add(field.Required(path, ""))
		return
	}
	errs.add(ValidateClaimMetadata(&t.ObjectMeta, path.Child("metadata"))...)
	errs.add(ValidateClaimSpec(&t.Spec, path.Child("spec"))...)
}

// ValidateClaimMetadata checks the metadata in the template of a claim, which may have only labels and annotations.
func ValidateClaimMetadata(m *metav1.ObjectMeta, at *field.Path) field.ErrorList {
	errs := append(metavalidation.ValidateLabels(m.Labels, at.Child("labels")),
		apivalidation.ValidateAnnotations(m.Annotations, at.Child("annotations"))...)
	for _, name := range setFields(m) {
		if name != "labels" && name != "annotations" {
			errs = append(errs, field.Forbidden(at.Child(name), "not allowed"))
		}
	}
	return errs
}

// ValidateHostPath checks a path of the node.
func ValidateHostPath(h *corev1.HostPathVolumeSource, path *field.Path) field.ErrorList {
	errs := &errorList{}
	checkHostPath(errs, h, path)
	return errs.list
}

// ValidateNFS checks an NFS volume source.
func ValidateNFS(n *corev1.NFSVolumeSource, path *field.Path) field.ErrorList {
	errs := &errorList{}
	checkNFS(errs, n, path)
	return errs.list
}

// ValidateNodeSelector checks the terms of a node selector.
func ValidateNodeSelector(s *corev1.NodeSelector, path *field.Path) field.ErrorList {
	errs := &errorList{}
	checkNodeSelector(errs, s, path)
	return errs.list
}

// ValidateNoBacksteps rejects a path that contains "..".
func ValidateNoBacksteps(name string, path *field.Path) field.ErrorList {
	errs := &errorList{}
	checkNoBacksteps(errs, name, path)
	return errs.list
}

// ResourceNames returns the names in a resource list, sorted.
func ResourceNames(l corev1.ResourceList) []corev1.ResourceName { return slices.Sorted(maps.Keys(l)) }
