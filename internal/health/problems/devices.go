package problems

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	resourcev1 "k8s.io/api/resource/v1"
	"k8s.io/utils/ptr"

	"github.com/wherry-project/wherry/internal/api/deviceclaims"
	"github.com/wherry-project/wherry/internal/api/podspec"
	"github.com/wherry-project/wherry/internal/base/messages"
)

// explainMissingDeviceClaim names a ResourceClaim that the pod needs and that does not exist. It reports whether there is one.
func (t troubledPod) explainMissingDeviceClaim(f *Finding) bool {
	for _, use := range deviceclaims.OfPod(t.pod) {
		template := keyOf(deviceclaims.Templates, t.pod.Namespace, use.Template)
		switch {
		case use.Extended(), t.search.exists(deviceclaims.Key(t.pod.Namespace, use.Claim)):
			continue
		case use.Template == "":
			f.Cause = "its ResourceClaim " + use.Claim + " does not exist"
			t.suggestEdit(f, "Create the claim, or correct its name")
		case !t.search.exists(template):
			f.Cause = "its ResourceClaimTemplate " + use.Template + " does not exist"
			t.suggestEdit(f, "Create the template, or correct its name")
		default:
			t.explainRefusedDeviceClaim(f, use.Template)
		}
		return true
	}
	return false
}

// explainRefusedDeviceClaim says why the API refuses the ResourceClaim of a template.
func (t troubledPod) explainRefusedDeviceClaim(f *Finding, template string) {
	f.Cause = "its ResourceClaim could not be created from the template " + template
	f.Quiet = t.search.recent(f.Since, moment)
	f.suggest("Its Events say why", wherry(t.key, "events --for pod/%s", t.pod.Name))
	e := t.search.event(t.pod, messages.FailedResourceClaimCreation)
	f.quote(e)
	if quota := messages.ParseRefusal(e.Message).Quota; quota != "" {
		f.suggest("End a pod that has such a device, or raise the quota", editQuota(t.search, t.key, quota))
	}
}

// awaitedDevice returns a claim that is reserved for the pod and has binding conditions, or "".
func (t troubledPod) awaitedDevice() string {
	conditional := func(r resourcev1.DeviceRequestAllocationResult) bool { return len(r.BindingConditions) > 0 }
	for _, use := range deviceclaims.OfPod(t.pod) {
		claim := get[*resourcev1.ResourceClaim](t.search, deviceclaims.Key(t.pod.Namespace, use.Claim))
		if claim != nil && claim.Status.Allocation != nil && deviceclaims.Reserved(claim, t.pod.UID) &&
			slices.ContainsFunc(claim.Status.Allocation.Devices.Results, conditional) {
			return claim.Name
		}
	}
	return ""
}

// explainAbsentDriver names a DRA driver that has to release the devices of a pod without running containers, but that publishes no
// devices for the pod's node.
func explainAbsentDriver(s *search, f *Finding, pod *corev1.Pod) {
	if slices.ContainsFunc(pod.Status.ContainerStatuses, func(c corev1.ContainerStatus) bool { return c.State.Running != nil }) {
		return
	}
	for _, use := range deviceclaims.OfPod(pod) {
		claim := get[*resourcev1.ResourceClaim](s, deviceclaims.Key(pod.Namespace, use.Claim))
		if claim == nil || claim.Status.Allocation == nil {
			continue
		}
		for _, result := range claim.Status.Allocation.Devices.Results {
			serves := func(slice *resourcev1.ResourceSlice) bool {
				return slice.Spec.Driver == result.Driver && ptr.Deref(slice.Spec.NodeName, pod.Spec.NodeName) == pod.Spec.NodeName
			}
			if !slices.ContainsFunc(s.devices().slices, serves) {
				f.Cause = "it cannot end until the DRA driver " + result.Driver + " has released its devices, and that driver does not run"
				f.suggest("Start the driver. If it is gone for good, delete the pod with --force", "wherry get daemonsets --all-namespaces")
				return
			}
		}
	}
}

// explainDevices names the devices that keep the pod off the nodes. It reports whether there are such devices.
func (t troubledPod) explainDevices(f *Finding, verdict messages.Unschedulable) bool {
	wanted := t.wantedDevices()
	switch {
	case t.explainShortage(f, wanted):
	case verdict.NoDevices && len(wanted) > 0:
		explainAllocation(f, wanted, verdict.Summary)
	case verdict.ClaimElsewhere:
		return t.explainHeldDevices(f, verdict.Summary)
	default:
		return false
	}
	return true
}

// explainShortage names the first request for which the whole cluster has too few devices. It reports whether there is one.
func (t troubledPod) explainShortage(f *Finding, wanted []wantedDevice) bool {
	for _, want := range wanted {
		stock := t.search.devices().survey(want.DeviceSubRequest, want.admin)
		if stock.free >= max(want.Count, 1) || stock.unknown {
			continue
		}
		f.Cause = fmt.Sprintf("it waits for a device of class %s (%s)", want.DeviceClassName, want.origin)
		f.refine(f.Cause+": "+stock.shortage(), keyOf(deviceclaims.Slices, "", ""))
		switch matching := stock.tainted + stock.inUse + stock.free; {
		case stock.noClass:
			f.suggest("Install the device's driver, or name an existing class"+want.howToChange, "wherry get deviceclasses")
		case matching > 0 && matching < want.Count:
			f.suggest("Add devices, or request no more than one node has"+want.howToChange, "wherry get resourceslices -o yaml")
		case stock.tainted > 0 && stock.inUse == 0:
			f.suggest("Remove the taint, or tolerate it in the request"+want.howToChange,
				"wherry get devicetaintrules,resourceslices -o yaml")
		case stock.inUse > 0:
			f.suggest("End a pod that has such a device, or add a device", "wherry get resourceclaims --all-namespaces")
		default:
			f.suggest("Check that the device's driver runs, and compare its devices with the selectors",
				"wherry get resourceslices -o yaml")
		}
		return true
	}
	return false
}

