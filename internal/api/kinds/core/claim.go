package core

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	"k8s.io/apimachinery/pkg/api/validation"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	utilvalidation "k8s.io/apimachinery/pkg/util/validation"
	"k8s.io/apimachinery/pkg/util/validation/field"
	"k8s.io/utils/ptr"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/podspec"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
)

// PersistentVolumeClaim returns the definition of the PersistentVolumeClaim kind.
func PersistentVolumeClaim() *api.Kind {
	spec := corev1.PersistentVolumeClaimSpec{}.SwaggerDoc()
	status := corev1.PersistentVolumeClaimStatus{}.SwaggerDoc()
	return &api.Kind{
		Version: "v1", Kind: "PersistentVolumeClaim",
		Resource: "persistentvolumeclaims", Singular: "persistentvolumeclaim",
		Warn:         api.Warn(warnClaim),
		ShortNames:   []string{"pvc"},
		Namespaced:   true,
		Verbs:        api.AllVerbs(),
		Subresources: api.StatusOnly(),
		New:          func() api.Object { return &corev1.PersistentVolumeClaim{} },
		Default:      api.On(podspec.DefaultClaim),
		OnCreate: api.On(func(c *corev1.PersistentVolumeClaim) {
			c.Status = corev1.PersistentVolumeClaimStatus{Phase: corev1.ClaimPending}
			agreeDataSources(&c.Spec)
		}),
		OnUpdate: api.OnPair(func(c, old *corev1.PersistentVolumeClaim) {
			c.Status = *old.Status.DeepCopy()
			agreeDataSources(&c.Spec)
		}),
		OnStatus: api.OnPair(func(c, old *corev1.PersistentVolumeClaim) { c.Spec = *old.Spec.DeepCopy() }),
		Validate: api.Check(func(c *corev1.PersistentVolumeClaim) field.ErrorList {
			errs := append(podspec.ValidateClaimSpec(&c.Spec, field.NewPath("spec")), claims.ValidateSchedule(c.Annotations)...)
			return append(errs, claims.ValidateGrow(c, field.NewPath("metadata"))...)
		}),
		ValidateUpdate: api.CheckPair(validateClaimUpdate),
		ValidateStatus: api.CheckPair(validateClaimStatus),
		Columns: []metav1.TableColumnDefinition{
			api.NameColumn(),
			api.TextColumn("Status", status["phase"]),
			api.TextColumn("Volume", spec["volumeName"]),
			api.TextColumn("Capacity", status["capacity"]),
			api.TextColumn("Access Modes", status["accessModes"]),
			api.TextColumn("StorageClass", spec["storageClassName"]),
			api.TextColumn("VolumeAttributesClass", "The class of attributes that the claim asks for."),
			api.AgeColumn(),
			wideText("VolumeMode", spec["volumeMode"]),
		},
		Cells:               api.Row(claimCells),
		DeleteAnswersObject: true,
	}
}

// agreeDataSources makes the fields dataSource and dataSourceRef agree, and
// clears dataSource if it has an unsupported kind.
func agreeDataSources(s *corev1.PersistentVolumeClaimSpec) {
	if d := s.DataSource; d != nil && s.DataSourceRef == nil {
		snapshot := d.Kind == "VolumeSnapshot" && d.APIGroup != nil && *d.APIGroup == "snapshot.storage.k8s.io"
		claim := d.Kind == "PersistentVolumeClaim" && ptr.Deref(d.APIGroup, "") == ""
		if !snapshot && !claim {
			s.DataSource = nil
			return
		}
		c := d.DeepCopy()
		s.DataSourceRef = &corev1.TypedObjectReference{APIGroup: c.APIGroup, Kind: c.Kind, Name: c.Name}
		return
	}
	// dataSource has no namespace, so it must not repeat a reference that has one: it would name another object.
	if r := s.DataSourceRef; r != nil && s.DataSource == nil && ptr.Deref(r.Namespace, "") == "" {
		c := r.DeepCopy()
		s.DataSource = &corev1.TypedLocalObjectReference{APIGroup: c.APIGroup, Kind: c.Kind, Name: c.Name}
	}
}

func claimCells(c *corev1.PersistentVolumeClaim, now time.Time) []any {
	capacity := ""
	access := ""
	if c.Spec.VolumeName != "" {
		capacity = amountOf(c.Status.Capacity)
		access = modes(c.Status.AccessModes)
	}
	class, ok := c.Annotations[corev1.BetaStorageClassAnnotation]
	if !ok && c.Spec.StorageClassName != nil {
		class = *c.Spec.StorageClassName
	}
	return []any{
		c.Name, phase(string(c.Status.Phase), c.DeletionTimestamp), c.Spec.VolumeName, capacity, access, class,
		orUnset(c.Spec.VolumeAttributesClassName), api.Age(c.CreationTimestamp, now), orUnset(c.Spec.VolumeMode),
	}
}

