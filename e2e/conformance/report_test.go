package main

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/wherry-project/wherry/internal/testkit/faketime"
)

// missing replaces the known exclusions, so that the tests do not depend on them.
var missing = exclusions{{state: notBuilt, reason: "Disruption budgets", tests: named(`DisruptionController`)}}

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

const want = `**2 of 7 tests pass.** Labels ` + "`Conformance`" + `. Wherry v0.1.0, Kubernetes v1.2.3, 2026-01-02, 65 minutes.

| area                | passed | skipped | flaky | failed | not built | not run here | does not apply | tests |
| ---                 |   ---: |    ---: |  ---: |   ---: |      ---: |         ---: |           ---: |  ---: |
| sig-apps            |      2 |       0 |     0 |      0 |         1 |            0 |              0 |     3 |
| sig-node            |      0 |       1 |     0 |      3 |         0 |            0 |              0 |     4 |
| all                 |      2 |       1 |     0 |      3 |         1 |            0 |              0 |     7 |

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

### Excluded

- *not built:* Disruption budgets (1)

### Skipped by the test itself

- [sig-node] Pods should run on Windows [Conformance]
`

// The page gets the result of each selected test, and keeps the text around the report.
func TestReport(t *testing.T) {
	const begin, end = "<!-- report: begin -->\n", "<!-- report: end -->\n"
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
		wherry: "v0.1.0", version: "v1.2.3", labels: "Conformance", begun: time.Date(2026, 1, 2, 3, 4, 5, 0, time.UTC),
		took: 65*time.Minute + 3*time.Second, tests: evaluate(names, ran, missing),
	}
	if err := rewrite(page, "report", func(string) string { return r.markdown() }); err != nil {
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

// The run of an area replaces the results of that area, and keeps those of the other areas.
func TestAreasAreMerged(t *testing.T) {
	run := func(old, area string, stuck []string, states ...state) string {
		r := report{
			wherry: "v0.1.0", version: "v1.2.3", begun: time.Date(2026, 1, 2, 3, 4, 5, 0, time.UTC), took: time.Minute, stuck: stuck,
		}
		for _, s := range states {
			r.tests = append(r.tests, test{"[" + area + "] works", s, "no driver"})
		}
		return "\n" + r.merged(old, area, true) + "\n"
	}
	got := run("\nNo area has run yet.\n", "sig-node", nil, failed, failed)
	got = run(got, "sig-apps", []string{"job-1: a pod is left"}, passed, failed, notRun, notRun, inapplicable, skipped)
	got = run(got, "sig-node", nil, passed, passed)
	const want = `
| area                | passed | skipped | flaky | failed | not built | not run here | does not apply | tests |
| ---                 |   ---: |    ---: |  ---: |   ---: |      ---: |         ---: |           ---: |  ---: |
| sig-apps            |      1 |       1 |     0 |      1 |         0 |            2 |              1 |     6 |
| sig-node            |      2 |       0 |     0 |      0 |         0 |            0 |              0 |     2 |
| all                 |      3 |       1 |     0 |      1 |         0 |            2 |              1 |     8 |

### sig-apps

Wherry v0.1.0, Kubernetes v1.2.3, 2026-01-02, 1 minute.

- **Failed:** [sig-apps] works
- **Still Terminating:** job-1: a pod is left
- *does not apply:* no driver (1)
- *not run here:* no driver (2)

### sig-node

Wherry v0.1.0, Kubernetes v1.2.3, 2026-01-02, 1 minute.

`
	if got != want {
		t.Errorf("got%swant%s", got, want)
	}

	rerun := func(name string, s state) string {
		return "\n" + report{tests: []test{{name, s, ""}}}.merged(want, "sig-apps", false) + "\n"
	}
	if rerun("[sig-apps] works", failed) != want || rerun("[sig-apps] work", passed) != want {
		t.Error("a run of some tests has changed the results, although no failed test has passed")
	}
	// A test that failed once is flaky, not passed.
	mended := strings.NewReplacer("|     0 |      1 |", "|     1 |      0 |", "**Failed:**", "**Flaky:**").Replace(want)
	if got := rerun("[sig-apps] works", passed); got != mended {
		t.Errorf("got%swant%s", got, mended)
	}
}

// A run waits for the deletion of namespaces, and fails if a namespace stays.
func TestTerminatingNamespaces(t *testing.T) {
	for takes, want := range map[time.Duration][]string{cleanUp / 2: nil, time.Hour: {"a: a pod is left", "b: "}} {
		faketime.Test(t, func(t *testing.T) {
			begun := time.Now()
			stuck, err := terminating(t.Context(), func(...string) (string, error) {
				if time.Since(begun) > takes {
					return "", nil
				}
				return "a: a pod is left\nb: \n", nil
			})
			if verdict := (report{stuck: stuck}).verdict(); err != nil || !slices.Equal(stuck, want) || (verdict == nil) != (want == nil) {
				t.Errorf("deletion takes %v: stuck %q, %v, verdict %v", takes, stuck, err, verdict)
			}
		})
	}
}

func TestImagesEndExclusions(t *testing.T) {
	all := exclusions{{reason: "a"}, {reason: "b", image: "server"}, {reason: "c", image: "driver"}}
	got := all.given(images{"driver": "example.com/driver:1"})
	if len(got) != 2 || got[0].reason != "a" || got[1].reason != "b" {
		t.Errorf("got %v, want a and b", got)
	}
}

// A run of everything leaves out the excluded tests, and the tests that the user skips.
func TestSkip(t *testing.T) {
	if got := missing.skip("Slow"); got != "Slow|DisruptionController" {
		t.Errorf("skip is %s", got)
	}
}
