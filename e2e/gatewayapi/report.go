package main

import (
	"errors"
	"fmt"
	"maps"
	"regexp"
	"slices"

	"sigs.k8s.io/yaml"
)

var resultLine = regexp.MustCompile(`(?m)^    --- (PASS|FAIL): TestConformance/(\w+) `)

// results returns the names of the tests in the suite's log, without subtests.
func results(log string) (passed, failed []string) {
	for _, m := range resultLine.FindAllStringSubmatch(log, -1) {
		if m[1] == "PASS" {
			passed = append(passed, m[2])
		} else {
			failed = append(failed, m[2])
		}
	}
	return passed, failed
}

// profile is a part of the suite's report.
type profile struct {
	Name           string
	Core, Extended struct {
		Statistics                                     struct{ Passed int }
		FailedTests, SkippedTests, UnsupportedFeatures []string
	}
}

// check returns an error unless a report shows that all tests of the channel have passed.
func (c channel) check(data []byte) (failures error) {
	var report struct {
		GatewayAPIChannel string
		Profiles          []profile
	}
	if err := yaml.Unmarshal(data, &report); err != nil {
		return fmt.Errorf("parse the report: %w", err)
	}
	if report.GatewayAPIChannel != c.name {
		return fmt.Errorf("the report is about the channel %q", report.GatewayAPIChannel)
	}
	profiles := map[string]profile{}
	for _, p := range report.Profiles {
		profiles[p.Name] = p
	}
	for _, name := range slices.Sorted(maps.Keys(c.tests)) {
		p := profiles[name]
		passed := p.Core.Statistics.Passed + p.Extended.Statistics.Passed
		failed := slices.Concat(p.Core.FailedTests, p.Extended.FailedTests)
		skipped := slices.Concat(p.Core.SkippedTests, p.Extended.SkippedTests)
		if passed != c.tests[name] || len(failed) > 0 || len(skipped) > 0 {
			failures = errors.Join(failures, fmt.Errorf("%s: %d tests passed, want %d; failed: %v; skipped: %v; features not claimed: %v",
				name, passed, c.tests[name], failed, skipped, p.Extended.UnsupportedFeatures))
		}
	}
	return failures
}
