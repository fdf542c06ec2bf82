package main

import (
	"os"
	"path/filepath"
	"regexp"
	"testing"
	"time"
)

// missing replaces the list of missing parts, so that the tests do not depend on it.
var missing = parts{{"Disruption budgets", regexp.MustCompile(`DisruptionController`)}}

const junit = `<?xml version="1.0" encoding="UTF-8"?>
<testsuites><testsuite name="Kubernetes e2e suite">
  <testcase name="[SynchronizedBeforeSuite]" status="passed"></testcase>
  <testcase name="[It] [sig-apps] Deployment should roll over [Conformance]" status="passed"></testcase>
  <testcase name="[It] [sig-apps] DisruptionController should scale [Conformance]" status="skipped"><skipped message="skipped"></skipped></testcase>
  <testcase name="[It] [sig-apps] DisruptionController should be listed [Conformance]" status="passed"></testcase>
  <testcase name="[It] [sig-node] Pods should start [Conformance]" status="failed"><failure type="failed">[FAILED] no pod

In [It] at: pods.go:1
</failure></testcase>
  <testcase name="[It] [sig-node] Pods should panic [Conformance]" status="panicked"><error type="panicked">[PANICKED] nil map</error></testcase>
  <testcase name="[It] [sig-node] Pods should run on Windows [Conformance]" status="skipped"><skipped message="skipped - only for windows"></skipped></testcase>
  <testcase name="[It] [sig-node] Pods should end [Conformance]" status="skipped"><skipped message="skipped"></skipped></testcase>
  <testcase name="[It] [sig-node] Pods not selected" status="skipped"><skipped message="skipped"></skipped></testcase>
</testsuite></testsuites>
`

const want = `**2 of 7 tests pass.** Kubernetes v1.2.3, labels ` + "`Conformance`" + `, 2026-01-02, 65 minutes.

| area                | passed | failed | waiting | skipped | tests |
| ---                 |   ---: |   ---: |    ---: |    ---: |  ---: |
| sig-apps            |      2 |      0 |       1 |       0 |     3 |
| sig-node            |      0 |      3 |       0 |       1 |     4 |
| all                 |      2 |      3 |       1 |       1 |     7 |

### Failed

- [sig-node] Pods should start [Conformance]

  ` + "```text" + `
  [FAILED] no pod

  In [It] at: pods.go:1
  ` + "```" + `

- [sig-node] Pods should panic [Conformance]

  ` + "```text" + `
  [PANICKED] nil map
  ` + "```" + `

- [sig-node] Pods should end [Conformance]

  ` + "```text" + `
  The run ended before this test.
  ` + "```" + `

### Waiting for Disruption budgets (1)

- [sig-apps] DisruptionController should scale [Conformance]

### Skipped by the test itself (1)

- [sig-node] Pods should run on Windows [Conformance]
`

// The page gets the result of each selected test, and keeps the text around the report.
func TestReport(t *testing.T) {
	dir := t.TempDir()
	results, page := filepath.Join(dir, "junit.xml"), filepath.Join(dir, "page.md")
	for file, text := range map[string]string{results: junit, page: "# Title\n\n" + begin + "old\n" + end + "\nMore.\n"} {
		if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	ran, err := readJUnit(results)
	if err != nil {
		t.Fatal(err)
	}
	names := []string{
		"[sig-apps] Deployment should roll over [Conformance]",
		"[sig-apps] DisruptionController should be listed [Conformance]",
		"[sig-apps] DisruptionController should scale [Conformance]",
		"[sig-node] Pods should start [Conformance]",
		"[sig-node] Pods should panic [Conformance]",
		"[sig-node] Pods should run on Windows [Conformance]",
		"[sig-node] Pods should end [Conformance]",
	}
	r := report{
		version: "v1.2.3", labels: "Conformance", begun: time.Date(2026, 1, 2, 3, 4, 5, 0, time.UTC),
		took: 65*time.Minute + 3*time.Second, missing: missing, tests: evaluate(names, ran, missing),
	}
	if err := r.write(page); err != nil {
		t.Fatal(err)
	}
	got, err := os.ReadFile(page)
	if err != nil {
		t.Fatal(err)
	}
	if want := "# Title\n\n" + begin + "\n" + want + "\n" + end + "\nMore.\n"; string(got) != want {
		t.Errorf("the page is\n%s\nwant\n%s", got, want)
	}
}

// A run of everything leaves out the tests of missing parts, and the tests that the user skips.
func TestSkip(t *testing.T) {
	if got := missing.skip("Slow"); got != "Slow|DisruptionController" {
		t.Errorf("skip is %s", got)
	}
}
