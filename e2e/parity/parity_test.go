package parity

import (
	"strings"
	"testing"
)

func TestVerdict(t *testing.T) {
	for _, c := range []struct {
		name, got      string
		hasRow, passes bool
	}{
		{"agreement", "docker", false, true},
		{"a difference with a row", "wherry", true, true},
		{"a difference without a row", "wherry", false, false},
		{"a row without a difference", "docker", true, false},
		{"a row for another difference", "other", true, false},
	} {
		if err := verdict(c.got, "docker", "wherry", c.hasRow); (err == nil) != c.passes {
			t.Errorf("%s: got %v, want it to pass: %t", c.name, err, c.passes)
		}
	}
}

// TestRecords checks that the scenarios, the recorded answers and the manual's rows belong together.
func TestRecords(t *testing.T) {
	rows := listed(t)
	seen := map[string]bool{}
	for _, project := range Projects(t) {
		docker, wherry := recorded(t, project+".docker"), recorded(t, project+".wherry")
		for _, s := range sections(read(t, "scenarios/"+project+".txt")) {
			if s.kind != "scenario" {
				continue
			}
			if seen[s.name] {
				t.Errorf("two scenarios have the name %s", s.name)
			}
			seen[s.name] = true
			if docker[s.name] == "" || strings.HasSuffix(docker[s.name], failed) {
				t.Errorf("%s has no answer from Docker: run `make suite NAME=docker RECORD=1`", s.name)
			}
			if _, differs := wherry[s.name]; differs != rows[s.name] {
				t.Errorf("%s needs both a row in %s and an answer in %s.wherry, or neither", s.name, page, project)
			}
			delete(docker, s.name)
			delete(wherry, s.name)
		}
		if len(docker)+len(wherry) > 0 {
			t.Errorf("%s has answers without a scenario: %q %q", project, docker, wherry)
		}
	}
	for name := range rows {
		if !seen[name] {
			t.Errorf("%s has a row for %s, which is no scenario", page, name)
		}
	}
	const minScenarios, minPercent = 80, 95
	agreeing := len(seen) - len(rows)
	t.Logf("%d of %d scenarios agree with Docker", agreeing, len(seen))
	if len(seen) < minScenarios || 100*agreeing < minPercent*len(seen) {
		t.Errorf("want at least %d scenarios, of which %d %% agree: remove a difference instead of adding a row", minScenarios, minPercent)
	}
}
