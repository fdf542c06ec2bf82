package problems

import (
	"fmt"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	resourcev1 "k8s.io/api/resource/v1"

	"github.com/wherry-project/wherry/internal/api/deviceclaims"
	"github.com/wherry-project/wherry/internal/base/messages"
	"github.com/wherry-project/wherry/internal/report/remedy"
)

const listSlices = "wherry get resourceslices -o yaml"

// explainDevices says why a pod with devices has no node. It reports false if the devices have no part in that.
func (t troubledPod) explainDevices(f *Finding, verdict messages.Unschedulable) bool {
	requests := t.devices.requests()
	held := t.devices.heldClaims()
	if len(requests) == 0 && len(held) == 0 {
		return false
	}
	nodes := t.fit.nodesForDevices(held)
	if len(nodes) > 0 && t.explainShortage(f, requests, nodes) {
		return true
	}
	for _, r := range requests {
		nodes = slices.DeleteFunc(nodes, func(n *corev1.Node) bool { return !r.satisfiedOn(n) })
	}
	allocationFailed := verdict.NoDevices || verdict.DeviceFault
	unallocated := allocationFailed && len(requests) > 0
	elsewhere := verdict.ClaimElsewhere && len(held) > 0
	if !unallocated && !elsewhere { // the scheduler checks the devices last, and no node has got that far
		if len(nodes) == 0 {
			return false
		}
		t.explainObstacle(f, verdict, nodes)
		return true
	}
	// A node without the devices suffices for these reasons. Something else may keep the pod off the nodes with the devices.
	if t.fit.explainClosedNode(f, nodes) {
		return true
	}
	switch tainted := t.fit.taintedNode(nodes); {
	case tainted != nil:
		t.fit.explainTaint(f, tainted)
	case elsewhere && len(nodes) == 0, !unallocated:
		t.explainHeldDevices(f, held, verdict)
	default:
		explainAllocation(f, requests, verdict)
	}
	return true
}

// explainShortage names the first request for which none of the nodes has enough free devices. It reports whether there is one.
// Only users who may list ResourceSlices get the numbers of devices.
func (t troubledPod) explainShortage(f *Finding, requests []deviceRequest, nodes []*corev1.Node) bool {
	for _, r := range requests {
		want := r.decisive(nodes)
		if want.mayFit(nodes) {
			continue
		}
		why := want.shortage(nodes, r.howToChange)
		f.Cause = fmt.Sprintf("it waits for a device of class %s (%s): %s", want.DeviceClassName, r.origin, why.cause)
		if len(nodes) < len(t.search.allNodes) && !want.noClass {
			f.Cause += " on the nodes that the pod may use"
		}
		f.refine(f.Cause+want.total(nodes).describe(), keyOf(deviceclaims.Slices, "", ""))
		if slices.ContainsFunc(t.search.allNodes, want.satisfiedOn) {
			why.advice = "The pod's selector, affinity, volumes or claims exclude a node with free devices. " + why.advice
		}
		f.suggest(why.advice, why.remedy)
		return true
	}
	return false
}

// shortage is why no node satisfies a request.
type shortage struct {
	cause, advice string
	remedy        *remedy.Remedy
}

// shortage returns why none of the nodes satisfies the request. howToChange is that of deviceRequest.
func (w wantedDevices) shortage(nodes []*corev1.Node, howToChange string) shortage {
	total := w.total(nodes)
	// enoughIfUnused reports whether a node would satisfy the request if no device were in use.
	enoughIfUnused := func(n *corev1.Node) bool {
		c := w.on(n)
		return w.satisfiedBy(deviceCount{tainted: c.tainted, free: c.inUse + c.free})
	}
	enoughIfUntainted := func(n *corev1.Node) bool { return w.satisfiedBy(deviceCount{free: w.on(n).selected()}) }
	switch {
	case w.noClass:
		advice := "Install the device's driver, or name an existing class" + howToChange
		return shortage{"the DeviceClass does not exist", advice, remedy.Local("wherry get deviceclasses")}
	case total == deviceCount{}:
		return shortage{"no driver has published any device", "Check that the device's driver runs", remedy.Local(listSlices)}
	case total.unselected+total.selected() == 0:
		advice := "Check that the device's driver runs, and compare its devices with the selectors of the class"
		return shortage{"no published device belongs to the class", advice, remedy.Local(listSlices)}
	case total.selected() == 0:
		return shortage{"the request's selectors match no device", "Correct the selectors" + howToChange, remedy.Local(listSlices)}
	case slices.ContainsFunc(nodes, enoughIfUnused):
		advice := "End a pod that has such a device, or add a device"
		return shortage{"the suitable devices are in use", advice, remedy.Local("wherry get resourceclaims --all-namespaces")}
	case slices.ContainsFunc(nodes, enoughIfUntainted):
		advice := "Remove the taint, or tolerate it in the request" + howToChange
		return shortage{"the suitable devices are tainted", advice, remedy.Local("wherry get devicetaintrules,resourceslices -o yaml")}
	default:
		cause := fmt.Sprintf("no single node has %d suitable devices", w.Count)
		return shortage{cause, "Add devices, or request fewer" + howToChange, remedy.Local(listSlices)}
	}
}

// explainAllocation names requests that some node satisfies one by one, but that the scheduler cannot allocate together.
func explainAllocation(f *Finding, requests []deviceRequest, verdict messages.Unschedulable) {
	howToChange := requests[0].howToChange
	var names []string
	for _, r := range requests {
		if r.howToChange != howToChange { // the scheduler does not say which claim is at fault
			howToChange = ""
		}
		names = append(names, r.describe())
	}
	f.Cause = "it waits for devices that no suitable node can provide: " + strings.Join(names, ", ") + "; " + verdict.Summary
	f.refine(f.Cause, keyOf(deviceclaims.Slices, "", "")) // the remedy needs the slices
	advice := "Free devices, or adapt the requests, capacities and constraints to the devices of one node"
	switch {
	case verdict.DeviceFault:
		advice = "Check the driver's devices and the class, or correct and simplify the request"
	case verdict.Insufficient != "": // the scheduler does not say whether a node with the devices has too little
		advice = "Check that the nodes with the devices have enough " + verdict.Insufficient + " left. If so, adapt the device requests"
	}
	f.suggest(advice+howToChange, remedy.Local(listSlices))
}

// explainHeldDevices names the claims whose devices are on nodes that cannot take the pod.
func (t troubledPod) explainHeldDevices(f *Finding, held []*resourcev1.ResourceClaim, verdict messages.Unschedulable) {
	var names []string
	for _, claim := range held {
		names = append(names, claim.Name)
	}
	f.Cause = fmt.Sprintf("it waits for the devices of ResourceClaim %s, which no suitable node can access; %s",
		strings.Join(names, " and "), verdict.Summary)
	f.brief = clip(f.Cause)
	f.suggest("Allow the pod on the devices' node and make room there, or end the pods in the claim's reservedFor",
		remedy.Wherry(t.key.Namespace, "get %s -o yaml", targetAs("resourceclaim", names[0])))
}
