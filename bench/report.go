package main

import (
	"bytes"
	"fmt"
	"io"
	"os"
	"strings"
	"unicode/utf8"
)

// report collects the results as Markdown, which is also readable on a terminal.
type report struct {
	to  io.Writer
	all bytes.Buffer
}

// print writes text to the output and adds it to the report.
func (r *report) print(format string, args ...any) {
	text := fmt.Sprintf(format, args...)
	r.all.WriteString(text)
	io.WriteString(r.to, text) // if the terminal is closed, a signal ends the run
}

// table is one group of results.
type table struct {
	title string
	// about describes how the results were measured.
	about string
	head  []string
	rows  [][]string
	notes []string
}

func (t *table) add(cells ...string) { t.rows = append(t.rows, cells) }

func (t *table) note(format string, args ...any) {
	t.notes = append(t.notes, fmt.Sprintf(format, args...))
}

// show prints a table with aligned columns.
func (r *report) show(t *table) { r.showAt("###", t) }

// showAt is show with another level of heading. It omits the cells that have no head.
func (r *report) showAt(level string, t *table) {
	r.print("\n%s %s\n\n", level, t.title)
	if t.about != "" {
		r.print("%s\n\n", t.about)
	}
	width := make([]int, len(t.head))
	for _, row := range append([][]string{t.head}, t.rows...) {
		for i, c := range row[:min(len(row), len(width))] {
			width[i] = max(width[i], utf8.RuneCountInString(c))
		}
	}
	line := func(row []string) {
		var b strings.Builder
		for i := range t.head {
			c := ""
			if i < len(row) {
				c = row[i]
			}
			b.WriteString("| " + c + strings.Repeat(" ", width[i]-utf8.RuneCountInString(c)+1))
		}
		r.print("%s|\n", b.String())
	}
	line(t.head)
	rule := make([]string, len(t.head))
	for i := range rule {
		rule[i] = strings.Repeat("-", width[i])
	}
	line(rule)
	for _, row := range t.rows {
		line(row)
	}
	for _, n := range t.notes {
		r.print("\n%s\n", n)
	}
}

// goal adds to text whether the goal is met.
func goal(met bool, text string) string {
	if met {
		return text + ": ok"
	}
	return text + ": **missed**"
}

// endMark ends a section of results in a file.
const endMark = "<!-- end of figures -->"

// around returns a file's text before and after the results of the parts in only. The line
// that begins their section names the command that writes it.
func around(file, only string) (before, after string, err error) {
	beginMark := "<!-- figures: written by make bench WRITE=1 ONLY=" + only + " -->"
	b, err := os.ReadFile(file)
	if err != nil {
		return "", "", err
	}
	before, rest, _ := strings.Cut(string(b), beginMark)
	_, after, ok := strings.Cut(rest, endMark)
	if !ok {
		return "", "", fmt.Errorf("%s lacks the lines %q and %q, between which the figures belong", file, beginMark, endMark)
	}
	return before + beginMark + "\n", "\n" + endMark + after, nil
}

// save replaces the results of the parts in only in a file.
func (r *report) save(file, only string) error {
	before, after, err := around(file, only)
	if err != nil {
		return err
	}
	return os.WriteFile(file, []byte(before+r.all.String()+after), 0o644)
}
