package problems

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	resourcev1 "k8s.io/api/resource/v1"
	dracel "k8s.io/dynamic-resource-allocation/cel"
	"k8s.io/utils/ptr"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/deviceclaims"
	"github.com/wherry-project/wherry/internal/api/expression"
	"github.com/wherry-project/wherry/internal/api/placement"
	"github.com/wherry-project/wherry/internal/api/podspec"
	"github.com/wherry-project/wherry/internal/base/messages"
)

// maxSelectorCost limits the evaluation of device selectors in one search, in CEL's units of cost. It takes about a second.
const maxSelectorCost = 10 * resourcev1.CELSelectorExpressionMaxCost

// minSelectorCost stands for the preparation of a device, which CEL does not count.
const minSelectorCost = 100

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

// explainDevices names the first request for devices that no node can satisfy. It reports whether there is one.
func (t troubledPod) explainDevices(f *Finding) bool {
	for _, want := range t.wantedDevices() {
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

// explainScatteredDevices names the pod's requests if enough devices are free, but the scheduler's summary says that a node cannot
// allocate them together. It reports whether that is so.
func (t troubledPod) explainScatteredDevices(f *Finding, verdict messages.Unschedulable) bool {
	if !verdict.NoDevices {
		return false
	}
	wanted := t.wantedDevices()
	if len(wanted) == 0 {
		return false
	}
	var requests []string
	for _, want := range wanted {
		requests = append(requests, fmt.Sprintf("%d of class %s (%s)", max(want.Count, 1), want.DeviceClassName, want.origin))
	}
	f.Cause = "it waits for devices that no suitable node can provide: " + strings.Join(requests, ", ") + "; " + verdict.Summary
	f.brief = clip(f.Cause)
	f.suggest("Request no more than one node has, or relax the claim's constraints"+wanted[0].howToChange,
		"wherry get resourceslices -o yaml")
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

// wantedDevices returns the pod's unallocated requests. Of the alternatives of a request, it returns the first, and only if no
// alternative has enough devices.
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
			alternatives := deviceclaims.Alternatives(r)
			enough := func(a resourcev1.DeviceSubRequest) bool {
				return t.search.devices().survey(a, admin).free >= max(a.Count, 1)
			}
			if len(alternatives) > 0 && !slices.ContainsFunc(alternatives[1:], enough) {
				all = append(all, wantedDevice{
					DeviceSubRequest: alternatives[0],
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

// deviceIndex has the cluster's devices.
type deviceIndex struct {
	classes map[string]*resourcev1.DeviceClass
	slices  []*resourcev1.ResourceSlice
	taken   map[deviceclaims.Device]bool
	// surveys has the results by request, because the pods of a workload make the same request.
	surveys answers[string, deviceStock]
	cost    uint64
}

func indexDevices(s *search) *deviceIndex {
	x := &deviceIndex{classes: map[string]*resourcev1.DeviceClass{}, taken: map[deviceclaims.Device]bool{}}
	for key, class := range each[*resourcev1.DeviceClass](s, deviceclaims.Classes, "") {
		x.classes[key.Name] = class
	}
	var rules []*resourcev1.DeviceTaintRule
	for _, rule := range each[*resourcev1.DeviceTaintRule](s, deviceclaims.TaintRules, "") {
		rules = append(rules, rule)
	}
	for _, slice := range each[*resourcev1.ResourceSlice](s, deviceclaims.Slices, "") {
		x.slices = append(x.slices, deviceclaims.WithRules(slice, rules))
	}
	x.slices = deviceclaims.Current(x.slices)
	for r := range s.snap.Scan(deviceclaims.Claims, "", api.Key{}) { // a deleted claim keeps its devices until its pods have ended
		claim := get[*resourcev1.ResourceClaim](s, r.Key)
		if claim == nil || claim.Status.Allocation == nil {
			continue
		}
		for _, result := range claim.Status.Allocation.Devices.Results {
			if deviceclaims.Exclusive(&result) {
				x.taken[deviceclaims.DeviceOf(&result)] = true
			}
		}
	}
	return x
}

// deviceStock counts the devices of the whole cluster for one request. Each device counts in the first group to which it belongs.
type deviceStock struct {
	otherClass, unselected, tainted, inUse, free int64
	noClass                                      bool
	// unknown means that a selector has failed or is too costly. The scheduler's message then says more.
	unknown bool
}

func (x *deviceIndex) survey(request resourcev1.DeviceSubRequest, admin bool) deviceStock {
	return x.surveys.get(fmt.Sprint(request.String(), admin), func() deviceStock {
		class := x.classes[request.DeviceClassName]
		if class == nil {
			return deviceStock{noClass: true}
		}
		var stock deviceStock
		for _, slice := range x.slices {
			for i := range slice.Spec.Devices {
				d := &slice.Spec.Devices[i]
				ofClass, classErr := x.evaluate(class.Spec.Selectors, slice, d)
				selected, err := x.evaluate(request.Selectors, slice, d)
				switch {
				case classErr != nil, ofClass && err != nil:
					return deviceStock{unknown: true}
				case !ofClass:
					stock.otherClass++
				case !selected:
					stock.unselected++
				case untolerated(d, request.Tolerations):
					stock.tainted++
				case !admin && x.taken[deviceclaims.Device{Driver: slice.Spec.Driver, Pool: slice.Spec.Pool.Name, Name: d.Name}]:
					stock.inUse++
				default:
					stock.free++
				}
			}
		}
		return stock
	})
}

var errNotEvaluated = errors.New("the selector is invalid, or the search has used up its cost")

// evaluate runs selectors for a device, and adds their cost to the index.
func (x *deviceIndex) evaluate(all []resourcev1.DeviceSelector, slice *resourcev1.ResourceSlice, d *resourcev1.Device) (bool, error) {
	input := dracel.Device{
		Driver:                   slice.Spec.Driver,
		AllowMultipleAllocations: d.AllowMultipleAllocations,
		Attributes:               d.Attributes,
		Capacity:                 d.Capacity,
	}
	for _, selector := range all {
		if x.cost > maxSelectorCost || selector.CEL == nil {
			return false, errNotEvaluated
		}
		compiled := expression.DeviceSelectors().GetOrCompile(selector.CEL.Expression)
		if compiled.Error != nil {
			return false, errNotEvaluated
		}
		matches, details, err := compiled.DeviceMatches(context.TODO(), input) // Find has no context; the cost limits the time
		x.cost += minSelectorCost
		if details != nil {
			x.cost += ptr.Deref(details.ActualCost(), 0)
		}
		if !matches {
			return false, err
		}
	}
	return true, nil
}

func untolerated(d *resourcev1.Device, tolerations []resourcev1.DeviceToleration) bool {
	return slices.ContainsFunc(d.Taints, func(t resourcev1.DeviceTaint) bool {
		taint := deviceclaims.NodeTaint(t)
		return t.Effect != resourcev1.DeviceTaintEffectNone && !placement.Tolerated(deviceclaims.NodeTolerations(tolerations), &taint)
	})
}

// shortage says why there are not enough devices.
func (s deviceStock) shortage() string {
	ofClass := s.unselected + s.tainted + s.inUse + s.free
	switch {
	case s.noClass:
		return "the DeviceClass does not exist"
	case ofClass+s.otherClass == 0:
		return "no driver has published any device"
	case ofClass == 0:
		return "no published device belongs to the class"
	}
	var parts []string
	for _, group := range []struct {
		count int64
		what  string
	}{{s.unselected, "not selected by the request"}, {s.tainted, "tainted"}, {s.inUse, "in use"}, {s.free, "free"}} {
		if group.count > 0 {
			parts = append(parts, fmt.Sprint(group.count, " ", group.what))
		}
	}
	return "the class has " + strings.Join(parts, ", ")
}
