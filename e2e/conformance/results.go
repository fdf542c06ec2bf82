package main

import (
	"encoding/xml"
	"fmt"
	"os"
	"strings"
)

// state is the result of a test.
type state string

const (
	passed  state = "passed"
	failed  state = "failed"
	flaky   state = "flaky"   // it failed in the run of its area, and passed in a later run of fewer tests
	skipped state = "skipped" // by the test itself
	// A test in one of these states failed or did not run, for the reason of an exclusion.
	notBuilt     state = "not built"      // Wherry lacks the feature
	notRun       state = "not run here"   // the machine lacks something, so nothing is known about the test
	inapplicable state = "does not apply" // the test is about Kubernetes' own components
)

// test is a selected test with its result.
type test struct {
	name  string
	state state
	why   string // the failure, or the reason to exclude or skip the test
}

// areaOf returns the area of a test: one of machineAreas, or else the group that its name begins with, such as sig-apps.
func areaOf(name string) string {
	for area, tests := range machineAreas {
		if tests.MatchString(name) {
			return area
		}
	}
	area, _, _ := strings.Cut(strings.TrimPrefix(name, "["), "]")
	return area
}

// testcase is a test in a JUnit report.
type testcase struct {
	Name    string `xml:"name,attr"`
	Status  string `xml:"status,attr"`
	Failure string `xml:"failure"`
	Error   string `xml:"error"` // instead of Failure after a panic or an interruption
	Skipped struct {
		Message string `xml:"message,attr"`
	} `xml:"skipped"`
}

// readJUnit returns the tests in a report of the suite by name, without set-up and clean-up.
func readJUnit(file string) (map[string]testcase, error) {
	b, err := os.ReadFile(file)
	if err != nil {
		return nil, err
	}
	var report struct {
		Tests []testcase `xml:"testsuite>testcase"`
	}
	if err := xml.Unmarshal(b, &report); err != nil {
		return nil, fmt.Errorf("%s: %w", file, err)
	}
	tests := map[string]testcase{}
	for _, t := range report.Tests {
		if name, ok := strings.CutPrefix(t.Name, "[It] "); ok {
			tests[name] = t
		}
	}
	return tests, nil
}

// evaluate returns the results of the named tests.
func evaluate(names []string, ran map[string]testcase, known exclusions) []test {
	out := make([]test, len(names))
	for i, name := range names {
		c := ran[name]
		cause, isExcluded := known.find(name)
		reason, skips := strings.CutPrefix(c.Skipped.Message, "skipped - ")
		switch {
		case c.Status == "passed":
			out[i] = test{name, passed, ""}
		case isExcluded:
			out[i] = test{name, cause.state, cause.reason}
		case skips:
			out[i] = test{name, skipped, reason}
		case c.Status == "" || c.Status == "skipped":
			out[i] = test{name, failed, "The run ended before this test."}
		default:
			out[i] = test{name, failed, strings.TrimSpace(c.Failure + c.Error)}
		}
	}
	return out
}
