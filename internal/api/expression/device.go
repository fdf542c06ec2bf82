package expression

import (
	"sync"

	resourcev1 "k8s.io/api/resource/v1"
	"k8s.io/apiserver/pkg/cel/environment"
	dracel "k8s.io/dynamic-resource-allocation/cel"
)

// deviceFeatures are the features of device selectors that Kubernetes enables by default.
var deviceFeatures = dracel.Features{EnableConsumableCapacity: true}

// maxSelectors limits the compiled device selectors that are kept.
const maxSelectors = 64

var selectors = sync.OnceValue(func() *dracel.Cache { return dracel.NewCache(maxSelectors, deviceFeatures) })

// DeviceSelectors returns the process's cache of compiled device selectors. It is created on first use.
func DeviceSelectors() *dracel.Cache { return selectors() }

// DeviceSelectorProblem returns the compilation error of a device selector, or "". It also reports whether the selector's
// estimated cost is above Kubernetes' limit.
func DeviceSelectorProblem(text string) (problem string, tooComplex bool) {
	r := dracel.GetCompiler(deviceFeatures).CompileCELExpression(text, dracel.Options{EnvType: new(environment.NewExpressions)})
	if r.Error != nil {
		return r.Error.Detail, false
	}
	return "", r.MaxCost > resourcev1.CELSelectorExpressionMaxCost
}
