package resource

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	resourcev1 "k8s.io/api/resource/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	"k8s.io/apimachinery/pkg/api/validation"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/validation/field"
	"k8s.io/utils/ptr"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/podspec"
)

// DeviceClass returns the definition of the DeviceClass kind.
func DeviceClass() *api.Kind {
	return api.WithSpec(&api.Kind{
		Group: resourcev1.GroupName, Version: "v1", Kind: "DeviceClass",
		Resource: "deviceclasses", Singular: "deviceclass",
		Verbs:               api.AllVerbs(),
		DeleteAnswersObject: true,
		New:                 func() api.Object { return &resourcev1.DeviceClass{} },
		Validate:            api.Check(validateClass),
		Columns:             []metav1.TableColumnDefinition{api.NameColumn(), api.AgeColumn()},
		Cells: api.Row(func(c *resourcev1.DeviceClass, now time.Time) []any {
			return []any{c.Name, api.Age(c.CreationTimestamp, now)}
		}),
	}, func(c *resourcev1.DeviceClass) any { return &c.Spec })
}

// ResourceClaim returns the definition of the ResourceClaim kind.
func ResourceClaim() *api.Kind {
	k := api.WithStatus(&api.Kind{
		Group: resourcev1.GroupName, Version: "v1", Kind: "ResourceClaim",
		Resource: "resourceclaims", Singular: "resourceclaim",
		StatusKeepsMeta:     true,
		Namespaced:          true,
		Verbs:               api.AllVerbs(),
		DeleteAnswersObject: true,
		New:                 func() api.Object { return &resourcev1.ResourceClaim{} },
		Default: api.On(func(c *resourcev1.ResourceClaim) {
			defaultClaim(&c.Spec)
			if a := c.Status.Allocation; a != nil {
				for _, r := range a.Devices.Results {
					defaultTolerations(r.Tolerations)
				}
			}
		}),
		Validate: api.Check(func(c *resourcev1.ResourceClaim) field.ErrorList {
			return validateClaim(&c.Spec, field.NewPath("spec"))
		}),
		ValidateCreate: api.Check(func(c *resourcev1.ResourceClaim) field.ErrorList {
			return compileClaim(&c.Spec, field.NewPath("spec"))
		}),
		ValidateUpdate: api.CheckPair(func(c, old *resourcev1.ResourceClaim) field.ErrorList {
			if equality.Semantic.DeepEqual(c.Spec, old.Spec) {
				return nil
			}
			return field.ErrorList{field.Invalid(field.NewPath("spec"), c.Spec, "field is immutable")}
		}),
		ValidateStatus: api.CheckPair(validateClaimStatus),
		Columns: []metav1.TableColumnDefinition{
			api.NameColumn(),
			api.TextColumn("State", "What has happened to the claim: pending, allocated, reserved, deleted."),
			api.AgeColumn(),
		},
		Cells: api.Row(func(c *resourcev1.ResourceClaim, now time.Time) []any {
			return []any{c.Name, claimState(c), api.Age(c.CreationTimestamp, now)}
		}),
	}, func(c *resourcev1.ResourceClaim) *resourcev1.ResourceClaimSpec { return &c.Spec },
		func(c *resourcev1.ResourceClaim) *resourcev1.ResourceClaimStatus { return &c.Status })
	k.SpecOf = nil // the spec is immutable
	k.OnStatus = api.OnPair(func(c, old *resourcev1.ResourceClaim) {
		c.Spec = *old.Spec.DeepCopy()
		c.Status.Devices = slices.DeleteFunc(c.Status.Devices, func(d resourcev1.AllocatedDeviceStatus) bool {
			return allocated(&old.Status, &d) && !allocated(&c.Status, &d)
		})
	})
	return k
}

func claimState(c *resourcev1.ResourceClaim) string {
	var states []string
	if c.DeletionTimestamp != nil {
		states = append(states, "deleted")
	}
	if c.Status.Allocation != nil {
		states = append(states, "allocated")
	} else if c.DeletionTimestamp == nil {
		states = append(states, "pending")
	}
	if len(c.Status.ReservedFor) > 0 {
		states = append(states, "reserved")
	}
	return strings.Join(states, ",")
}

// ResourceClaimTemplate returns the definition of the ResourceClaimTemplate kind.
func ResourceClaimTemplate() *api.Kind {
	return &api.Kind{
		Group: resourcev1.GroupName, Version: "v1", Kind: "ResourceClaimTemplate",
		Resource: "resourceclaimtemplates", Singular: "resourceclaimtemplate",
		Namespaced:          true,
		Verbs:               api.AllVerbs(),
		DeleteAnswersObject: true,
		New:                 func() api.Object { return &resourcev1.ResourceClaimTemplate{} },
		Default:             api.On(func(t *resourcev1.ResourceClaimTemplate) { defaultClaim(&t.Spec.Spec) }),
		Validate: api.Check(func(t *resourcev1.ResourceClaimTemplate) field.ErrorList {
			return append(podspec.ValidateClaimMetadata(&t.Spec.ObjectMeta, field.NewPath("spec", "metadata")),
				validateClaim(&t.Spec.Spec, field.NewPath("spec", "spec"))...)
		}),
		ValidateCreate: api.Check(func(t *resourcev1.ResourceClaimTemplate) field.ErrorList {
			return compileClaim(&t.Spec.Spec, field.NewPath("spec", "spec"))
		}),
		ValidateUpdate: api.CheckPair(func(t, old *resourcev1.ResourceClaimTemplate) field.ErrorList {
			return validation.ValidateImmutableField(t.Spec, old.Spec, field.NewPath("spec"))
		}),
		Columns: []metav1.TableColumnDefinition{api.NameColumn(), api.AgeColumn()},
		Cells: api.Row(func(t *resourcev1.ResourceClaimTemplate, now time.Time) []any {
			return []any{t.Name, api.Age(t.CreationTimestamp, now)}
		}),
	}
}

