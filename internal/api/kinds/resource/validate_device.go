package resource

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	resourcev1 "k8s.io/api/resource/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	"k8s.io/apimachinery/pkg/api/validate/content"
	metavalidation "k8s.io/apimachinery/pkg/apis/meta/v1/validation"
	utilvalidation "k8s.io/apimachinery/pkg/util/validation"
	"k8s.io/apimachinery/pkg/util/validation/field"
	"k8s.io/apimachinery/pkg/util/version"
	"k8s.io/utils/ptr"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/podspec"
)

const (
	maxValidValues = 10
	maxCounters    = resourcev1.ResourceSliceMaxCountersPerCounterSet
)

// validateDevice checks a device of a slice, except for its name and the single taints. ownPlace means that each device of
// the slice names its nodes.
func validateDevice(d *resourcev1.Device, ownPlace bool, at *field.Path) field.ErrorList {
	errs := slices.Concat(
		api.MaxItems(at, len(d.Attributes)+len(d.Capacity), resourcev1.ResourceSliceMaxAttributesAndCapacitiesPerDevice),
		api.MaxItems(at.Child("taints"), len(d.Taints), resourcev1.DeviceTaintsMaxLength),
		validateBinding(d.BindingConditions, d.BindingFailureConditions, at), validatePlace(d.NodeSelector, d.AllNodes, at))
	for _, name := range slices.Sorted(maps.Keys(d.Attributes)) {
		attributeAt := at.Child("attributes").Key(string(name))
		errs = append(errs, validateAttributeName(string(name), attributeAt)...)
		errs = append(errs, validateAttribute(d.Attributes[name], attributeAt)...)
	}
	for _, name := range slices.Sorted(maps.Keys(d.Capacity)) {
		capacityAt := at.Child("capacity").Key(string(name))
		c := d.Capacity[name]
		errs = append(errs, validateAttributeName(string(name), capacityAt)...)
		if c.RequestPolicy != nil && !ptr.Deref(d.AllowMultipleAllocations, false) {
			errs = append(errs, field.Forbidden(capacityAt.Child("requestPolicy"), "allowMultipleAllocations must be true"))
		} else if why := policyFault(c.RequestPolicy, c.Value); why != "" {
			errs = append(errs, field.Invalid(capacityAt.Child("requestPolicy"), field.OmitValueType{}, why))
		}
	}
	for i, c := range d.ConsumesCounters {
		errs = append(errs, api.MaxItems(at.Child("consumesCounters").Index(i).Child("counters"), len(c.Counters), maxCounters)...)
	}
	if d.NodeName != nil {
		errs = append(errs, api.Invalid(at.Child("nodeName"), *d.NodeName, utilvalidation.IsDNS1123Subdomain(*d.NodeName))...)
	}
	switch n := count(d.NodeName != nil, d.NodeSelector != nil, d.AllNodes != nil); {
	case ownPlace && n != 1:
		errs = append(errs, field.Required(at, "exactly one of `nodeName`, `nodeSelector` and `allNodes` is required"))
	case !ownPlace && n > 0:
		errs = append(errs, field.Forbidden(at, "`nodeName`, `nodeSelector` and `allNodes` require `perDeviceNodeSelection`"))
	}
	return errs
}

// count returns how many of the conditions hold.
func count(all ...bool) int { return len(slices.DeleteFunc(all, func(is bool) bool { return !is })) }

func validatePlace(selector *corev1.NodeSelector, all *bool, at *field.Path) field.ErrorList {
	errs := unsetOrTrue(all, at.Child("allNodes"))
	if selector != nil {
		errs = append(errs, podspec.ValidateNodeSelector(selector, at.Child("nodeSelector"))...)
	}
	return errs
}

func unsetOrTrue(value *bool, at *field.Path) field.ErrorList {
	if !ptr.Deref(value, true) {
		return field.ErrorList{field.Invalid(at, false, "must be either unset or set to true")}
	}
	return nil
}

// validateAttributeName checks the name of an attribute or capacity: an identifier, optionally after a driver's name.
func validateAttributeName(name string, at *field.Path) (errs field.ErrorList) {
	if domain, id, ok := strings.Cut(name, "/"); ok {
		errs = api.ValidateDriverName(domain, at)
		name = id
	}
	if len(name) > resourcev1.DeviceMaxIDLength {
		errs = append(errs, field.TooLong(at, "", resourcev1.DeviceMaxIDLength))
	}
	return append(errs, api.Invalid(at, name, content.IsCIdentifier(name))...)
}

