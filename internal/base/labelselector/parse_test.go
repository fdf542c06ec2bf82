package labelselector

import (
	"strings"
	"testing"
)

func TestRequirementsAreLimited(t *testing.T) {
	for text, valid := range map[string]bool{
		strings.Repeat("a,", maxRequirements-1) + "a":           true,
		strings.Repeat("a,", maxRequirements) + "a":             false,
		strings.Repeat("a in (b),", maxRequirements) + "a":      false,
		"a in (" + strings.Repeat("b,", maxRequirements) + "b)": true,
	} {
		if _, err := ParseQuery(text); (err == nil) != valid {
			t.Errorf("%.20s… of %d bytes: %v", text, len(text), err)
		}
	}
}

func TestStoredRequirementsAreLimited(t *testing.T) {
	for _, count := range []int{maxStoredRequirements, maxStoredRequirements + 1} {
		if _, err := Parse(strings.Repeat("a,", count-1) + "a"); (err == nil) != (count == maxStoredRequirements) {
			t.Errorf("%d requirements: %v", count, err)
		}
	}
}
