package resource

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	resourcev1 "k8s.io/api/resource/v1"
	"k8s.io/apimachinery/pkg/util/validation/field"
)

// The costly expressions are small enough to do no harm if they are compiled.
func TestCostlySelectorsAreNotCompiled(t *testing.T) {
	const (
		usual = `device.attributes["gpu.example.com"].model == "a" && device.capacity["example.com"].memory.isGreaterThan(quantity("1Gi"))`
		bound = `cel.bind(g, device.attributes["gpu.example.com"], cel.bind(n, g.cores, cel.bind(m, g.model,
			g.vendor == "v" && g.ecc && n > 1 && n < 9 && n != 5 && (m == "a" || m == "b" || ["c", "d"].exists(x, x == m)))))`
		loop     = `["a", "b"].exists(x, x == device.driver || x == device.attributes["a"].b) && `
		optional = `device.attributes["a"].?b.optMap(x, x == 1).orValue(false)`
	)
	nested := func(n int) string { return strings.Repeat("[", n) + strings.Repeat("]", n) + ".size() > 0" }
	// Each lookup makes the type of one key that of its value.
	lookups := "cel.bind(v, " + strings.Repeat("{[][0]: ", 10) + "1" + strings.Repeat("}", 10) + ", v"
	for i := range 10 {
		lookups += "[v" + strings.Repeat(".a", i+1) + "]"
	}
	lookups += " == 1)"
	// Each comparison replaces the type of a by one that has the former type twice.
	comparisons := func(a string) string {
		return "cel.bind(a, " + a + ", cel.bind(v, {a: a}, [a == int" + strings.Repeat(", a == type(v)", 6) + "][0]))"
	}
	models := `cel.bind(m, device.attributes["a"].?b.orValue(""), ` + strings.Repeat(`m == "a" || `, 50) + "false)"
	repeated := `"(` + strings.Repeat("a", 100) + `){1000}"`
	tests := []struct {
		name, expression string
		count            int
		refused          bool
	}{
		{"many usual selectors", usual, 32, false},
		{"several variables", bound, 4, false},
		{"several loops", strings.Repeat(loop, 20) + optional, 4, false},
		{"a long list", `device.driver in [` + strings.Repeat(`"gpu.example.com", `, 500) + `""]`, 4, false},
		{"a variable with many uses", models, 4, false},
		{"usual patterns", `device.attributes["a"].pci.matches("(?i)^[0-9a-f]{4}:[0-9a-f]{2}:[0-9a-f]{2}[.][0-7]$")`, 32, false},
		{"lookups that double a type", lookups, 1, true},
		{"comparisons that double a type", comparisons("[][0]"), 1, true},
		{"the same with a dynamic value", comparisons("dyn(1).value()"), 1, true},
		{"the same with null", comparisons(`null["a"]`), 1, true},
		{"the same with a qualified function", comparisons(".optional.none()"), 1, true},
		{"a pattern with a long program", `"".matches(` + repeated + `)`, 1, true},
		{"a converted pattern", `"".find(string(b` + repeated + `)) == ""`, 1, true},
		{"a pattern that is slow to parse", `"".matches(r"(?i)` + strings.Repeat(`[B-\x{1E942}]`, 20) + `")`, 1, true},
		{"a type that doubles", "[1]" + strings.Repeat(".map(x, {x: x})", 12) + ".size() > 0", 1, true},
		{"a type that deepens", "[1]" + strings.Repeat(".map(x, [[[[[[[[[[[[[[[[[[[[x]]]]]]]]]]]]]]]]]]]])", 20) + ".size() > 0", 1, true},
		{"a macro that doubles", "optional.of(true)" + strings.Repeat(".optMap(x, x)", 12) + ".value()", 1, true},
		{"the sum of the selectors", nested(150), 32, true},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			selector := resourcev1.DeviceSelector{CEL: &resourcev1.CELDeviceSelector{Expression: tt.expression}}
			selectors := slices.Repeat([]resourcev1.DeviceSelector{selector}, tt.count)
			var claim resourcev1.ResourceClaimSpec
			for i := range selectors {
				claim.Devices.Requests = append(claim.Devices.Requests, resourcev1.DeviceRequest{
					Name: fmt.Sprint("r", i),
					Exactly: &resourcev1.ExactDeviceRequest{
						DeviceClassName: "gpu",
						AllocationMode:  resourcev1.DeviceAllocationModeAll,
						Selectors:       selectors[i : i+1],
					},
				})
			}
			at := field.NewPath("spec")
			results := map[string]field.ErrorList{
				"claim": append(validateClaim(&claim, at), compileClaim(&claim, at)...),
				"class": validateClass(&resourcev1.DeviceClass{Spec: resourcev1.DeviceClassSpec{Selectors: selectors}}),
			}
			for kind, errs := range results {
				refused := strings.Contains(fmt.Sprint(errs), "too complex to compile")
				if refused != tt.refused || refused != (len(errs) > 0) {
					t.Errorf("the %s has the errors %.300v, want a refusal: %v", kind, errs, tt.refused)
				}
			}
		})
	}
}
