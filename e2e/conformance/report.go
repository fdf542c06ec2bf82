package main

import (
	"errors"
	"fmt"
	"maps"
	"math"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"
)

// report is the result of a run.
type report struct {
	version, labels string // of Kubernetes; which tests were selected
	wherry          string // the version under test
	begun           time.Time
	took            time.Duration
	tests           []test   // all selected tests
	stuck           []string // the namespaces that were still Terminating at the end
}

// with returns the tests in a state.
func (r report) with(s state) []test {
	return slices.DeleteFunc(slices.Clone(r.tests), func(t test) bool { return t.state != s })
}

// verdict returns why the run has failed, or nil.
func (r report) verdict() (err error) {
	if n := len(r.with(failed)); n > 0 {
		err = fmt.Errorf("%d tests failed", n)
	}
	if len(r.stuck) > 0 {
		err = errors.Join(err, fmt.Errorf("%d namespaces were still Terminating after the last test", len(r.stuck)))
	}
	return err
}

// markdown returns the whole report.
func (r report) markdown() string {
	var b strings.Builder
	fmt.Fprintf(&b, "**%d of %d tests pass.** Labels `%s`. %s\n\n", len(r.with(passed)), len(r.tests), r.labels, r.origin())
	b.WriteString(table(r.counts()))
	for i, t := range r.with(failed) {
		if i == 0 {
			b.WriteString("\n### Failed\n")
		}
		fmt.Fprintf(&b, "\n- %s\n\n  ```text\n  %s\n  ```\n",
			t.name, strings.ReplaceAll(strings.ReplaceAll(t.why, "\n", "\n  "), "\n  \n", "\n\n"))
	}
	var skips []string
	for _, t := range r.with(skipped) {
		skips = append(skips, t.name)
	}
	list(&b, "Namespaces that were still Terminating", r.stuck)
	list(&b, "Excluded", r.reasons())
	list(&b, "Skipped by the test itself", skips)
	return b.String()
}

// origin says what was run, and when.
func (r report) origin() string {
	took := "1 minute"
	if minutes := math.Round(r.took.Minutes()); minutes > 1 {
		took = fmt.Sprintf("%.0f minutes", minutes)
	}
	return fmt.Sprintf("Wherry %s, Kubernetes %s, %s, %s.", r.wherry, r.version, r.begun.Format(time.DateOnly), took)
}

// isExcluded reports whether the state of a test is that of an exclusion.
func (t test) isExcluded() bool {
	return t.state == notBuilt || t.state == notRun || t.state == inapplicable
}

// reason returns the state of an excluded test and its cause.
func (t test) reason() string { return fmt.Sprintf("*%s:* %s", t.state, t.why) }

// reasons returns how many tests are excluded for each reason.
func (r report) reasons() (lines []string) {
	counts := map[string]int{}
	for _, t := range r.tests {
		if t.isExcluded() {
			counts[t.reason()]++
		}
	}
	for _, why := range slices.Sorted(maps.Keys(counts)) {
		lines = append(lines, fmt.Sprintf("%s (%d)", why, counts[why]))
	}
	return lines
}

// list writes items under a title, if there are any.
func list(b *strings.Builder, title string, items []string) {
	if len(items) > 0 {
		fmt.Fprintf(b, "\n### %s\n\n- %s\n", title, strings.Join(items, "\n- "))
	}
}

// columns are the states in the order of the table.
var columns = [...]state{passed, skipped, flaky, failed, notBuilt, notRun, inapplicable}

// row has the number of tests in each of the columns.
type row [len(columns)]int

// counts returns the rows of the table by area.
func (r report) counts() map[string]row {
	rows := map[string]row{}
	for _, t := range r.tests {
		n := rows[areaOf(t.name)]
		n[slices.Index(columns[:], t.state)]++
		rows[areaOf(t.name)] = n
	}
	return rows
}

// total returns the number of tests in all states.
func (r row) total() (sum int) {
	for _, count := range r {
		sum += count
	}
	return sum
}

// move counts one test in another state.
func (r row) move(from, to state) row {
	r[slices.Index(columns[:], from)]--
	r[slices.Index(columns[:], to)]++
	return r
}

