package resource

import (
	"encoding/json"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	resourcev1 "k8s.io/api/resource/v1"
	"k8s.io/apimachinery/pkg/api/validation"
	metavalidation "k8s.io/apimachinery/pkg/apis/meta/v1/validation"
	utilvalidation "k8s.io/apimachinery/pkg/util/validation"
	"k8s.io/apimachinery/pkg/util/validation/field"
	"k8s.io/utils/ptr"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/podspec"
)

// The limits of claims and slices.
const (
	maxSelectors = 32
	maxRequests  = 32
	maxSubs      = 8
	maxDevices   = 128
	maxReserved  = 256
)

func validateClass(c *resourcev1.DeviceClass) field.ErrorList {
	at := field.NewPath("spec")
	errs := append(validateSelectors(c.Spec.Selectors, at.Child("selectors")),
		api.MaxItems(at.Child("config"), len(c.Spec.Config), resourcev1.DeviceConfigMaxSize)...)
	for i := range c.Spec.Config {
		errs = append(errs, validateConfiguration(&c.Spec.Config[i].DeviceConfiguration, at.Child("config").Index(i))...)
	}
	if n := c.Spec.ExtendedResourceName; n != nil {
		if !podspec.Extended(corev1.ResourceName(*n)) {
			errs = append(errs, field.Invalid(at.Child("extendedResourceName"), *n, "must be a valid extended resource name"))
		}
	}
	return errs
}

func validateSelectors(all []resourcev1.DeviceSelector, at *field.Path) field.ErrorList {
	errs := api.MaxItems(at, len(all), maxSelectors)
	for i, s := range all {
		if s.CEL == nil {
			errs = append(errs, field.Required(at.Index(i).Child("cel"), ""))
		} else if strings.TrimSpace(s.CEL.Expression) == "" {
			errs = append(errs, field.Required(at.Index(i).Child("cel", "expression"), ""))
		} else if len(s.CEL.Expression) > resourcev1.CELSelectorExpressionMaxLength {
			errs = append(errs, field.TooLong(at.Index(i).Child("cel", "expression"), "", resourcev1.CELSelectorExpressionMaxLength))
		}
	}
	return errs
}

func validateConfiguration(c *resourcev1.DeviceConfiguration, at *field.Path) field.ErrorList {
	if c.Opaque == nil {
		return field.ErrorList{field.Required(at.Child("opaque"), "")}
	}
	errs := api.ValidateDriverName(c.Opaque.Driver, at.Child("opaque", "driver"))
	return append(errs, validateObject(c.Opaque.Parameters.Raw, at.Child("opaque", "parameters"))...)
}

// validateObject checks the JSON that a driver reads or writes.
func validateObject(raw []byte, at *field.Path) field.ErrorList {
	var object map[string]any
	switch {
	case len(raw) == 0:
		return field.ErrorList{field.Required(at, "")}
	case len(raw) > resourcev1.OpaqueParametersMaxLength:
		return field.ErrorList{field.TooLong(at, "", resourcev1.OpaqueParametersMaxLength)}
	case json.Unmarshal(raw, &object) != nil || object == nil:
		return field.ErrorList{field.Invalid(at, "<value omitted>", "must be a valid JSON object")}
	}
	return nil
}

func validateLabel(name string, at *field.Path) field.ErrorList {
	if name == "" {
		return field.ErrorList{field.Required(at, "")}
	}
	return api.Invalid(at, name, utilvalidation.IsDNS1123Label(name))
}

func validateClaim(s *resourcev1.ResourceClaimSpec, at *field.Path) field.ErrorList {
	var errs field.ErrorList
	devices := at.Child("devices")
	seen := map[string]bool{}
	errs = append(errs, api.MaxItems(devices.Child("requests"), len(s.Devices.Requests), maxRequests)...)
	errs = append(errs, api.MaxItems(devices.Child("constraints"), len(s.Devices.Constraints), resourcev1.DeviceConstraintsMaxSize)...)
	errs = append(errs, api.MaxItems(devices.Child("config"), len(s.Devices.Config), resourcev1.DeviceConfigMaxSize)...)
	for i := range s.Devices.Requests {
		r := &s.Devices.Requests[i]
		requestAt := devices.Child("requests").Index(i)
		errs = append(errs, validateLabel(r.Name, requestAt.Child("name"))...)
		if r.Name != "" && seen[r.Name] {
			errs = append(errs, field.Duplicate(requestAt.Child("name"), r.Name))
		}
		seen[r.Name] = true
		errs = append(errs, validateRequest(r, requestAt)...)
		for _, sub := range r.FirstAvailable {
			seen[r.Name+"/"+sub.Name] = true
		}
	}
	for i, c := range s.Devices.Constraints {
		constraintAt := devices.Child("constraints").Index(i)
		errs = append(errs, validateNamed(c.Requests, seen, constraintAt.Child("requests"))...)
		if c.MatchAttribute != nil {
			errs = append(errs, validateAttributeName(string(*c.MatchAttribute), true, constraintAt.Child("matchAttribute"))...)
		}
		if c.DistinctAttribute != nil {
			errs = append(errs, validateAttributeName(string(*c.DistinctAttribute), true, constraintAt.Child("distinctAttribute"))...)
		} else if c.MatchAttribute == nil {
			errs = append(errs, field.Required(constraintAt, "must have matchAttribute or distinctAttribute"))
		}
	}
	for i := range s.Devices.Config {
		configAt := devices.Child("config").Index(i)
		errs = append(errs, validateNamed(s.Devices.Config[i].Requests, seen, configAt.Child("requests"))...)
		errs = append(errs, validateConfiguration(&s.Devices.Config[i].DeviceConfiguration, configAt)...)
	}
	return errs
}

