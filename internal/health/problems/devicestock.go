package problems

import (
	"cmp"
	"context"
	"errors"
	"fmt"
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
)

// maxSelectorCost limits the compilation and evaluation of device selectors in one search, in CEL's units of cost. It takes seconds.
const maxSelectorCost = 10 * resourcev1.CELSelectorExpressionMaxCost

// minSelectorCost stands for the preparation of a device, which CEL does not count.
const minSelectorCost = 100

// These convert expression.SelectorSteps to CEL's units of cost.
const (
	compilationCostPerStep = 500
	evaluationCostPerStep  = 10
)

// deviceIndex has the cluster's devices.
type deviceIndex struct {
	classes map[string]*resourcev1.DeviceClass
	slices  []*resourcev1.ResourceSlice
	taken   map[deviceclaims.Device]bool
	// surveys has the results by request, because the pods of a workload make the same request.
	surveys answers[string, wantedDevices]
	// extended has the results of classFor.
	extended answers[corev1.ResourceName, *resourcev1.DeviceClass]
	requests answers[api.Key, []deviceRequest] // by claim
	cost     uint64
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

// wantedDevices is a request for devices of one class, and what the cluster has for that request.
type wantedDevices struct {
	resourcev1.DeviceSubRequest
	// byNode counts the published devices. The key "" stands for slices that name no node, whose devices count for every node.
	byNode  map[string]*deviceCount
	noClass bool
	// unknown means that a selector has failed or is too costly. The scheduler's message then says more.
	unknown bool
}

// on counts the devices that a node can access.
func (w wantedDevices) on(n *corev1.Node) deviceCount { return w.total([]*corev1.Node{n}) }

// total counts the devices that any of the nodes can access.
func (w wantedDevices) total(nodes []*corev1.Node) deviceCount {
	var sum deviceCount
	sum.add(w.byNode[""])
	for _, n := range nodes {
		sum.add(w.byNode[n.Name])
	}
	return sum
}

// mayFit reports whether one of the nodes has enough free devices, or the numbers are unknown.
func (w wantedDevices) mayFit(nodes []*corev1.Node) bool {
	return w.unknown || slices.ContainsFunc(nodes, w.satisfiedOn)
}

func (w wantedDevices) satisfiedOn(n *corev1.Node) bool { return w.satisfiedBy(w.on(n)) }

func (w wantedDevices) satisfiedBy(c deviceCount) bool {
	if w.AllocationMode == resourcev1.DeviceAllocationModeAll {
		return c.free > 0 && c.free == c.selected()
	}
	return c.free >= max(w.Count, 1)
}

// deviceCount counts devices for one request. Each device counts in the first group to which it belongs.
type deviceCount struct{ otherClass, unselected, tainted, inUse, free int64 }

// selected returns the number of devices that match the selectors of the class and the request.
func (c deviceCount) selected() int64 { return c.tainted + c.inUse + c.free }

// add adds other, which may be nil.
func (c *deviceCount) add(other *deviceCount) {
	if other != nil {
		c.otherClass += other.otherClass
		c.unselected += other.unselected
		c.tainted += other.tainted
		c.inUse += other.inUse
		c.free += other.free
	}
}

// describe returns a text such as " (1 tainted, 2 in use)", or "" if the class has no device.
func (c deviceCount) describe() string {
	var parts []string
	for _, group := range []struct {
		count int64
		what  string
	}{{c.unselected, "not selected"}, {c.tainted, "tainted"}, {c.inUse, "in use"}, {c.free, "free"}} {
		if group.count > 0 {
			parts = append(parts, fmt.Sprint(group.count, " ", group.what))
		}
	}
	if len(parts) == 0 {
		return ""
	}
	return " (" + strings.Join(parts, ", ") + ")"
}

// survey counts the cluster's devices for a request. With admin access, devices that are in use count as free.
func (x *deviceIndex) survey(request resourcev1.DeviceSubRequest, admin bool) wantedDevices {
	return x.surveys.get(fmt.Sprint(request.String(), admin), func() wantedDevices {
		class := x.classes[request.DeviceClassName]
		if class == nil {
			return wantedDevices{DeviceSubRequest: request, noClass: true}
		}
		steps, ok := x.stepsOf(request.Selectors)
		if !ok {
			return wantedDevices{DeviceSubRequest: request, unknown: true}
		}
		byNode := map[string]*deviceCount{}
		for _, slice := range x.slices {
			x.cost += minSelectorCost // also limits the surveys without selectors
			if x.cost > maxSelectorCost {
				return wantedDevices{DeviceSubRequest: request, unknown: true}
			}
			node := ptr.Deref(slice.Spec.NodeName, "")
			count := cmp.Or(byNode[node], &deviceCount{})
			byNode[node] = count
			for i := range slice.Spec.Devices {
				d := &slice.Spec.Devices[i]
				x.cost += steps * evaluationCostPerStep
				ofClass, classErr := x.evaluate(class.Spec.Selectors, slice, d)
				selected, err := x.evaluate(request.Selectors, slice, d)
				switch {
				case classErr != nil, ofClass && err != nil:
					return wantedDevices{DeviceSubRequest: request, unknown: true}
				case !ofClass:
					count.otherClass++
				case !selected:
					count.unselected++
				case untolerated(d, request.Tolerations):
					count.tainted++
				case !admin && x.taken[deviceclaims.Device{Driver: slice.Spec.Driver, Pool: slice.Spec.Pool.Name, Name: d.Name}]:
					count.inUse++
				default:
					count.free++
				}
			}
		}
		return wantedDevices{DeviceSubRequest: request, byNode: byNode}
	})
}

// stepsOf returns the steps of a request's selectors, and adds the cost of compiling them to the index. It returns false if a
// selector is invalid, or the search has used up its cost.
func (x *deviceIndex) stepsOf(all []resourcev1.DeviceSelector) (sum uint64, ok bool) {
	for _, selector := range all {
		if x.cost > maxSelectorCost || selector.CEL == nil {
			return 0, false
		}
		steps, err := expression.SelectorSteps(selector.CEL.Expression)
		if err != nil {
			return 0, false
		}
		sum += uint64(steps)
		x.cost += uint64(steps) * compilationCostPerStep
	}
	return sum, true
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
