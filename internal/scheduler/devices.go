package scheduler

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	resourcev1 "k8s.io/api/resource/v1"
	"k8s.io/dynamic-resource-allocation/structured"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/deviceclaims"
	"github.com/wherry-project/wherry/internal/api/expression"
	"github.com/wherry-project/wherry/internal/api/placement"
	"github.com/wherry-project/wherry/internal/base/messages"
)

// The search for devices can take exponential time, during which no other pod is scheduled.
const (
	searchPerNode = 2 * time.Second
	searchPerPod  = 10 * time.Second
)

// maxPendingClaims limits the claims of one search. The allocator recurses for each request and device, which takes up to 114 KB of
// stack for a claim. A stack above 512 MiB ends the process.
const maxPendingClaims = 500

// allocatorFeatures are the features that Kubernetes enables by default.
var allocatorFeatures = structured.Features{
	AdminAccess:             true,
	ConsumableCapacity:      true,
	DeviceBindingAndStatus:  true,
	DeviceTaints:            true,
	FractionalCapacityRange: true,
	PartitionableDevices:    true,
	PrioritizedList:         true,
}

// deviceNeeds are the ResourceClaims that a pending pod uses, preprocessed for comparison with many nodes.
type deviceNeeds struct {
	pod *corev1.Pod
	// allocated holds the claims that have their devices, and reach the nodes that can access these devices.
	allocated []*resourcev1.ResourceClaim
	reach     []placement.Rules
	pending   []*resourcev1.ResourceClaim
	// extended holds the DeviceClasses of the extended resources for which the pod has no claim yet.
	extended map[corev1.ResourceName]string
	// allocate searches devices for claims. It returns nothing if the node has no suitable devices.
	allocate func(node *corev1.Node, claims []*resourcev1.ResourceClaim) ([]resourcev1.AllocationResult, error)
	// deadline ends the search on all nodes.
	deadline time.Time
	plans    map[string]*devicePlan // by node
	// failure is an error in a claim or a class, which makes the pod unschedulable on all nodes.
	failure error
}

// devicePlan says which devices a pod gets on a node.
type devicePlan struct {
	// reason is why the node has no devices for the pod, or "".
	reason string
	grants []*grant
	// extended is the pod's status for the claim of its extended resources, if that claim has yet to be created.
	extended *corev1.PodExtendedResourceClaimStatus
}

// grant is a claim with its present or future allocation. A claim without a UID has yet to be created.
type grant struct {
	claim      *resourcev1.ResourceClaim
	allocation *resourcev1.AllocationResult
	// revision is the claim's revision once the claim is reserved for the pod, and 0 before.
	revision uint64
}

func (g *grant) key() api.Key { return deviceclaims.Key(g.claim.Namespace, g.claim.Name) }

// isNew reports whether the decision has made the allocation.
func (g *grant) isNew() bool { return g.claim.Status.Allocation == nil }

// awaitsTemplate reports whether a claim of the pod has yet to be created from its template.
func awaitsTemplate(pod *corev1.Pod) bool {
	return slices.ContainsFunc(deviceclaims.OfPod(pod), func(u deviceclaims.Use) bool { return u.Claim == "" })
}

// needsOf returns the devices that a pod needs, or why it cannot run anywhere. It returns nothing for a pod without devices.
func (in *inventory) needsOf(ctx context.Context, w *podInfo) (*deviceNeeds, string) {
	uses := deviceclaims.OfPod(w.pod)
	mayNeedExtended := len(w.request.other) > 0 && len(in.classes) > 0
	if len(uses) == 0 && !mayNeedExtended {
		return nil, ""
	}
	n := &deviceNeeds{pod: w.pod, extended: map[corev1.ResourceName]string{}, plans: map[string]*devicePlan{}}
	for _, use := range uses {
		if missing := in.addClaim(n, use); missing != "" {
			return nil, missing
		}
	}
	if len(n.pending) > maxPendingClaims {
		return nil, fmt.Sprintf("the pod has more than %d resource claims that are not allocated", maxPendingClaims)
	}
	for name, count := range w.request.other {
		class := deviceclaims.ClassFor(name, maps.Values(in.classes))
		if class != nil && count > 0 && w.pod.Status.ExtendedResourceClaimStatus == nil { // a pod has only one such claim
			n.extended[name] = class.Name
		}
	}
	n.deadline = time.Now().Add(searchPerPod)
	n.allocate = in.allocator(ctx, n.deadline)
	return n, ""
}

// addClaim adds the claim of a use to the needs. It returns why the pod cannot use the claim, or "".
func (in *inventory) addClaim(n *deviceNeeds, use deviceclaims.Use) string {
	key := deviceclaims.Key(n.pod.Namespace, use.Claim)
	claim := in.claims[key]
	switch {
	case in.assumed[key] != nil:
		return fmt.Sprintf("resource claim %s/%s is in the process of being allocated", key.Namespace, key.Name)
	case claim == nil && use.Extended():
		return in.addLostClaim(n)
	case claim == nil:
		return fmt.Sprintf("could not find ResourceClaim %q", key.Namespace+"/"+key.Name)
	case claim.DeletionTimestamp != nil:
		return fmt.Sprintf("resourceclaim %q is being deleted", claim.Name)
	}
	if err := use.CheckOwner(claim, n.pod); err != nil {
		return err.Error()
	}
	switch {
	case slices.Contains(n.allocated, claim), slices.Contains(n.pending, claim): // the pod names the claim twice
		return ""
	case claim.Status.Allocation == nil:
		n.pending = append(n.pending, claim)
		return in.missingClass(claim)
	case len(claim.Status.ReservedFor) >= resourcev1.ResourceClaimReservedForMaxSize && !deviceclaims.Reserved(claim, n.pod.UID):
		return "resourceclaim in use"
	}
	n.allocated = append(n.allocated, claim)
	n.reach = append(n.reach, deviceclaims.Nodes(claim.Status.Allocation))
	return ""
}

