package api

import (
	"maps"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/validation"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/validation/field"

	"github.com/wherry-project/wherry/internal/base/safejson"
)

// maxControllers limits the controllers among the owners that reach Kubernetes' validation, which quotes all owners in the error
// about each further controller.
const maxControllers = 16

// ValidateMeta checks the metadata of an object on create and update: the name according to the
// kind's rule, labels, the size of annotations, owners, finalizers and managed fields. The name
// must already have been generated from generateName.
func ValidateMeta(k *Kind, obj Object) field.ErrorList {
	if len(obj.GetOwnerReferences())+len(obj.GetFinalizers()) > safejson.MaxItems { // decoding does not limit custom resources
		return field.ErrorList{field.Forbidden(field.NewPath("metadata"), safejson.ErrItems.Error())}
	}
	if countControllers(obj) > maxControllers {
		at := field.NewPath("metadata", "ownerReferences")
		return field.ErrorList{field.Invalid(at, field.OmitValueType{}, "Only one reference can have Controller set to true")}
	}
	rule := k.ValidName
	if rule == nil {
		rule = validation.NameIsDNSSubdomain
	}
	errs := validation.ValidateObjectMetaAccessor(obj, k.Namespaced, rule, field.NewPath("metadata"))
	if k.qualifiesFinalizers() {
		errs = append(errs, ValidateFinalizers(obj)...)
	}
	return errs
}

func countControllers(obj Object) (count int) {
	for _, owner := range obj.GetOwnerReferences() {
		if owner.Controller != nil && *owner.Controller {
			count++
		}
	}
	return count
}

// ValidateFinalizers requires a domain in the name of each finalizer that is not Kubernetes' own.
func ValidateFinalizers(obj Object) (errs field.ErrorList) {
	for i, f := range obj.GetFinalizers() {
		if !StandardFinalizer(f) && !strings.Contains(f, "/") {
			errs = append(errs, field.Invalid(field.NewPath("metadata", "finalizers").Index(i), f,
				"name is neither a standard finalizer name nor is it fully qualified"))
		}
	}
	return errs
}

// StandardFinalizer reports whether a finalizer is one of Kubernetes' own, whose names have no domain.
func StandardFinalizer(f string) bool {
	return f == string(corev1.FinalizerKubernetes) || f == metav1.FinalizerOrphanDependents || f == metav1.FinalizerDeleteDependents
}

// qualifiesFinalizers reports whether ValidateFinalizers applies to a kind. It applies to most of Kubernetes' own kinds.
func (k *Kind) qualifiesFinalizers() bool {
	switch k.Group {
	case "admissionregistration.k8s.io", "apiextensions.k8s.io", "apiregistration.k8s.io", "coordination.k8s.io", "node.k8s.io", "policy":
		return false
	case "":
		return k.Kind != "Event"
	}
	kubernetesGroup := !strings.Contains(k.Group, ".") || strings.HasSuffix(k.Group, ".k8s.io")
	return k.Schema == nil && kubernetesGroup
}

// ValidateMetaUpdate checks that name, namespace, UID and the timestamps of creation and deletion
// are unchanged, that the generation does not decrease, and that an object being deleted gets no
// new finalizers. It is called in addition to ValidateMeta.
func ValidateMetaUpdate(obj, old Object) field.ErrorList {
	path := field.NewPath("metadata")
	var errs field.ErrorList
	if old.GetDeletionTimestamp() != nil {
		errs = validation.ValidateNoNewFinalizers(obj.GetFinalizers(), old.GetFinalizers(), path.Child("finalizers"))
	}
	if obj.GetGeneration() < old.GetGeneration() {
		errs = append(errs, field.Invalid(path.Child("generation"), obj.GetGeneration(), "must not be decremented"))
	}
	for _, f := range []struct {
		name    string
		is, was any
	}{
		{"name", obj.GetName(), old.GetName()},
		{"namespace", obj.GetNamespace(), old.GetNamespace()},
		{"uid", obj.GetUID(), old.GetUID()},
		{"creationTimestamp", obj.GetCreationTimestamp(), old.GetCreationTimestamp()},
		{"deletionTimestamp", obj.GetDeletionTimestamp(), old.GetDeletionTimestamp()},
		{"deletionGracePeriodSeconds", obj.GetDeletionGracePeriodSeconds(), old.GetDeletionGracePeriodSeconds()},
	} {
		errs = append(errs, validation.ValidateImmutableField(f.is, f.was, path.Child(f.name))...)
	}
	return errs
}

// KeepMeta copies the metadata of old to obj, except resourceVersion and managedFields. It is for
// updates of subresources that cannot change metadata. The copy is deep, so that defaulting may
// modify obj.
func KeepMeta(obj, old Object) {
	obj.SetLabels(maps.Clone(old.GetLabels()))
	obj.SetAnnotations(maps.Clone(old.GetAnnotations()))
	obj.SetFinalizers(slices.Clone(old.GetFinalizers()))
	owners := slices.Clone(old.GetOwnerReferences())
	for i := range owners {
		owners[i] = *owners[i].DeepCopy()
	}
	obj.SetOwnerReferences(owners)
	obj.SetGeneration(old.GetGeneration())
	obj.SetGenerateName(old.GetGenerateName())
	obj.SetSelfLink("")
	obj.SetDeletionTimestamp(old.GetDeletionTimestamp().DeepCopy())
	var grace *int64
	if g := old.GetDeletionGracePeriodSeconds(); g != nil {
		grace = new(*g)
	}
	obj.SetDeletionGracePeriodSeconds(grace)
}
