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
	tests := []struct {
		name, expression string
		count            int
		refused          bool
	}{
		{"many usual selectors", usual, 32, false},
		{"several variables", bound, 4, false},
		{"several loops", strings.Repeat(loop, 20) + optional, 4, false},
		{"a long list", `device.driver in [` + strings.Repeat(`"gpu.example.com", `, 500) + `""]`, 4, false},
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
