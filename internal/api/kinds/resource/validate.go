package resource

import (
	"context"
	"encoding/json"
	"iter"
	"slices"
	"strings"

	resourcev1 "k8s.io/api/resource/v1"
	"k8s.io/apimachinery/pkg/api/operation"
	"k8s.io/apimachinery/pkg/api/validation"
	metavalidation "k8s.io/apimachinery/pkg/apis/meta/v1/validation"
	utilvalidation "k8s.io/apimachinery/pkg/util/validation"
	"k8s.io/apimachinery/pkg/util/validation/field"
	"k8s.io/utils/ptr"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/deviceclaims"
	"github.com/wherry-project/wherry/internal/api/expression"
)

// generated runs a validation that k8s.io/api generates from the tags of its types: limits of lists, duplicates, enumerations and
// some formats. The rest of this package checks what the tags do not express.
func generated[T any](
	validate func(context.Context, operation.Operation, *field.Path, *T, *T) field.ErrorList, obj *T, at *field.Path,
) field.ErrorList {
	op := operation.Operation{Type: operation.Create, Options: map[string]bool{"DRAPartitionableDevicesType": false}}
	return validate(context.TODO(), op, at, obj, nil) // the rules do not block
}

// tooLarge reports whether a list is above its limit. Its items are then not checked, which could take long.
func tooLarge(errs field.ErrorList) bool {
	return slices.ContainsFunc(errs, func(e *field.Error) bool { return e.Type == field.ErrorTypeTooMany })
}

func validateClass(c *resourcev1.DeviceClass) field.ErrorList {
	at := field.NewPath("spec")
	errs := generated(resourcev1.Validate_DeviceClassSpec, &c.Spec, at)
	if tooLarge(errs) {
		return errs
	}
	malformed := validateSelectors(c.Spec.Selectors, at.Child("selectors"))
	if len(malformed) == 0 {
		malformed = compileSelectors(c.Spec.Selectors, at.Child("selectors"))
	}
	errs = append(errs, malformed...)
	for i := range c.Spec.Config {
		errs = append(errs, validateConfiguration(&c.Spec.Config[i].DeviceConfiguration, at.Child("config").Index(i))...)
	}
	return errs
}

func validateSelectors(all []resourcev1.DeviceSelector, at *field.Path) (errs field.ErrorList) {
	for i, s := range all {
		at := at.Index(i).Child("cel")
		switch {
		case s.CEL == nil:
			errs = append(errs, field.Required(at, ""))
		case strings.TrimSpace(s.CEL.Expression) == "":
			errs = append(errs, field.Required(at.Child("expression"), ""))
		case len(s.CEL.Expression) > resourcev1.CELSelectorExpressionMaxLength:
			errs = append(errs, field.TooLong(at.Child("expression"), "", resourcev1.CELSelectorExpressionMaxLength))
		}
	}
	return errs
}

// compileSelectors checks the expressions of selectors that validateSelectors has accepted.
func compileSelectors(all []resourcev1.DeviceSelector, at *field.Path) (errs field.ErrorList) {
	for i, s := range all {
		at := at.Index(i).Child("cel", "expression")
		problem, tooComplex := expression.DeviceSelectorProblem(s.CEL.Expression)
		if problem != "" {
			errs = append(errs, field.Invalid(at, s.CEL.Expression, problem))
		} else if tooComplex {
			errs = append(errs, field.Forbidden(at, "too complex, exceeds cost limit"))
		}
	}
	return errs
}

// compileClaim checks the expressions of a new claim's spec. A spec cannot be changed, so updates need not compile them.
func compileClaim(s *resourcev1.ResourceClaimSpec, at *field.Path) (errs field.ErrorList) {
	if len(validateClaim(s, at)) > 0 {
		return nil
	}
	requestsAt := at.Child("devices", "requests")
	if costly := checkSteps(s, requestsAt); costly != nil {
		return field.ErrorList{costly}
	}
	for at, selectors := range selectorsOf(s, requestsAt) {
		errs = append(errs, compileSelectors(selectors, at)...)
	}
	return errs
}

// checkSteps refuses the selectors of a claim if compiling or evaluating them could exhaust the server.
func checkSteps(s *resourcev1.ResourceClaimSpec, requestsAt *field.Path) *field.Error {
	sum := 0
	for at, selectors := range selectorsOf(s, requestsAt) {
		for i, selector := range selectors {
			at := at.Index(i).Child("cel", "expression")
			steps, err := expression.SelectorSteps(selector.CEL.Expression)
			if err != nil {
				return field.Invalid(at, selector.CEL.Expression, err.Error())
			}
			sum += steps
			if sum > expression.MaxSelectorSteps {
				return field.Forbidden(at, "too complex, exceeds cost limit")
			}
		}
	}
	return nil
}

