package main

import (
	"slices"
	"strings"
	"testing"
)

func TestCheck(t *testing.T) {
	const complete = `
gatewayAPIChannel: standard
profiles:
- name: GATEWAY-HTTP
  core: {result: success, statistics: {Failed: 0, Passed: 2, Skipped: 0}}
  extended: {result: success, statistics: {Failed: 0, Passed: 3, Skipped: 0}}
`
	c := channel{name: "standard", tests: map[string]int{"GATEWAY-HTTP": 5}}
	if err := c.check([]byte(complete)); err != nil {
		t.Errorf("a complete report: %v", err)
	}
	for _, tt := range []struct{ name, old, new, want string }{
		{"a test did not run", "Passed: 3", "Passed: 2", "4 tests passed, want 5"},
		{"a test was skipped", "extended: {", "extended: {skippedTests: [CORS], ", "skipped: [CORS]"},
		{"a test failed", "core: {", "core: {failedTests: [Weight], ", "failed: [Weight]"},
		{"a profile is missing", "GATEWAY-HTTP", "GATEWAY-TLS", "0 tests passed"},
		{"other definitions", "standard", "experimental", `channel "experimental"`},
	} {
		err := c.check([]byte(strings.Replace(complete, tt.old, tt.new, 1)))
		if err == nil || !strings.Contains(err.Error(), tt.want) {
			t.Errorf("%s: got %v, want %q", tt.name, err, tt.want)
		}
	}
}

func TestResults(t *testing.T) {
	passed, failed := results(`--- FAIL: TestConformance (9.00s)
    --- PASS: TestConformance/First (1.00s)
        --- PASS: TestConformance/First/request (1.00s)
    --- SKIP: TestConformance/Mesh (0.00s)
    --- FAIL: TestConformance/Second (1.00s)
        --- FAIL: TestConformance/Second/request (1.00s)
`)
	if !slices.Equal(passed, []string{"First"}) || !slices.Equal(failed, []string{"Second"}) {
		t.Errorf("passed %v and failed %v, want First and Second", passed, failed)
	}
}
