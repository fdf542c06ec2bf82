package resource

import (
	"slices"

	resourcev1 "k8s.io/api/resource/v1"
	apivalidation "k8s.io/apimachinery/pkg/api/validation"
	metavalidation "k8s.io/apimachinery/pkg/apis/meta/v1/validation"
	utilvalidation "k8s.io/apimachinery/pkg/util/validation"
	"k8s.io/apimachinery/pkg/util/validation/field"
	"k8s.io/utils/ptr"

	"github.com/wherry-project/wherry/internal/api"
)

// validateAllocation checks the allocation of a claim. An allocation can be added or removed, but not changed.
func validateAllocation(c *resourcev1.ResourceClaim, old *resourcev1.AllocationResult) field.ErrorList {
	a := c.Status.Allocation
	at := field.NewPath("status", "allocation")
	switch {
	case a == nil:
		return nil
	case old != nil:
		return apivalidation.ValidateImmutableField(a, old, at)
	}
	requests := map[string]bool{}
	for _, r := range c.Spec.Devices.Requests {
		requests[r.Name] = true
		for _, sub := range r.FirstAvailable {
			requests[r.Name+"/"+sub.Name] = true
		}
	}
	results := at.Child("devices", "results")
	errs := validatePlace(a.NodeSelector, nil, at)
	for i, r := range a.Devices.Results {
		resultAt := results.Index(i)
		errs = append(errs, slices.Concat(validateNamed([]string{r.Request}, requests, resultAt.Child("request")),
			validateLabel(r.Device, resultAt.Child("device")),
			validateBinding(r.BindingConditions, r.BindingFailureConditions, resultAt),
			validateTolerations(r.Tolerations, resultAt.Child("tolerations")))...)
	}
	for i, config := range a.Devices.Config {
		configAt := at.Child("devices", "config").Index(i)
		errs = append(errs, slices.Concat(
			validateNamed(config.Requests, requests, configAt.Child("requests")),
			validateConfiguration(&config.DeviceConfiguration, configAt))...)
	}
	return errs
}

// allocated reports whether a claim's allocation has the device that d describes.
func allocated(s *resourcev1.ResourceClaimStatus, d *resourcev1.AllocatedDeviceStatus) bool {
	if s.Allocation == nil || len(s.Allocation.Devices.Results) > resourcev1.AllocationResultsMaxSize {
		return false
	}
	return slices.ContainsFunc(s.Allocation.Devices.Results, func(r resourcev1.DeviceRequestAllocationResult) bool {
		return r.Driver == d.Driver && r.Pool == d.Pool && r.Device == d.Device && ptr.Equal((*string)(r.ShareID), d.ShareID)
	})
}

// validateDeviceStatuses checks what drivers report about the devices of a claim.
func validateDeviceStatuses(s *resourcev1.ResourceClaimStatus) (errs field.ErrorList) {
	for i, d := range s.Devices {
		at := field.NewPath("status", "devices").Index(i)
		if !allocated(s, &d) {
			errs = append(errs, field.Invalid(at, d.Device, "must be an allocated device in the claim"))
		}
		errs = append(errs, api.MaxItems(at.Child("conditions"), len(d.Conditions), resourcev1.AllocatedDeviceStatusMaxConditions)...)
		errs = append(errs, metavalidation.ValidateConditions(d.Conditions, at.Child("conditions"))...)
		if d.Data != nil && len(d.Data.Raw) > 0 {
			errs = append(errs, validateObject(d.Data.Raw, at.Child("data"))...)
		}
		for j, ip := range ptr.Deref(d.NetworkData, resourcev1.NetworkDeviceData{}).IPs {
			errs = append(errs, utilvalidation.IsValidInterfaceAddress(at.Child("networkData", "ips").Index(j), ip)...)
		}
	}
	return errs
}
