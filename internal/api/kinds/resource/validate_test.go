package resource

import (
	"fmt"
	"strings"
	"testing"

	resourcev1 "k8s.io/api/resource/v1"
	"k8s.io/apimachinery/pkg/util/validation/field"
)

// claimErrors validates a claim that has a selector in several requests.
func claimErrors(text string, requests int) field.ErrorList {
	var claim resourcev1.ResourceClaimSpec
	for i := range requests {
		claim.Devices.Requests = append(claim.Devices.Requests, resourcev1.DeviceRequest{
			Name: fmt.Sprint("r", i),
			Exactly: &resourcev1.ExactDeviceRequest{
				DeviceClassName: "gpu",
				AllocationMode:  resourcev1.DeviceAllocationModeAll,
				Selectors:       []resourcev1.DeviceSelector{{CEL: &resourcev1.CELDeviceSelector{Expression: text}}},
			},
		})
	}
	at := field.NewPath("spec")
	return append(validateClaim(&claim, at), compileClaim(&claim, at)...)
}

func TestUsualSelectorsAreAccepted(t *testing.T) {
	const loop = `["a", "b"].exists(x, x == device.driver || x == device.attributes["a"].b) && `
	tests := []struct {
		name, expression string
		requests         int
	}{
		{"comparisons", `device.attributes["a"].model == "a" && device.capacity["a"].memory.isGreaterThan(quantity("1Gi"))`, 32},
		{"equal quantities", `device.capacity["a"].memory == quantity("64Gi")`, 32},
		{"a number in a name", `int(device.attributes["a"].name.substring(3, 4)) < 4 && device.attributes["a"]["b"] in ["c"]`, 32},
		{"a model", `device.attributes["a"].product.lowerAscii().matches("^.*a100.*$") && device.driver.startsWith("gpu")`, 32},
		{"a conditional", `(has(device.attributes["a"].b) ? device.attributes["a"].b : "c").startsWith("c")`, 32},
		{"versions", `device.attributes["a"].version.compareTo(semver("1.2.0")) >= 0 && device.attributes["a"].version.major() < 3`, 32},
		{"optional attributes",
			`has(device.attributes["a"].b) && "c" in device.attributes["a"] && device.attributes["a"].?d.orValue(true)`, 32},
		{"patterns", `device.attributes["a"].pci.lowerAscii().matches("(?i)^[0-9a-f]{4}:[0-9a-f]{2}:[0-9a-f]{2}[.][0-7]$")`, 32},
		{"variables",
			`cel.bind(g, device.attributes["a"], cel.bind(n, g.cores, g.ecc && n > 1 && ["c", "d"].exists(x, x == g.model)))`, 32},
		{"a variable with a default",
			`cel.bind(m, device.attributes["a"].?b.orValue(""), ` + strings.Repeat(`m == "a" || `, 50) + "false)", 4},
		{"several loops", strings.Repeat(loop, 20) + "true", 4},
		{"a loop over all attributes", `device.attributes.exists(d, device.attributes[d].exists(name, name == "ecc"))`, 1},
		{"many comparisons", strings.Repeat(`device.attributes["gpu.example.com"].index == 1 || `, 120) + "false", 1},
		{"a long list", `device.driver in [` + strings.Repeat(`"gpu.example.com", `, 500) + `""]`, 4},
	}
	for _, tt := range tests {
		if errs := claimErrors(tt.expression, tt.requests); len(errs) > 0 {
			t.Errorf("%s: %.300v", tt.name, errs)
		}
	}
}

