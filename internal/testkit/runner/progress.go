package main

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"
)

const (
	module = "github.com/wherry-project/wherry/"
	// slowTest is the duration from which a test that passes gets a line of its own.
	slowTest = 10 * time.Second
	// maxListed limits the names in one line.
	maxListed = 6
	// maxRepeated is how many lines of the first failure's output are repeated before the totals.
	maxRepeated = 12
)

// An event is a line of `go test -json`; see `go doc test2json`.
type event struct {
	Action  string
	Package string
	Test    string
	Output  string
	Elapsed float64 // in seconds
}

// progress prints a line for each package and each slow test, and the output of failures. It is safe for concurrent use.
type progress struct {
	out   io.Writer
	begun time.Time

	mu       sync.Mutex
	printed  time.Time
	muted    bool
	running  map[string]*packageRun
	packages int
	tests    map[string]int // the top-level tests, by their last action
	failures []string
	// firstFailure has the first lines of the first failed test. The end of a long log is often all that a reader sees.
	firstFailure []string
}

// packageRun is a package whose tests have not ended.
type packageRun struct {
	// output has the output of the top-level tests that have not ended, and under "" the package's own.
	output map[string]*strings.Builder
	// active has the top-level tests that neither have ended nor wait for their turn.
	active    map[string]bool
	hasFailed bool
}

func newProgress(out io.Writer) *progress {
	now := time.Now()
	return &progress{out: out, begun: now, printed: now, running: map[string]*packageRun{}, tests: map[string]int{}}
}

// consume takes a line of a command's output.
func (p *progress) consume(line []byte) {
	p.mu.Lock()
	defer p.mu.Unlock()
	var e event
	switch {
	case p.muted || len(bytes.TrimSpace(line)) == 0:
	case json.Unmarshal(line, &e) != nil || e.Action == "":
		p.writeLocked(string(line))
	case e.Action == "build-output":
		p.writeLocked(e.Output)
	case e.Package != "":
		p.applyLocked(e)
	}
}

func (p *progress) applyLocked(e event) {
	name := strings.TrimPrefix(e.Package, module)
	run := p.running[name]
	if run == nil {
		run = &packageRun{output: map[string]*strings.Builder{}, active: map[string]bool{}}
		p.running[name] = run
	}
	test, _, isSubtest := strings.Cut(e.Test, "/")
	switch {
	case e.Action == "output":
		run.record(test, e.Output)
	case isSubtest:
	case e.Action == "run" || e.Action == "cont":
		run.active[test] = true
	case e.Action == "pause":
		delete(run.active, test)
	case !slices.Contains([]string{"pass", "fail", "skip"}, e.Action):
	case test == "":
		p.endPackageLocked(name, run, e)
	default:
		p.endTestLocked(name, run, e)
	}
}

func (r *packageRun) record(test, output string) {
	if strings.HasPrefix(output, "=== ") {
		return // RUN, PAUSE, CONT and NAME
	}
	if r.output[test] == nil {
		r.output[test] = &strings.Builder{}
	}
	r.output[test].WriteString(output)
}

// take returns the output of a test, and forgets it.
func (r *packageRun) take(test string) string {
	output := r.output[test]
	delete(r.output, test)
	if output == nil {
		return ""
	}
	return output.String()
}

func (p *progress) endTestLocked(pkg string, run *packageRun, e event) {
	output := run.take(e.Test)
	delete(run.active, e.Test)
	p.tests[e.Action]++
	name := pkg + "." + e.Test
	switch {
	case e.Action == "fail":
		run.hasFailed = true
		p.failures = append(p.failures, name)
		if p.firstFailure == nil {
			lines := slices.Collect(strings.Lines(output))
			p.firstFailure = append([]string{"the output of " + name + " begins:\n"}, lines[:min(len(lines), maxRepeated)]...)
		}
		p.writeLocked(output)
		p.statusLocked("FAIL", fmt.Sprintf("%s (%.0fs)", name, e.Elapsed))
	case e.Action == "skip":
		reason, _, _ := strings.Cut(strings.TrimSpace(output), "\n")
		p.statusLocked("skip", name+": "+reason)
	case e.Elapsed >= slowTest.Seconds():
		p.statusLocked("ok", fmt.Sprintf("%s (%.0fs)", name, e.Elapsed))
	}
}

func (p *progress) endPackageLocked(name string, run *packageRun, e event) {
	delete(p.running, name)
	if e.Action == "skip" {
		return // no test files
	}
	p.packages++
	own := run.take("")
	if e.Action == "pass" {
		took := fmt.Sprintf("%.0fs", e.Elapsed)
		if strings.Contains(own, "\t(cached)") {
			took = "cached"
		}
		p.statusLocked("ok", fmt.Sprintf("%s (%s)", name, took))
		return
	}
	// After a panic or a timeout, the cause is in the output of a test that has not ended.
	for _, test := range slices.Sorted(maps.Keys(run.output)) {
		p.writeLocked(run.take(test))
	}
	p.writeLocked(own)
	p.statusLocked("FAIL", name)
	if !run.hasFailed {
		p.failures = append(p.failures, name)
	}
}

// printRunningAfter lists the running tests if nothing has been printed for the given time.
func (p *progress) printRunningAfter(silence time.Duration) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if time.Since(p.printed) < silence {
		return
	}
	var names []string
	for pkg, run := range p.running {
		for test := range run.active {
			names = append(names, pkg+"."+test)
		}
	}
	slices.Sort(names)
	if len(names) == 0 {
		p.statusLocked("…", "building")
		return
	}
	p.statusLocked("…", "running "+listed(names))
}

// selectedNoTest reports whether packages have run, but none of their tests.
func (p *progress) selectedNoTest() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.packages > 0 && len(p.tests) == 0
}

// mute discards all further output of commands, because the failures of killed tests mean nothing.
func (p *progress) mute() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.muted = true
}

func (p *progress) println(line string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.writeLocked(line + "\n")
}

func (p *progress) printTotals(title string, r result) {
	p.mu.Lock()
	defer p.mu.Unlock()
	line := fmt.Sprintf("%s %s after %v: %d packages; %d tests passed, %d skipped, %d failed",
		title, r.word, time.Since(p.begun).Round(time.Second), p.packages, p.tests["pass"], p.tests["skip"], p.tests["fail"])
	switch {
	case len(p.failures) > 0:
		line += ": " + listed(p.failures)
	case r == failed:
		line += "; a check or a build has failed, see above"
	}
	p.writeLocked(strings.Join(p.firstFailure, "") + line + "\n")
}

func (p *progress) statusLocked(status, text string) {
	seconds := int(time.Since(p.begun).Seconds())
	p.writeLocked(fmt.Sprintf("%2d:%02d  %-4s  %s\n", seconds/60, seconds%60, status, text))
}

func (p *progress) writeLocked(text string) {
	p.printed = time.Now()
	_, _ = io.WriteString(p.out, text) // the run must be cleaned up even if nobody reads
}

func listed(names []string) string {
	if len(names) <= maxListed {
		return strings.Join(names, ", ")
	}
	return fmt.Sprintf("%s and %d more", strings.Join(names[:maxListed], ", "), len(names)-maxListed)
}