// validateClaimUpdate allows a claim to be bound once, to get a class once and,
// when bound, to grow. The rest of its spec is immutable.
func validateClaimUpdate(c, old *corev1.PersistentVolumeClaim) field.ErrorList {
	var errs field.ErrorList
	spec := field.NewPath("spec")
	was := &old.Spec
	is := c.Spec.DeepCopy()
	bound := old.Status.Phase == corev1.ClaimBound
	if was.VolumeName == "" {
		is.VolumeName = ""
	}
	const key = corev1.BetaStorageClassAnnotation
	class, annotated := old.Annotations[key]
	agreesWithAnnotation := !annotated || ptr.Deref(is.StorageClassName, "") == class
	getsClass := was.StorageClassName == nil && is.StorageClassName != nil && agreesWithAnnotation
	if getsClass {
		is.StorageClassName = nil
	}
	now, retained := c.Annotations[key]
	movedToField := getsClass && !retained // the only way in which the annotation may go
	if now != class && !movedToField {
		errs = append(errs, field.Invalid(field.NewPath("metadata", "annotations").Key(key), now, "field is immutable"))
	}
	size := is.Resources.Requests[corev1.ResourceStorage]
	had := was.Resources.Requests[corev1.ResourceStorage]
	if bound && is.Resources.Requests != nil {
		is.Resources.Requests[corev1.ResourceStorage] = had
	}
	if bound {
		is.VolumeAttributesClassName = was.VolumeAttributesClassName
	}
	if !equality.Semantic.DeepEqual(*is, *was) {
		errs = append(errs, field.Forbidden(spec,
			fmt.Sprintf("spec is immutable after creation except resources.requests and volumeAttributesClassName for bound claims\n%v",
				difference(*was, *is))))
	}
	if has := old.Status.Capacity[corev1.ResourceStorage]; size.Cmp(had) < 0 && size.Cmp(has) <= 0 {
		errs = append(errs, field.Forbidden(spec.Child("resources", "requests", "storage"), "field can not be less than status.capacity"))
	}
	errs = append(errs, validation.ValidateImmutableField(c.Spec.VolumeMode, was.VolumeMode, field.NewPath("volumeMode"))...)
	if name := c.Spec.VolumeAttributesClassName; old.Status.CurrentVolumeAttributesClassName != nil && ptr.Deref(name, "") == "" &&
		!ptr.Equal(name, was.VolumeAttributesClassName) {
		errs = append(errs, field.Forbidden(spec.Child("volumeAttributesClassName"), "may not be removed once the volume has a class"))
	}
	return errs
}

func validateClaimStatus(c, _ *corev1.PersistentVolumeClaim) (errs field.ErrorList) {
	s := &c.Status
	path := field.NewPath("status")
	key := func(name corev1.ResourceName, at *field.Path) {
		errs = append(errs, api.Invalid(at, name, utilvalidation.IsQualifiedName(string(name)))...)
		if !strings.Contains(string(name), "/") || strings.Contains(string(name), corev1.ResourceDefaultNamespacePrefix) {
			errs = append(errs, api.OneOf(at, name, corev1.ResourceStorage)...)
		}
	}
	amounts := func(l corev1.ResourceList, at *field.Path) {
		for _, name := range podspec.ResourceNames(l) {
			if q := l[name]; q.Sign() < 0 {
				errs = append(errs, field.Invalid(at.Key(string(name)), q.String(), "must be a valid resource quantity"))
			}
		}
	}
	amounts(s.Capacity, path.Child("capacity"))
	amounts(s.AllocatedResources, path.Child("allocatedResources"))
	for _, name := range podspec.ResourceNames(s.AllocatedResources) {
		key(name, path.Child("allocatedResources").Key(string(name)))
	}
	for _, name := range slices.Sorted(maps.Keys(s.AllocatedResourceStatuses)) {
		at := path.Child("allocatedResourceStatuses").Key(string(name))
		key(name, at)
		errs = append(errs, api.OneOf(at, s.AllocatedResourceStatuses[name],
			corev1.PersistentVolumeClaimControllerResizeInProgress, corev1.PersistentVolumeClaimControllerResizeInfeasible,
			corev1.PersistentVolumeClaimNodeResizePending, corev1.PersistentVolumeClaimNodeResizeInProgress,
			corev1.PersistentVolumeClaimNodeResizeInfeasible)...)
	}
	return errs
}
