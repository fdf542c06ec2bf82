package problems

import (
	"fmt"
	"iter"
	"maps"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	resourcev1 "k8s.io/api/resource/v1"
	"k8s.io/utils/ptr"

	"github.com/wherry-project/wherry/internal/api/deviceclaims"
	"github.com/wherry-project/wherry/internal/api/podspec"
)

// deviceRequest is an unallocated request of a pod.
type deviceRequest struct {
	// alternatives has at least one element, and several for a request with firstAvailable.
	alternatives []wantedDevices
	// origin says where the pod makes the request.
	origin string
	// howToChange follows the advice to change the request. It is empty if the request is part of the pod.
	howToChange string
}

// satisfiedOn reports whether a node has enough free devices for one of the alternatives.
func (r deviceRequest) satisfiedOn(n *corev1.Node) bool {
	return slices.ContainsFunc(r.alternatives, func(w wantedDevices) bool { return w.satisfiedOn(n) })
}

// decisive returns the alternative that best explains a wait: an alternative without its DeviceClass, for which the scheduler
// refuses the whole claim; else the first alternative that one of the nodes may satisfy; else the first alternative.
func (r deviceRequest) decisive(nodes []*corev1.Node) wantedDevices {
	for _, w := range r.alternatives {
		if w.noClass {
			return w
		}
	}
	for _, w := range r.alternatives {
		if w.mayFit(nodes) {
			return w
		}
	}
	return r.alternatives[0]
}

// describe returns a text such as "2 of class gpu or all of class npu (request r of ResourceClaim c)".
func (r deviceRequest) describe() string {
	var alternatives []string
	for _, w := range r.alternatives {
		amount := fmt.Sprint(max(w.Count, 1))
		if w.AllocationMode == resourcev1.DeviceAllocationModeAll {
			amount = "all"
		}
		alternatives = append(alternatives, amount+" of class "+w.DeviceClassName)
	}
	return strings.Join(alternatives, " or ") + " (" + r.origin + ")"
}

// podDevices finds the devices that a pod requests or holds.
type podDevices struct {
	search *search
	pod    *corev1.Pod
	// workloadResource is the resource of the pod's workload, which decides how a request can be changed.
	workloadResource string
}

// claims yields each existing claim of the pod once. A pod may name one claim thousands of times.
func (d podDevices) claims() iter.Seq2[deviceclaims.Use, *resourcev1.ResourceClaim] {
	return func(yield func(deviceclaims.Use, *resourcev1.ResourceClaim) bool) {
		seen := map[string]bool{}
		for _, use := range deviceclaims.OfPod(d.pod) {
			if seen[use.Claim] {
				continue
			}
			seen[use.Claim] = true
			if claim := deviceClaim(d.search, d.pod, use); claim != nil && !yield(use, claim) {
				return
			}
		}
	}
}

// requests returns the pod's unallocated requests.
func (d podDevices) requests() []deviceRequest {
	var all []deviceRequest
	for use, claim := range d.claims() {
		if claim.Status.Allocation != nil {
			continue
		}
		for _, r := range d.search.devices().requestsOf(claim) {
			r.howToChange = d.howToChangeClaim(use)
			all = append(all, r)
		}
	}
	return append(all, d.extendedRequests()...)
}

// requestsOf surveys the requests of a claim, once for all its pods.
func (x *deviceIndex) requestsOf(claim *resourcev1.ResourceClaim) []deviceRequest {
	return x.requests.get(keyOf(deviceclaims.Claims, claim.Namespace, claim.Name), func() (all []deviceRequest) {
		for i := range claim.Spec.Devices.Requests {
			spec := &claim.Spec.Devices.Requests[i]
			admin := spec.Exactly != nil && ptr.Deref(spec.Exactly.AdminAccess, false)
			r := deviceRequest{origin: "request " + spec.Name + " of ResourceClaim " + claim.Name}
			for _, a := range deviceclaims.Alternatives(spec) {
				r.alternatives = append(r.alternatives, x.survey(a, admin))
			}
			if len(r.alternatives) > 0 {
				all = append(all, r)
			}
		}
		return all
	})
}

// howToChangeClaim says how to change the request of a claim. Claims and their templates are immutable.
func (d podDevices) howToChangeClaim(use deviceclaims.Use) string {
	switch kind := d.workloadResource; {
	case use.Template == "":
		return " (for that, re-create the ResourceClaim " + use.Claim + ")"
	case kind == jobs, kind == cronJobs: // a deleted pod would count as a failure
		return " (for that, re-create the ResourceClaimTemplate " + use.Template + " and the Job)"
	default:
		return " (for that, re-create the ResourceClaimTemplate " + use.Template + " and the pod)"
	}
}

// extendedRequests returns the pod's requests for extended resources that only DeviceClasses serve.
func (d podDevices) extendedRequests() []deviceRequest {
	if d.pod.Status.ExtendedResourceClaimStatus != nil {
		return nil
	}
	var all []deviceRequest
	requests := podspec.Requests(&d.pod.Spec)
	for _, name := range podspec.ResourceNames(requests) {
		class := classFor(d.search, name)
		if count := requests.Name(name, "").Value(); class != nil && count > 0 {
			want := d.search.devices().survey(resourcev1.DeviceSubRequest{DeviceClassName: class.Name, Count: count}, false)
			all = append(all, deviceRequest{alternatives: []wantedDevices{want}, origin: "resource " + string(name)})
		}
	}
	return all
}

// classFor returns the DeviceClass that serves an extended resource. It returns nil if there is no such class, or if a
// device plug-in serves the resource on some node.
func classFor(s *search, name corev1.ResourceName) *resourcev1.DeviceClass {
	if s.snap.Count(deviceclaims.Classes, "") == 0 { // spares the index
		return nil
	}
	return s.devices().extended.get(name, func() *resourcev1.DeviceClass {
		byPlugin := func(n *corev1.Node) bool { return !n.Status.Allocatable.Name(name, "").IsZero() }
		if slices.ContainsFunc(s.allNodes, byPlugin) {
			return nil
		}
		return deviceclaims.ClassFor(name, maps.Values(s.devices().classes))
	})
}

// heldClaims returns the pod's allocated claims that tie the pod to some nodes.
func (d podDevices) heldClaims() []*resourcev1.ResourceClaim {
	var held []*resourcev1.ResourceClaim
	for _, claim := range d.claims() {
		if claim.Status.Allocation != nil && claim.Status.Allocation.NodeSelector != nil {
			held = append(held, claim)
		}
	}
	return held
}

// awaitedClaim returns a claim that is reserved for the pod and has binding conditions, or "".
func (d podDevices) awaitedClaim() string {
	conditional := func(r resourcev1.DeviceRequestAllocationResult) bool { return len(r.BindingConditions) > 0 }
	for _, claim := range d.claims() {
		if claim.Status.Allocation == nil {
			continue
		}
		if deviceclaims.Reserved(claim, d.pod.UID) && slices.ContainsFunc(claim.Status.Allocation.Devices.Results, conditional) {
			return claim.Name
		}
	}
	return ""
}