// validateNamed checks that the referenced requests exist.
func validateNamed(names []string, known map[string]bool, at *field.Path) field.ErrorList {
	var errs field.ErrorList
	for i, n := range names {
		if !known[n] {
			errs = append(errs, field.Invalid(at.Index(i), n,
				"must be the name of a request in the claim or the name of a request and a subrequest separated by '/'"))
		}
		if slices.Contains(names[:i], n) {
			errs = append(errs, field.Duplicate(at.Index(i), n))
		}
	}
	return errs
}

func validateRequest(r *resourcev1.DeviceRequest, at *field.Path) field.ErrorList {
	switch {
	case r.Exactly == nil && len(r.FirstAvailable) == 0:
		return field.ErrorList{field.Required(at, "exactly one of `exactly` or `firstAvailable` is required")}
	case r.Exactly != nil && len(r.FirstAvailable) > 0:
		return field.ErrorList{field.Invalid(at, nil,
			"exactly one of `exactly` or `firstAvailable` is required, but multiple fields are set")}
	case r.Exactly != nil:
		e := r.Exactly
		return append(validateDeviceRequest(e.DeviceClassName, e.Selectors, e.AllocationMode, e.Count, at.Child("exactly")),
			validateTolerations(e.Tolerations, at.Child("exactly", "tolerations"))...)
	}
	errs := api.MaxItems(at.Child("firstAvailable"), len(r.FirstAvailable), maxSubs)
	seen := map[string]bool{}
	for i := range r.FirstAvailable {
		s := &r.FirstAvailable[i]
		subrequestAt := at.Child("firstAvailable").Index(i)
		errs = append(errs, validateLabel(s.Name, subrequestAt.Child("name"))...)
		if seen[s.Name] {
			errs = append(errs, field.Duplicate(subrequestAt.Child("name"), s.Name))
		}
		seen[s.Name] = true
		errs = append(errs, validateDeviceRequest(s.DeviceClassName, s.Selectors, s.AllocationMode, s.Count, subrequestAt)...)
		errs = append(errs, validateTolerations(s.Tolerations, subrequestAt.Child("tolerations"))...)
	}
	return errs
}

// validateDeviceRequest checks the device selectors and the number of devices in a
// request.
func validateDeviceRequest(
	class string, selectors []resourcev1.DeviceSelector, mode resourcev1.DeviceAllocationMode, count int64, at *field.Path,
) field.ErrorList {
	var errs field.ErrorList
	if class == "" {
		errs = append(errs, field.Required(at.Child("deviceClassName"), ""))
	} else {
		errs = append(errs, api.Invalid(at.Child("deviceClassName"), class, validation.NameIsDNSSubdomain(class, false))...)
	}
	errs = append(errs, validateSelectors(selectors, at.Child("selectors"))...)
	switch mode {
	case resourcev1.DeviceAllocationModeAll:
		if count != 0 {
			errs = append(errs, field.Invalid(at.Child("count"), count, "must not be specified when allocationMode is 'All'"))
		}
	case resourcev1.DeviceAllocationModeExactCount:
		if count <= 0 {
			errs = append(errs, field.Invalid(at.Child("count"), count, "must be greater than zero"))
		}
	default:
		errs = append(errs, field.NotSupported(at.Child("allocationMode"), mode, []resourcev1.DeviceAllocationMode{
			resourcev1.DeviceAllocationModeAll, resourcev1.DeviceAllocationModeExactCount,
		}))
	}
	return errs
}

func validateClaimStatus(c, old *resourcev1.ResourceClaim) field.ErrorList {
	errs := append(validateAllocation(c, old.Status.Allocation), validateDeviceStatuses(&c.Status)...)
	at := field.NewPath("status", "reservedFor")
	errs = append(errs, api.MaxItems(at, len(c.Status.ReservedFor), maxReserved)...)
	if len(c.Status.ReservedFor) > 0 && c.Status.Allocation == nil {
		errs = append(errs, field.Forbidden(at, "may not be specified when `allocated` is not set"))
	}
	seen := map[string]bool{}
	for i, r := range c.Status.ReservedFor {
		itemAt := at.Index(i)
		for _, f := range []struct{ name, is string }{{"resource", r.Resource}, {"name", r.Name}, {"uid", string(r.UID)}} {
			errs = append(errs, api.Required(itemAt.Child(f.name), f.is)...)
		}
		if seen[string(r.UID)] {
			errs = append(errs, field.Duplicate(itemAt.Child("uid"), r.UID))
		}
		seen[string(r.UID)] = true
	}
	return errs
}

