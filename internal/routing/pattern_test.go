package routing

import "testing"

func TestAnchorsAndCase(t *testing.T) {
	const expression = "/a|/b"
	start, err := PathRegexp(expression)
	if err != nil {
		t.Fatal(err)
	}
	full, err := FullRegexp(expression)
	if err != nil {
		t.Fatal(err)
	}
	for _, tt := range []struct {
		path        string
		start, full bool
	}{{"/b", true, true}, {"/B", true, false}, {"/a/x", true, false}, {"/x/b", false, false}} {
		if a, b := start.MatchString(tt.path), full.MatchString(tt.path); a != tt.start || b != tt.full {
			t.Errorf("%s: PathRegexp %v and FullRegexp %v, want %v and %v", tt.path, a, b, tt.start, tt.full)
		}
	}
}

func TestExpressionCannotLeaveItsGroup(t *testing.T) {
	const expression = "a)|(b"
	_, startErr := PathRegexp(expression)
	_, fullErr := FullRegexp(expression)
	if startErr == nil || fullErr == nil {
		t.Errorf("%q gives the errors %v and %v, want two", expression, startErr, fullErr)
	}
}
