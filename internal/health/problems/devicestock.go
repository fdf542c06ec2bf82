package problems

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	resourcev1 "k8s.io/api/resource/v1"
	dracel "k8s.io/dynamic-resource-allocation/cel"
	"k8s.io/utils/ptr"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/deviceclaims"
	"github.com/wherry-project/wherry/internal/api/expression"
	"github.com/wherry-project/wherry/internal/api/placement"
)

// maxSelectorCost limits the evaluation of device selectors in one search, in CEL's units of cost. It takes about a second.
const maxSelectorCost = 10 * resourcev1.CELSelectorExpressionMaxCost

// minSelectorCost stands for the preparation of a device, which CEL does not count.
const minSelectorCost = 100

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

// decisive returns the alternative of a request that best explains a wait: an alternative without its DeviceClass, for which the
// scheduler refuses the whole claim; else the first alternative with enough free devices; else the first alternative.
func (x *deviceIndex) decisive(alternatives []resourcev1.DeviceSubRequest, admin bool) resourcev1.DeviceSubRequest {
	noClass := func(a resourcev1.DeviceSubRequest) bool { return x.survey(a, admin).noClass }
	if i := slices.IndexFunc(alternatives, noClass); i >= 0 {
		return alternatives[i]
	}
	enough := func(a resourcev1.DeviceSubRequest) bool { return x.survey(a, admin).free >= max(a.Count, 1) }
	if i := slices.IndexFunc(alternatives, enough); i >= 0 {
		return alternatives[i]
	}
	return alternatives[0]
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
