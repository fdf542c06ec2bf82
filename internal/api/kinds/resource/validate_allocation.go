package resource

import (
	"regexp"
	"slices"

	resourcev1 "k8s.io/api/resource/v1"
	apivalidation "k8s.io/apimachinery/pkg/api/validation"
	metavalidation "k8s.io/apimachinery/pkg/apis/meta/v1/validation"
	utilvalidation "k8s.io/apimachinery/pkg/util/validation"
	"k8s.io/apimachinery/pkg/util/validation/field"
	"k8s.io/utils/ptr"

	"github.com/wherry-project/wherry/internal/api"
)

var shareID = regexp.MustCompile(`^[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}$`)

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
	errs := append(validatePlace(a.NodeSelector, nil, at), api.MaxItems(results, len(a.Devices.Results), maxRequests)...)
	for i, r := range a.Devices.Results {
		resultAt := results.Index(i)
		errs = append(errs, slices.Concat(validateNamed([]string{r.Request}, requests, resultAt.Child("request")),
			validateDeviceID(r.Driver, r.Pool, r.Device, (*string)(r.ShareID), resultAt),
			validateBinding(r.BindingConditions, r.BindingFailureConditions, resultAt),
			validateTolerations(r.Tolerations, resultAt.Child("tolerations")))...)
	}
	errs = append(errs, api.MaxItems(at.Child("devices", "config"), len(a.Devices.Config), 2*resourcev1.DeviceConfigMaxSize)...)
	for i, config := range a.Devices.Config {
		configAt := at.Child("devices", "config").Index(i)
		errs = append(errs, slices.Concat(
			api.OneOf(configAt.Child("source"), config.Source,
				resourcev1.AllocationConfigSourceClaim, resourcev1.AllocationConfigSourceClass),
			validateNamed(config.Requests, requests, configAt.Child("requests")),
			validateConfiguration(&config.DeviceConfiguration, configAt))...)
	}
	return errs
}

func validateDeviceID(driver, pool, device string, share *string, at *field.Path) field.ErrorList {
	errs := slices.Concat(api.ValidateDriverName(driver, at.Child("driver")), validatePool(pool, at.Child("pool")),
		validateLabel(device, at.Child("device")))
	if share != nil && !shareID.MatchString(*share) {
		errs = append(errs, field.Invalid(at.Child("shareID"), *share, "must be a UUID in lower case"))
	}
	return errs
}

// allocated reports whether a claim's allocation has the device that d describes.
func allocated(s *resourcev1.ResourceClaimStatus, d *resourcev1.AllocatedDeviceStatus) bool {
	if s.Allocation == nil || len(s.Allocation.Devices.Results) > maxRequests {
		return false
	}
	return slices.ContainsFunc(s.Allocation.Devices.Results, func(r resourcev1.DeviceRequestAllocationResult) bool {
		return r.Driver == d.Driver && r.Pool == d.Pool && r.Device == d.Device && ptr.Equal((*string)(r.ShareID), d.ShareID)
	})
}

// validateDeviceStatuses checks what drivers report about the devices of a claim.
func validateDeviceStatuses(s *resourcev1.ResourceClaimStatus) (errs field.ErrorList) {
	seen := map[[4]string]bool{}
	for i, d := range s.Devices {
		at := field.NewPath("status", "devices").Index(i)
		id := [4]string{d.Driver, d.Pool, d.Device, ptr.Deref(d.ShareID, "")}
		errs = append(errs, validateDeviceID(d.Driver, d.Pool, d.Device, d.ShareID, at)...)
		if !allocated(s, &d) || seen[id] {
			errs = append(errs, field.Invalid(at, d.Device, "must be an allocated device in the claim, and be listed once"))
		}
		seen[id] = true
		errs = append(errs, api.MaxItems(at.Child("conditions"), len(d.Conditions), resourcev1.AllocatedDeviceStatusMaxConditions)...)
		errs = append(errs, metavalidation.ValidateConditions(d.Conditions, at.Child("conditions"))...)
		if d.Data != nil && len(d.Data.Raw) > 0 {
			errs = append(errs, validateObject(d.Data.Raw, at.Child("data"))...)
		}
		if d.NetworkData != nil {
			errs = append(errs, validateNetwork(d.NetworkData, at.Child("networkData"))...)
		}
	}
	return errs
}

func validateNetwork(n *resourcev1.NetworkDeviceData, at *field.Path) field.ErrorList {
	errs := api.MaxItems(at.Child("ips"), len(n.IPs), resourcev1.NetworkDeviceDataMaxIPs)
	if most := resourcev1.NetworkDeviceDataInterfaceNameMaxLength; len(n.InterfaceName) > most {
		errs = append(errs, field.TooLong(at.Child("interfaceName"), "", most))
	}
	if most := resourcev1.NetworkDeviceDataHardwareAddressMaxLength; len(n.HardwareAddress) > most {
		errs = append(errs, field.TooLong(at.Child("hardwareAddress"), "", most))
	}
	for i, ip := range n.IPs {
		errs = append(errs, utilvalidation.IsValidInterfaceAddress(at.Child("ips").Index(i), ip)...)
		if i < resourcev1.NetworkDeviceDataMaxIPs && slices.Contains(n.IPs[:i], ip) {
			errs = append(errs, field.Duplicate(at.Child("ips").Index(i), ip))
		}
	}
	return errs
}
