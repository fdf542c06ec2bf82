package walk

import (
	"regexp"
	"slices"
	"testing"
)

// knownFailure is a fault of Wherry that is not repaired yet. The walk counts it and goes on, without the
// application if that stays down.
type knownFailure struct {
	name  string
	check string
	// after lists actions of which one must have run in the step. It is empty if the fault can show in any later step.
	after []string
	// text must match the failure. It is as narrow as possible, so that it hides no other fault.
	text string
}

// knownFailures is the list of known failures. The first match counts.
var knownFailures []knownFailure

// knownAs returns the known failure that matches f, or nil.
func knownAs(f failure) *knownFailure {
	for i, k := range knownFailures {
		ran := len(k.after) == 0 || slices.ContainsFunc(k.after, func(name string) bool { return slices.Contains(f.actions, name) })
		if k.check == f.check && ran && regexp.MustCompile("(?s)"+k.text).MatchString(f.text) {
			return &knownFailures[i]
		}
	}
	return nil
}

// isUnknown reports whether a failure ends the walk.
func isUnknown(f failure) bool { return *strict || knownAs(f) == nil }

// TestTables checks the names by which the tables refer to actions.
func TestTables(t *testing.T) {
	for _, k := range knownFailures {
		if _, err := regexp.Compile(k.text); err != nil {
			t.Errorf("known failure %q: %v", k.name, err)
		}
		for _, name := range k.after {
			if actionNamed(name) == nil {
				t.Errorf("known failure %q names the missing action %q", k.name, name)
			}
		}
	}
	for _, x := range actions {
		if (x.ready == nil) != (actionNamed(x.needs) == nil) {
			t.Errorf("action %q needs %q: set both needs and ready, or neither", x.name, x.needs)
		}
	}
}