// selectorsOf yields each list of selectors in a claim, with its path.
func selectorsOf(s *resourcev1.ResourceClaimSpec, requestsAt *field.Path) iter.Seq2[*field.Path, []resourcev1.DeviceSelector] {
	return func(yield func(*field.Path, []resourcev1.DeviceSelector) bool) {
		for i, r := range s.Devices.Requests {
			at := requestsAt.Index(i)
			if r.Exactly != nil && !yield(at.Child("exactly", "selectors"), r.Exactly.Selectors) {
				return
			}
			for j, sub := range r.FirstAvailable {
				if !yield(at.Child("firstAvailable").Index(j).Child("selectors"), sub.Selectors) {
					return
				}
			}
		}
	}
}

func validateConfiguration(c *resourcev1.DeviceConfiguration, at *field.Path) field.ErrorList {
	if c.Opaque == nil {
		return field.ErrorList{field.Required(at.Child("opaque"), "")}
	}
	return validateObject(c.Opaque.Parameters.Raw, at.Child("opaque", "parameters"))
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
	errs := generated(resourcev1.Validate_ResourceClaimSpec, s, at)
	if tooLarge(errs) {
		return errs
	}
	devices := at.Child("devices")
	seen := map[string]bool{}
	for i := range s.Devices.Requests {
		r := &s.Devices.Requests[i]
		requestAt := devices.Child("requests").Index(i)
		errs = append(errs, validateLabel(r.Name, requestAt.Child("name"))...)
		seen[r.Name] = true
		errs = append(errs, validateRequest(r, requestAt)...)
		for _, sub := range r.FirstAvailable {
			seen[r.Name+"/"+sub.Name] = true
		}
	}
	for i, c := range s.Devices.Constraints {
		constraintAt := devices.Child("constraints").Index(i)
		errs = append(errs, validateNamed(c.Requests, seen, constraintAt.Child("requests"))...)
		if c.MatchAttribute == nil && c.DistinctAttribute == nil {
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
		at := at.Child("exactly")
		errs := api.Required(at.Child("deviceClassName"), e.DeviceClassName)
		if len(errs) == 0 {
			errs = api.Invalid(at.Child("deviceClassName"), e.DeviceClassName, validation.NameIsDNSSubdomain(e.DeviceClassName, false))
		}
		return append(errs, validateAlternative(&deviceclaims.Alternatives(r)[0], at)...)
	}
	var errs field.ErrorList
	for i := range r.FirstAvailable {
		at := at.Child("firstAvailable").Index(i)
		errs = append(errs, validateLabel(r.FirstAvailable[i].Name, at.Child("name"))...)
		errs = append(errs, validateAlternative(&r.FirstAvailable[i], at)...)
	}
	return errs
}

// validateAlternative checks the selectors, the number of devices and the tolerations in a request or subrequest.
func validateAlternative(a *resourcev1.DeviceSubRequest, at *field.Path) field.ErrorList {
	errs := append(validateSelectors(a.Selectors, at.Child("selectors")), validateTolerations(a.Tolerations, at.Child("tolerations"))...)
	switch {
	case a.AllocationMode == resourcev1.DeviceAllocationModeAll && a.Count != 0:
		errs = append(errs, field.Invalid(at.Child("count"), a.Count, "must not be specified when allocationMode is 'All'"))
	case a.AllocationMode == resourcev1.DeviceAllocationModeExactCount && a.Count <= 0:
		errs = append(errs, field.Invalid(at.Child("count"), a.Count, "must be greater than zero"))
	}
	return errs
}

func validateClaimStatus(c, old *resourcev1.ResourceClaim) field.ErrorList {
	errs := generated(resourcev1.Validate_ResourceClaimStatus, &c.Status, field.NewPath("status"))
	if tooLarge(errs) {
		return errs
	}
	errs = slices.Concat(errs, validateAllocation(c, old.Status.Allocation), validateDeviceStatuses(&c.Status))
	at := field.NewPath("status", "reservedFor")
	if len(c.Status.ReservedFor) > 0 && c.Status.Allocation == nil {
		errs = append(errs, field.Forbidden(at, "may not be specified when `allocated` is not set"))
	}
	for i, r := range c.Status.ReservedFor {
		itemAt := at.Index(i)
		for _, f := range []struct{ name, is string }{{"resource", r.Resource}, {"name", r.Name}, {"uid", string(r.UID)}} {
			errs = append(errs, api.Required(itemAt.Child(f.name), f.is)...)
		}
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
	errs := append(generated(resourcev1.Validate_ResourceSliceSpec, p, at), api.ValidateDriverName(p.Driver, at.Child("driver"))...)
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
	if len(p.SharedCounters) > 0 && len(p.Devices) > 0 {
		errs = append(errs, field.Invalid(at, "", "only one of `sharedCounters` or `devices` is allowed"))
	}
	for i, set := range p.SharedCounters {
		errs = append(errs, api.MaxItems(at.Child("sharedCounters").Index(i).Child("counters"), len(set.Counters), maxCounters)...)
	}
	most := resourcev1.ResourceSliceMaxDevices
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
	return append(metavalidation.ValidateLabelName(t.Key, at.Child("key")),
		api.Invalid(at.Child("value"), t.Value, utilvalidation.IsValidLabelValue(t.Value))...)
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