// addLostClaim adds the extended resources that the pod's status assigns to a claim, although that claim does not exist.
func (in *inventory) addLostClaim(n *deviceNeeds) string {
	for _, name := range deviceclaims.Claimed(n.pod) {
		class := deviceclaims.ClassFor(name, maps.Values(in.classes))
		if class == nil {
			return fmt.Sprintf("no device class serves the extended resource %s", name)
		}
		n.extended[name] = class.Name
	}
	return ""
}

// missingClass returns a message if a claim names a DeviceClass that does not exist, or "".
func (in *inventory) missingClass(claim *resourcev1.ResourceClaim) string {
	for i := range claim.Spec.Devices.Requests {
		request := &claim.Spec.Devices.Requests[i]
		for _, a := range deviceclaims.Alternatives(request) {
			if _, err := in.classes.Get(a.DeviceClassName); err != nil {
				return fmt.Sprintf("request %s: device class %s does not exist", request.Name, a.DeviceClassName)
			}
		}
	}
	return ""
}

// allocator returns deviceNeeds.allocate for one decision.
func (in *inventory) allocator(
	ctx context.Context, deadline time.Time,
) func(*corev1.Node, []*resourcev1.ResourceClaim) ([]resourcev1.AllocationResult, error) {
	var allocator structured.Allocator
	return func(node *corev1.Node, claims []*resourcev1.ResourceClaim) ([]resourcev1.AllocationResult, error) {
		if allocator == nil {
			compiled := expression.DeviceSelectors()
			made, err := structured.NewAllocator(ctx, allocatorFeatures, in.inUse(), in.classes, in.published(), compiled)
			if err != nil {
				return nil, err
			}
			allocator = made
		}
		ctx, cancel := context.WithTimeout(ctx, min(searchPerNode, time.Until(deadline)))
		defer cancel()
		return allocateInTime(ctx, allocator, node, claims)
	}
}

// claimedOn returns the classes of the extended resources that the pod gets through a new claim on a node. A device plug-in
// on the node takes precedence, unless the pod's status names the claim already.
func (n *deviceNeeds) claimedOn(on *nodeState) map[corev1.ResourceName]string {
	classes := maps.Clone(n.extended)
	if n.pod.Status.ExtendedResourceClaimStatus == nil {
		maps.DeleteFunc(classes, func(name corev1.ResourceName, _ string) bool { return on.has.other[name] > 0 })
	}
	return classes
}

// plan returns the devices that the pod would get on a node. Other pods on the node make no difference.
func (n *deviceNeeds) plan(on *nodeState) *devicePlan {
	if n.plans[on.name] == nil {
		n.plans[on.name] = n.search(on)
	}
	return n.plans[on.name]
}

func (n *deviceNeeds) search(on *nodeState) *devicePlan {
	p := &devicePlan{}
	for i, claim := range n.allocated {
		if !n.reach[i].Allow(on.node) {
			return &devicePlan{reason: messages.ClaimElsewhere}
		}
		p.grants = append(p.grants, &grant{claim: claim, allocation: claim.Status.Allocation})
	}
	classes := n.claimedOn(on)
	if len(n.pending) == 0 && len(classes) == 0 {
		return p
	}
	if time.Now().After(n.deadline) { // before ExtendedClaim, whose time is quadratic in the containers
		return &devicePlan{reason: messages.DeviceSearchTimedOut}
	}
	pending := slices.Clone(n.pending)
	if len(classes) > 0 {
		claim, status := deviceclaims.ExtendedClaim(n.pod, classes)
		pending = append(pending, claim)
		p.extended = status
	}
	results, err := n.allocate(on.node, pending)
	switch {
	case errors.Is(err, context.DeadlineExceeded):
		return &devicePlan{reason: messages.DeviceSearchTimedOut}
	case errors.Is(err, structured.ErrFailedAllocationOnNode): // the allocator has no other cause for this error
		return &devicePlan{reason: messages.InvalidPools}
	case err != nil:
		n.failure = err
		return &devicePlan{reason: messages.NoDevices}
	case len(results) != len(pending):
		return &devicePlan{reason: messages.NoDevices}
	}
	for i, claim := range pending {
		p.grants = append(p.grants, &grant{claim: claim, allocation: &results[i]})
	}
	return p
}

// preference rates the alternatives (firstAvailable) that the pod would get on a node; earlier alternatives count more.
func (n *deviceNeeds) preference(on *nodeState) (sum float64) {
	for _, g := range n.plan(on).grants {
		for _, request := range g.claim.Spec.Devices.Requests {
			for i, a := range request.FirstAvailable {
				chosen := func(r resourcev1.DeviceRequestAllocationResult) bool { return r.Request == request.Name+"/"+a.Name }
				if slices.ContainsFunc(g.allocation.Devices.Results, chosen) {
					sum += float64(resourcev1.FirstAvailableDeviceRequestMaxSize - i)
				}
			}
		}
	}
	return sum
}
