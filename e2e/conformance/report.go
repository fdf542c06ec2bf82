package main

import (
	"bytes"
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"
	"time"
)

// These lines of the page enclose the report.
const (
	begin = "<!-- report: begin -->\n"
	end   = "<!-- report: end -->\n"
)

// report is the result of a run.
type report struct {
	version, labels string // of Kubernetes; which tests were selected
	begun           time.Time
	took            time.Duration
	missing         parts
	tests           []test // all selected tests
}

// with returns the tests in a state.
func (r report) with(s state) []test {
	return slices.DeleteFunc(slices.Clone(r.tests), func(t test) bool { return t.state != s })
}

// markdown returns the report in the form that the page has.
func (r report) markdown() string {
	var b strings.Builder
	fmt.Fprintf(&b, "**%d of %d tests pass.** Kubernetes %s, labels `%s`, %s, %.0f minutes.\n\n", len(r.with(passed)), len(r.tests),
		r.version, r.labels, r.begun.Format(time.DateOnly), r.took.Minutes())
	r.table(&b)
	for i, t := range r.with(failed) {
		if i == 0 {
			b.WriteString("\n### Failed\n")
		}
		fmt.Fprintf(&b, "\n- %s\n\n  ```text\n  %s\n  ```\n",
			t.name, strings.ReplaceAll(strings.ReplaceAll(t.why, "\n", "\n  "), "\n  \n", "\n\n"))
	}
	for _, part := range r.missing {
		list(&b, "Waiting for "+part.name, slices.DeleteFunc(r.with(waiting), func(t test) bool { return t.why != part.name }))
	}
	list(&b, "Skipped by the test itself", r.with(skipped))
	return b.String()
}

// list writes the names of tests under a title, if there are any.
func list(b *strings.Builder, title string, tests []test) {
	for i, t := range tests {
		if i == 0 {
			fmt.Fprintf(b, "\n### %s (%d)\n\n", title, len(tests))
		}
		fmt.Fprintf(b, "- %s\n", t.name)
	}
}

// table writes the number of tests in each state, by area.
func (r report) table(b *strings.Builder) {
	counts := map[string]map[state]int{}
	for _, t := range r.tests {
		for _, area := range []string{t.area(), "all"} {
			if counts[area] == nil {
				counts[area] = map[state]int{}
			}
			counts[area][t.state]++
		}
	}
	const row = "| %-19s | %6v | %6v | %7v | %7v | %5v |\n"
	fmt.Fprintf(b, row, "area", passed, failed, waiting, skipped, "tests")
	fmt.Fprintf(b, row, "---", "---:", "---:", "---:", "---:", "---:")
	areas := slices.DeleteFunc(slices.Sorted(maps.Keys(counts)), func(area string) bool { return area == "all" })
	for _, area := range append(areas, "all") {
		n := counts[area]
		fmt.Fprintf(b, row, area, n[passed], n[failed], n[waiting], n[skipped], n[passed]+n[failed]+n[waiting]+n[skipped])
	}
}

// write replaces the report in the page.
func (r report) write(file string) error {
	old, err := os.ReadFile(file)
	if err != nil {
		return err
	}
	before, rest, found := bytes.Cut(old, []byte(begin))
	_, after, closed := bytes.Cut(rest, []byte(end))
	if !found || !closed {
		return fmt.Errorf("%s has no lines %q and %q", file, begin, end)
	}
	return os.WriteFile(file, slices.Concat(before, []byte(begin+"\n"+r.markdown()+"\n"+end), after), 0o644)
}
