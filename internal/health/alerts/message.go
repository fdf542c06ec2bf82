package alerts

import (
	"fmt"
	"slices"
	"strings"

	"github.com/wherry-project/wherry/internal/report"
)

const (
	// maxText is the length of a text, in bytes, that all services accept together with its title.
	maxText = 1700
	// maxDetailed is the number of changes up to which a message has more than one line for each.
	maxDetailed = 3
)

// message is one or several changes.
type message struct {
	Title   string   `json:"title"`
	Text    string   `json:"text"`
	Changes []Change `json:"problems"`
	urgent  bool
}

// compose sums up changes. total includes older changes that were dropped.
func compose(changes []Change, total int) *message {
	return &message{
		Title:   title(changes, total),
		Text:    text(changes, total),
		Changes: changes,
		urgent:  slices.ContainsFunc(changes, Change.urgent),
	}
}

func title(changes []Change, total int) string {
	if total == 1 {
		c := changes[0]
		subject := fmt.Sprintf("Wherry: %.150s: %s", c.Object, c.Reason)
		if c.Resolved {
			return subject + " is resolved"
		}
		return subject
	}
	var resolved, notes int
	for _, c := range changes {
		if c.Resolved {
			resolved++
		} else if c.Severity == Note {
			notes++
		}
	}
	var parts []string
	if begun := len(changes) - resolved - notes; begun > 0 {
		parts = append(parts, report.Count(begun, "new problem"))
	}
	if resolved > 0 {
		parts = append(parts, fmt.Sprintf("%d resolved", resolved))
	}
	if notes > 0 {
		parts = append(parts, report.Count(notes, "note"))
	}
	return "Wherry: " + strings.Join(parts, ", ")
}

// text has a paragraph for each change that fits, and the number of the other changes.
func text(changes []Change, total int) string {
	var b strings.Builder
	shown := 0
	for _, c := range changes {
		lines := c.lines()
		if total > maxDetailed {
			lines = lines[:1]
		}
		paragraph := strings.Join(lines, "\n")
		if b.Len()+len(paragraph) <= maxText {
			b.WriteString(paragraph + "\n\n")
			shown++
		}
	}
	if shown < total {
		fmt.Fprintf(&b, "%d more: see `wherry status`.", total-shown)
	}
	return strings.TrimSpace(b.String())
}

// lines describes a change. The first line is a summary.
func (c Change) lines() []string {
	var lines []string
	if c.Resolved {
		lines = append(lines, "RESOLVED "+c.Object+". The problem was: "+c.Cause+".")
	} else {
		lines = append(lines, strings.ToUpper(c.Severity)+" "+c.Object+": "+c.Cause+".")
		if c.Affects != "" {
			lines = append(lines, "Affects "+c.Affects+".")
		}
		lines = append(lines, c.Advice+":", c.Remedy)
	}
	if c.Returns > 0 {
		lines = append(lines, "Before that, it came back "+report.Count(c.Returns, "time")+".")
	}
	return lines
}

func (c Change) urgent() bool {
	return !c.Resolved && c.Severity == report.Critical
}