// ResourceSlice returns the definition of the ResourceSlice kind.
func ResourceSlice() *api.Kind {
	doc := resourcev1.ResourceSliceSpec{}.SwaggerDoc()
	return api.WithSpec(&api.Kind{
		Group: resourcev1.GroupName, Version: "v1", Kind: "ResourceSlice",
		Resource: "resourceslices", Singular: "resourceslice",
		Verbs:               api.AllVerbs(),
		DeleteAnswersObject: true,
		New:                 func() api.Object { return &resourcev1.ResourceSlice{} },
		Default: api.On(func(s *resourcev1.ResourceSlice) {
			for i := range s.Spec.Devices {
				for name, a := range s.Spec.Devices[i].Attributes { // lists of values are an alpha feature
					a.BoolValues = nil
					a.IntValues = nil
					a.StringValues = nil
					a.VersionValues = nil
					s.Spec.Devices[i].Attributes[name] = a
				}
			}
		}),
		OnCreate: api.On(func(s *resourcev1.ResourceSlice) { dateTaints(s, &resourcev1.ResourceSlice{}) }),
		OnUpdate: api.OnPair(dateTaints),
		Warn: api.Warn(func(s, _ *resourcev1.ResourceSlice) []string {
			if name := s.Spec.Driver; name != strings.ToLower(name) {
				return []string{fmt.Sprintf("spec.driver: driver names should be lowercase; %q contains uppercase characters", name)}
			}
			return nil
		}),
		Validate:       api.Check(validateSlice),
		ValidateUpdate: api.CheckPair(validateSliceUpdate),
		Columns: []metav1.TableColumnDefinition{
			api.NameColumn(),
			api.TextColumn("Node", doc["nodeName"]),
			api.TextColumn("Driver", doc["driver"]),
			api.TextColumn("Pool", doc["pool"]),
			api.AgeColumn(),
		},
		Cells: api.Row(func(s *resourcev1.ResourceSlice, now time.Time) []any {
			return []any{s.Name, nodeName(s), s.Spec.Driver, s.Spec.Pool.Name, api.Age(s.CreationTimestamp, now)}
		}),
		FieldNames: []string{"spec.nodeName", "spec.driver", "spec.pool.name"},
		Fields: api.Of(func(s *resourcev1.ResourceSlice) map[string]string {
			return map[string]string{"spec.nodeName": nodeName(s), "spec.driver": s.Spec.Driver, "spec.pool.name": s.Spec.Pool.Name}
		}),
	}, func(s *resourcev1.ResourceSlice) any { return &s.Spec })
}

// dateTaints sets the missing times of a slice's taints, from which tolerations count. A taint that the old slice has too keeps its time.
func dateTaints(s, old *resourcev1.ResourceSlice) {
	added := map[[4]string]*metav1.Time{}
	identify := func(device string, t *resourcev1.DeviceTaint) [4]string {
		return [4]string{device, t.Key, t.Value, string(t.Effect)}
	}
	for _, d := range old.Spec.Devices {
		for i := range d.Taints {
			added[identify(d.Name, &d.Taints[i])] = d.Taints[i].TimeAdded.DeepCopy()
		}
	}
	now := metav1.NewTime(time.Now().Truncate(time.Second))
	for _, d := range s.Spec.Devices {
		for i := range d.Taints {
			t := &d.Taints[i]
			t.TimeAdded = cmp.Or(t.TimeAdded, added[identify(d.Name, t)], now.DeepCopy())
		}
	}
}

func nodeName(s *resourcev1.ResourceSlice) string {
	return ptr.Deref(s.Spec.NodeName, "")
}

func defaultClaim(s *resourcev1.ResourceClaimSpec) {
	mode := func(m *resourcev1.DeviceAllocationMode, count *int64) {
		if *m == "" {
			*m = resourcev1.DeviceAllocationModeExactCount
		}
		if *m == resourcev1.DeviceAllocationModeExactCount && *count == 0 {
			*count = 1
		}
	}
	for i := range s.Devices.Requests {
		r := &s.Devices.Requests[i]
		if r.Exactly != nil {
			mode(&r.Exactly.AllocationMode, &r.Exactly.Count)
			defaultTolerations(r.Exactly.Tolerations)
		}
		for j := range r.FirstAvailable {
			mode(&r.FirstAvailable[j].AllocationMode, &r.FirstAvailable[j].Count)
			defaultTolerations(r.FirstAvailable[j].Tolerations)
		}
	}
}

func defaultTolerations(all []resourcev1.DeviceToleration) {
	for i := range all {
		all[i].Operator = cmp.Or(all[i].Operator, resourcev1.DeviceTolerationOpEqual)
	}
}