func validateAttribute(a resourcev1.DeviceAttribute, at *field.Path) (errs field.ErrorList) {
	if len(ptr.Deref(cmp.Or(a.StringValue, a.VersionValue), "")) > resourcev1.DeviceAttributeMaxValueLength {
		errs = append(errs, field.TooLong(at, "", resourcev1.DeviceAttributeMaxValueLength))
	}
	if text := a.VersionValue; text != nil {
		if v, err := version.ParseSemantic(*text); err != nil || v.String() != *text {
			errs = append(errs, field.Invalid(at.Child("version"), *text, "must be a semantic version, such as 1.2.3"))
		}
	}
	return errs
}

// policyFault returns what is wrong with the policy for shares of a capacity, or "".
func policyFault(p *resourcev1.CapacityRequestPolicy, capacity resource.Quantity) string {
	switch {
	case p == nil:
		return ""
	case len(p.ValidValues) == 0 && p.ValidRange == nil:
		return ""
	case len(p.ValidValues) > 0 && p.ValidRange != nil:
		return "may not have both validValues and validRange"
	case p.Default == nil:
		return "must have a default"
	case p.ValidRange != nil:
		return rangeFault(p.ValidRange, *p.Default, capacity)
	case len(p.ValidValues) > maxValidValues:
		return "has too many validValues"
	case !slices.ContainsFunc(p.ValidValues, p.Default.Equal):
		return "the default must be one of validValues"
	}
	for i, q := range p.ValidValues {
		ascends := i == 0 || q.Cmp(p.ValidValues[i-1]) > 0
		if q.Cmp(capacity) > 0 || !ascends {
			return "validValues must ascend, and not exceed the capacity"
		}
	}
	return ""
}

func rangeFault(r *resourcev1.CapacityRequestPolicyRange, usual, capacity resource.Quantity) string {
	most := ptr.Deref(r.Max, capacity)
	minFits := r.Min != nil && r.Min.Cmp(usual) <= 0 && r.Min.Cmp(capacity) <= 0
	maxFits := true
	if r.Max != nil {
		maxFits = usual.Cmp(most) <= 0 && most.Cmp(capacity) <= 0
	}
	if !minFits || !maxFits {
		return "min, default, max and the capacity must ascend"
	}
	if r.Step == nil {
		return ""
	}
	least := r.Min.MilliValue()
	step := r.Step.MilliValue()
	stepFits := step > 0 && least+step <= capacity.MilliValue()
	reaches := func(q *resource.Quantity) bool { return q == nil || (q.MilliValue()-least)%step == 0 }
	if !stepFits || !reaches(&usual) || !reaches(r.Max) {
		return "step must be positive, fit into the capacity, and lead from min to default and max"
	}
	return ""
}

// validateBinding checks the conditions for binding a device. Either both lists are set or neither.
func validateBinding(success, failure []string, at *field.Path) (errs field.ErrorList) {
	seen := map[string]bool{}
	for i, all := range [][]string{success, failure} {
		list := at.Child([]string{"bindingConditions", "bindingFailureConditions"}[i])
		if len(all) == 0 && len(success)+len(failure) > 0 {
			errs = append(errs, field.Required(list, "bindingConditions and bindingFailureConditions require each other"))
		}
		for j, name := range all {
			errs = append(errs, metavalidation.ValidateLabelName(name, list.Index(j))...)
			if seen[name] {
				errs = append(errs, field.Duplicate(list.Index(j), name))
			}
			seen[name] = true
		}
	}
	return errs
}

func validateTolerations(all []resourcev1.DeviceToleration, at *field.Path) (errs field.ErrorList) {
	for i, t := range all {
		itemAt := at.Index(i)
		errs = append(errs, api.Invalid(itemAt.Child("value"), t.Value, utilvalidation.IsValidLabelValue(t.Value))...)
		if t.Operator == resourcev1.DeviceTolerationOpExists && t.Value != "" {
			errs = append(errs, field.Invalid(itemAt.Child("value"), t.Value, "must be empty for operator `Exists`"))
		}
	}
	return errs
}