// explainAllocation names the requests for which enough devices are free, but which the scheduler cannot satisfy on one node.
func explainAllocation(f *Finding, wanted []wantedDevice, summary string) {
	var requests []string
	for _, want := range wanted {
		amount := fmt.Sprint(max(want.Count, 1))
		if want.AllocationMode == resourcev1.DeviceAllocationModeAll {
			amount = "all"
		}
		requests = append(requests, fmt.Sprintf("%s of class %s (%s)", amount, want.DeviceClassName, want.origin))
	}
	f.Cause = "it waits for devices that no suitable node can provide: " + strings.Join(requests, ", ") + "; " + summary
	f.brief = clip(f.Cause)
	f.suggest("Free devices, or adapt the counts, selectors and constraints to the devices of one node"+wanted[0].howToChange,
		"wherry get resourceslices -o yaml")
}

// explainHeldDevices names the pod's allocated claims, which tie the pod to the nodes of their devices. It reports whether there is one.
func (t troubledPod) explainHeldDevices(f *Finding, summary string) bool {
	var names []string
	for _, use := range deviceclaims.OfPod(t.pod) {
		claim := get[*resourcev1.ResourceClaim](t.search, deviceclaims.Key(t.pod.Namespace, use.Claim))
		if claim != nil && claim.Status.Allocation != nil && claim.Status.Allocation.NodeSelector != nil {
			names = append(names, claim.Name)
		}
	}
	if len(names) == 0 {
		return false
	}
	f.Cause = "it waits for the devices of ResourceClaim " + strings.Join(names, " and ") + ", which no suitable node can access; " + summary
	f.brief = clip(f.Cause)
	f.suggest("Let the pod run where the devices are, or end the pods in the claim's reservedFor",
		wherry(t.key, "get resourceclaim/%s -o yaml", names[0]))
	return true
}

// wantedDevice is a request for devices.
type wantedDevice struct {
	resourcev1.DeviceSubRequest
	admin bool
	// origin says where the pod makes the request.
	origin string
	// howToChange follows an advice to change the request. It is empty if the request is part of the pod.
	howToChange string
}

// howToChangeClaim says how to change the request of a claim. Claims and their templates are immutable.
func howToChangeClaim(use deviceclaims.Use) string {
	if use.Template != "" {
		return " (for that, re-create the ResourceClaimTemplate " + use.Template + " and delete the pod)"
	}
	return " (for that, re-create the ResourceClaim " + use.Claim + ")"
}

// wantedDevices returns the pod's unallocated requests.
func (t troubledPod) wantedDevices() []wantedDevice {
	var all []wantedDevice
	for _, use := range deviceclaims.OfPod(t.pod) {
		claim := get[*resourcev1.ResourceClaim](t.search, deviceclaims.Key(t.pod.Namespace, use.Claim))
		if claim == nil || claim.Status.Allocation != nil {
			continue
		}
		for i := range claim.Spec.Devices.Requests {
			r := &claim.Spec.Devices.Requests[i]
			admin := r.Exactly != nil && ptr.Deref(r.Exactly.AdminAccess, false)
			if alternatives := deviceclaims.Alternatives(r); len(alternatives) > 0 {
				all = append(all, wantedDevice{
					DeviceSubRequest: t.search.devices().decisive(alternatives, admin),
					admin:            admin,
					origin:           "request " + r.Name + " of ResourceClaim " + claim.Name,
					howToChange:      howToChangeClaim(use),
				})
			}
		}
	}
	return append(all, t.wantedExtended()...)
}

// wantedExtended returns the pod's requests for extended resources that only DeviceClasses serve.
func (t troubledPod) wantedExtended() []wantedDevice {
	if t.search.snap.Count(deviceclaims.Classes, "") == 0 || t.pod.Status.ExtendedResourceClaimStatus != nil {
		return nil
	}
	var all []wantedDevice
	requests := podspec.Requests(&t.pod.Spec)
	for _, name := range podspec.ResourceNames(requests) {
		class := deviceclaims.ClassFor(name, maps.Values(t.search.devices().classes))
		byPlugin := func(n *corev1.Node) bool { return !n.Status.Allocatable.Name(name, "").IsZero() }
		if count := requests.Name(name, "").Value(); class != nil && count > 0 && !slices.ContainsFunc(t.search.allNodes, byPlugin) {
			request := resourcev1.DeviceSubRequest{DeviceClassName: class.Name, Count: count}
			all = append(all, wantedDevice{DeviceSubRequest: request, origin: "resource " + string(name)})
		}
	}
	return all
}