// table returns the rows and their sum.
func table(rows map[string]row) string {
	var titles []string
	for _, column := range columns {
		titles = append(titles, string(column))
	}
	text := tableLine("area", titles, "tests") + tableLine("---", slices.Repeat([]string{"---:"}, len(columns)), "---:")
	var sum row
	for _, area := range slices.Sorted(maps.Keys(rows)) {
		text += tableLine(area, rows[area].numbers(), rows[area].total())
		for i, n := range rows[area] {
			sum[i] += n
		}
	}
	return text + tableLine("all", sum.numbers(), sum.total())
}

func (r row) numbers() []string {
	var cells []string
	for _, n := range r {
		cells = append(cells, strconv.Itoa(n))
	}
	return cells
}

// tableLine formats one line of the table. It has a cell for each of columns.
func tableLine(area string, cells []string, total any) string {
	text := fmt.Sprintf("| %-19s |", area)
	for i, column := range columns {
		text += fmt.Sprintf(" %*s |", len(column), cells[i])
	}
	return text + fmt.Sprintf(" %5v |\n", total)
}

// parseAreas returns the rows and the notes of each area in the report of the whole suite.
func parseAreas(text string) (map[string]row, map[string]string) {
	rows := map[string]row{}
	notes := map[string]string{}
	var current string
	for line := range strings.Lines(text) {
		var name string
		var n row
		_, err := fmt.Sscanf(line, "| %s | %d | %d | %d | %d | %d | %d | %d |", &name, &n[0], &n[1], &n[2], &n[3], &n[4], &n[5], &n[6])
		if err == nil && name != "all" {
			rows[name] = n
		}
		if name, ok := strings.CutPrefix(line, "### "); ok {
			current = strings.TrimSpace(name)
		} else if current != "" {
			notes[current] += line
		}
	}
	return rows, notes
}

// merged returns the report of the whole suite, in which this run replaces the former results of its area.
// A run of only some tests changes only the tests that had failed: a test that now passes counts as flaky.
func (r report) merged(old, area string, complete bool) string {
	rows, notes := parseAreas(old)
	if complete {
		rows[area] = r.counts()[area]
		notes[area] = r.notes()
	}
	for _, t := range r.tests {
		failure := failedNote + t.name + "\n"
		if complete || !strings.Contains(notes[area], failure) {
			continue
		}
		switch {
		case t.state == passed:
			rows[area] = rows[area].move(failed, flaky)
			notes[area] = strings.Replace(notes[area], failure, flakyNote+t.name+"\n", 1)
		case t.isExcluded():
			rows[area] = rows[area].move(failed, t.state)
			notes[area] = strings.Replace(notes[area], failure, "- "+t.reason()+" (1)\n", 1)
		}
	}
	text := table(rows)
	for _, name := range slices.Sorted(maps.Keys(notes)) {
		text += "\n### " + name + "\n\n" + strings.TrimSpace(notes[name]) + "\n"
	}
	return text
}

// These notes precede the name of a test.
const (
	failedNote = "- **Failed:** "
	flakyNote  = "- **Flaky:** "
)

// notes returns the text about an area below the table of the whole suite.
func (r report) notes() string {
	text := r.origin() + "\n\n"
	for _, t := range r.with(failed) {
		text += failedNote + t.name + "\n"
	}
	for _, namespace := range r.stuck {
		text += "- **Still Terminating:** " + namespace + "\n"
	}
	for _, reason := range r.reasons() {
		text += "- " + reason + "\n"
	}
	return text
}

// rewrite replaces a section of the page, which two comments with its name enclose.
func rewrite(file, section string, text func(old string) string) error {
	begin := "<!-- " + section + ": begin -->\n"
	end := "<!-- " + section + ": end -->\n"
	content, err := os.ReadFile(file)
	if err != nil {
		return err
	}
	before, rest, found := strings.Cut(string(content), begin)
	old, after, closed := strings.Cut(rest, end)
	if !found || !closed {
		return fmt.Errorf("%s has no lines %q and %q", file, begin, end)
	}
	return os.WriteFile(file, []byte(before+begin+"\n"+text(old)+"\n"+end+after), 0o644)
}