// The expressions are small enough to do no harm if they are compiled.
func TestCostlySelectorsAreNotCompiled(t *testing.T) {
	const tooComplex = "too complex"
	tests := []struct {
		name, expression string
		requests         int
		want             string
	}{
		{"a list that doubles", `cel.bind(a, device.driver, [a, a] == [a, a])`, 1, "a list in a claim's selector must"},
		{"a string that doubles", `cel.bind(a, device.driver, a + a == "")`, 1, "cannot use +"},
		{"a string that is squared", `device.driver.replace("", device.driver) == ""`, 1, "cannot use replace"},
		{"a format with a precision", `"%.9999f".format([1.0]) == ""`, 1, "cannot use format"},
		{"a range", `lists.range(9999).size() > 0`, 1, "cannot use range"},
		{"a long string", `device.driver == "` + strings.Repeat("a", 257) + `"`, 1, "at most 256 bytes"},
		{"long bytes", `device.driver == string(b"` + strings.Repeat("a", 257) + `")`, 1, "at most 256 bytes"},
		{"a huge quantity", `quantity("1e99999").isLessThan(quantity("1"))`, 1, "the exponent of a quantity"},
		{"a computed quantity", `quantity(" 1e99999".trim()).isLessThan(quantity("1"))`, 1, "must be a literal"},
		{"a map", `{1: 1}.size() > 0`, 1, "cannot build maps"},
		{"a type that doubles", `[1].map(x, {x: x}).size() > 0`, 1, "cannot use map"},
		{"a macro that doubles", `device.attributes["a"].?b.optMap(x, x).value()`, 1, "cannot use optMap"},
		{"a variable of an unknown type", `cel.bind(a, dyn(1).value(), a == 1)`, 1, "cel.bind can name only"},
		{"a type's name as a variable", `cel.bind(a, list, a == a)`, 1, "cannot use list"},
		{"an index of an attribute", `cel.bind(a, device.attributes["a"].b["c"], a == 1)`, 1, "cel.bind can name only"},
		{"null as a default", `cel.bind(a, device.attributes["a"].?b.orValue(null), a == 1)`, 1, "cel.bind can name only"},
		{"another device", `cel.bind(device, device.attributes["a"].b, true)`, 1, "other than device"},
		{"a loop over an empty list", `[].all(a, a == 1)`, 1, "one or more"},
		{"a loop over a computed list", `(true ? [1] : [2]).all(a, a == 1)`, 1, "can loop only"},
		{"nested loops", strings.Repeat(`[1, 2, 3, 4, 5, 6].all(a, `, 5) + "true)))))", 1, tooComplex},
		{"a pattern with a long program", `"".matches("(` + strings.Repeat("a", 100) + `){1000}")`, 1, tooComplex},
		{"a pattern that is slow to parse", `"".matches(r"(?i)` + strings.Repeat(`[B-\x{1E942}]`, 10) + `")`, 1, tooComplex},
		{"a computed pattern", `"".matches(string(b"a"))`, 1, "must be a literal"},
		{"a pattern in place of the text", `matches("(a){1000}", "a")`, 1, "cannot use matches"},
		{"an expression in place of cel", `[1].map(x, {x: x}).bind(a, device, true)`, 1, "cannot use bind"},
		{"bind as a function", `bind([1].map(x, {x: x}), a, device, true)`, 1, "cannot use bind"},
		{"a type that nests", `dyn(type(type(1))) == 1`, 1, "cannot use type"},
		{"a library's function with an allowed name", `sets.contains([1], [1])`, 1, "cannot use sets"},
		{"a global name as a variable", `cel.bind(.list, device, true)`, 1, "needs a simple name"},
		{"many calls in one selector", strings.Repeat("1 == 1 && ", 200) + "true", 1, tooComplex},
		{"a field of a conditional", `(true ? device.attributes : device.attributes).a.b`, 1, "cannot use (c ? a : b)"},
		{"an index of a conditional", `(true ? device.attributes : device.attributes)["a"].b`, 1, "cannot use (c ? a : b)"},
		{".? of a conditional", `(true ? device.attributes : device.attributes).?a.hasValue()`, 1, "cannot use (c ? a : b)"},
		{"[?] of a conditional", `(true ? device.attributes : device.attributes)[?"a"].hasValue()`, 1, "cannot use (c ? a : b)"},
		{"the sum of the selectors", `1 in [` + strings.Repeat("1,", 400) + `1]`, 32, tooComplex},
		{"a syntax error", `device.attributes["a"].?b.optMap(x, x))`, 1, "compilation failed: ERROR"},
	}
	for _, tt := range tests {
		errs := claimErrors(tt.expression, tt.requests)
		if len(errs) != 1 || !strings.Contains(errs[0].Detail, tt.want) {
			t.Errorf("%s: the errors are %.400v, want one with %q", tt.name, errs, tt.want)
		}
	}
}

func TestOnlyASelectorsFirstErrorIsFormatted(t *testing.T) {
	for _, text := range []string{"# # #", "device.a || device.b || device.c"} {
		errs := claimErrors(text, 1)
		if len(errs) != 1 || strings.Count(errs[0].Detail, "ERROR") != 1 {
			t.Errorf("%s: the errors are %v, want one error of CEL", text, errs)
		}
	}
}

func TestClassMayUseAllOfCEL(t *testing.T) {
	const text = `device.attributes["a"].?b.optMap(x, [x, x] == [1, 1]).orValue(device.driver + "x" == "ax")`
	selectors := []resourcev1.DeviceSelector{{CEL: &resourcev1.CELDeviceSelector{Expression: text}}}
	if errs := validateClass(&resourcev1.DeviceClass{Spec: resourcev1.DeviceClassSpec{Selectors: selectors}}); len(errs) > 0 {
		t.Error(errs)
	}
}
