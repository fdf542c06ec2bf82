package expression

import (
	"sync"

	celgo "github.com/google/cel-go/cel"
	"github.com/google/cel-go/common"
	resourcev1 "k8s.io/api/resource/v1"
	"k8s.io/apiserver/pkg/cel/environment"
	dracel "k8s.io/dynamic-resource-allocation/cel"
)

// deviceFeatures are the features of device selectors that Kubernetes enables by default.
var deviceFeatures = dracel.Features{EnableConsumableCapacity: true}

// maxSelectors limits the compiled device selectors that are kept.
const maxSelectors = 64

var selectors = sync.OnceValue(func() *dracel.Cache {
	LimitQuantities()
	return dracel.NewCache(maxSelectors, deviceFeatures)
})

// DeviceSelectors returns the process's cache of compiled device selectors. It is created on first use.
func DeviceSelectors() *dracel.Cache { return selectors() }

func compileSelector(text string) dracel.CompilationResult {
	LimitQuantities()
	return dracel.GetCompiler(deviceFeatures).CompileCELExpression(text, dracel.Options{EnvType: new(environment.NewExpressions)})
}

// selectorEnvironment returns the environment of compileSelector, which Kubernetes exposes only in a result.
var selectorEnvironment = sync.OnceValue(func() *celgo.Env { return compileSelector("true").Environment })

// DeviceSelectorProblem returns the first compilation error of a device selector, or "". It also reports whether the selector's
// estimated cost is above Kubernetes' limit.
func DeviceSelectorProblem(text string) (problem string, tooComplex bool) {
	// Look for errors first, because compileSelector would quote the selector in each of them.
	_, issues := selectorEnvironment().CompileSource(unquotedSource{common.NewTextSource(text)})
	if first := firstProblem(text, issues); first != "" {
		return first, false
	}
	r := compileSelector(text)
	if r.Error != nil {
		return r.Error.Detail, false
	}
	return "", r.MaxCost > resourcev1.CELSelectorExpressionMaxCost
}

// firstProblem formats the first error in a selector, or returns "". The time to quote the selector in an error is quadratic in the
// error's column, so issues.Err and issues.String, which format up to 100 errors, can take seconds.
func firstProblem(text string, issues *celgo.Issues) string {
	all := issues.Errors()
	if len(all) == 0 {
		return ""
	}
	return "compilation failed: " + all[0].ToDisplayString(common.NewTextSource(text))
}

// unquotedSource is a source that errors do not quote. CEL's compiler calls issues.Err itself.
type unquotedSource struct{ common.Source }

// Snippet implements common.Source.
func (unquotedSource) Snippet(int) (string, bool) { return "", false }