func validatePool(name string, at *field.Path) (errs field.ErrorList) {
	if name == "" {
		return api.Required(at, name)
	}
	if len(name) > resourcev1.PoolNameMaxLength {
		errs = append(errs, field.TooLong(at, "", resourcev1.PoolNameMaxLength))
	}
	for part := range strings.SplitSeq(name, "/") {
		errs = append(errs, api.Invalid(at, part, utilvalidation.IsDNS1123Subdomain(part))...)
	}
	return errs
}

func validateSlice(s *resourcev1.ResourceSlice) field.ErrorList {
	p := &s.Spec
	at := field.NewPath("spec")
	errs := api.ValidateDriverName(p.Driver, at.Child("driver"))
	pool := at.Child("pool")
	errs = append(errs, validatePool(p.Pool.Name, pool.Child("name"))...)
	if p.Pool.ResourceSliceCount <= 0 {
		errs = append(errs, field.Invalid(pool.Child("resourceSliceCount"), p.Pool.ResourceSliceCount, "must be greater than zero"))
	}
	if p.Pool.Generation < 0 {
		errs = append(errs, field.Invalid(pool.Child("generation"), p.Pool.Generation, "must be greater than or equal to zero"))
	}
	places := 0
	for _, set := range []bool{p.NodeName != nil, p.NodeSelector != nil, p.AllNodes != nil &&
		*p.AllNodes, p.PerDeviceNodeSelection != nil && *p.PerDeviceNodeSelection} {
		if set {
			places++
		}
	}
	const which = "exactly one of `nodeName`, `nodeSelector`, `allNodes`, `perDeviceNodeSelection` is required"
	if places == 0 {
		errs = append(errs, field.Required(at, which))
	} else if places > 1 {
		errs = append(errs, field.Invalid(at, nil, which+", but multiple fields are set"))
	}
	if p.NodeName != nil {
		errs = append(errs, api.Invalid(at.Child("nodeName"), *p.NodeName, validation.NameIsDNSSubdomain(*p.NodeName, false))...)
	}
	errs = append(errs, validatePlace(p.NodeSelector, p.AllNodes, at)...)
	if p.NodeSelector != nil && len(p.NodeSelector.NodeSelectorTerms) > 1 {
		errs = append(errs, field.TooMany(at.Child("nodeSelector", "nodeSelectorTerms"), len(p.NodeSelector.NodeSelectorTerms), 1))
	}
	errs = append(errs, unsetOrTrue(p.PerDeviceNodeSelection, at.Child("perDeviceNodeSelection"))...)
	errs = append(errs, validateCounterSets(p, at)...)
	most := maxDevices
	if slices.ContainsFunc(p.Devices, func(d resourcev1.Device) bool { return len(d.Taints)+len(d.ConsumesCounters) > 0 }) {
		most = resourcev1.ResourceSliceMaxDevicesWithAdvancedFeatures
	}
	errs = append(errs, api.MaxItems(at.Child("devices"), len(p.Devices), most)...)
	seen := map[string]bool{}
	for i := range p.Devices {
		d := &p.Devices[i]
		deviceAt := at.Child("devices").Index(i)
		errs = append(errs, validateLabel(d.Name, deviceAt.Child("name"))...)
		if d.Name != "" && seen[d.Name] {
			errs = append(errs, field.Duplicate(deviceAt.Child("name"), d.Name))
		}
		seen[d.Name] = true
		errs = append(errs, validateDevice(d, ptr.Deref(p.PerDeviceNodeSelection, false), deviceAt)...)
		for j, t := range d.Taints {
			errs = append(errs, validateTaint(t, deviceAt.Child("taints").Index(j))...)
		}
	}
	return errs
}

func validateTaint(t resourcev1.DeviceTaint, at *field.Path) field.ErrorList {
	errs := append(metavalidation.ValidateLabelName(t.Key, at.Child("key")),
		api.Invalid(at.Child("value"), t.Value, utilvalidation.IsValidLabelValue(t.Value))...)
	if t.Effect == "" {
		return append(errs, field.Required(at.Child("effect"), ""))
	}
	return append(errs, api.OneOf(at.Child("effect"), t.Effect,
		resourcev1.DeviceTaintEffectNoExecute, resourcev1.DeviceTaintEffectNoSchedule, resourcev1.DeviceTaintEffectNone)...)
}

func validateSliceUpdate(s, old *resourcev1.ResourceSlice) field.ErrorList {
	at := field.NewPath("spec")
	var errs field.ErrorList
	for _, f := range []struct {
		at      *field.Path
		is, was any
	}{
		{at.Child("nodeName"), s.Spec.NodeName, old.Spec.NodeName},
		{at.Child("driver"), s.Spec.Driver, old.Spec.Driver},
		{at.Child("pool", "name"), s.Spec.Pool.Name, old.Spec.Pool.Name},
	} {
		errs = append(errs, validation.ValidateImmutableField(f.is, f.was, f.at)...)
	}
	return errs
}
