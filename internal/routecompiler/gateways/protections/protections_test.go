package protections

import (
	"encoding/json"
	"slices"
	"testing"
)

func TestWhichPoliciesProtect(t *testing.T) {
	for _, tt := range []struct {
		kind, spec string
		want       bool
	}{
		{"SecurityPolicy", `{"cors": {}}`, false},
		{"SecurityPolicy", `{"cors": {}, "fieldOfALaterVersion": {}}`, true},
		{"ClientTrafficPolicy", `{"tls": {"minVersion": "1.2"}}`, false},
		{"ClientTrafficPolicy", `{"tls": {"clientValidation": {}}}`, true},
		{"BackendTrafficPolicy", `{"faultInjection": {"delay": {}}}`, false},
		{"BackendTrafficPolicy", `{"faultInjection": {"abort": {"httpStatus": 403}}}`, true},
		{"BackendTrafficPolicy", `{"rateLimit": {}}`, true},
		{"EnvoyPatchPolicy", `{"jsonPatches": [{"name": "evaluation"}]}`, false},
		{"EnvoyPatchPolicy", `{"jsonPatches": [{"name": "envoy.filters.http.lua"}]}`, true},
	} {
		var spec map[string]any
		if err := json.Unmarshal([]byte(tt.spec), &spec); err != nil {
			t.Fatal(err)
		}
		kind := Kinds[slices.IndexFunc(Kinds, func(k Kind) bool { return k.name == tt.kind })]
		if got := kind.Parse("a", "b", map[string]any{"spec": spec}) != nil; got != tt.want {
			t.Errorf("%s %s protects: %v, want %v", tt.kind, tt.spec, got, tt.want)
		}
	}
}
