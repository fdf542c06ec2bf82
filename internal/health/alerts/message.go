package alerts

import (
	"fmt"
	"slices"
	"strings"

	"github.com/wherry-project/wherry/internal/health/problems"
	"github.com/wherry-project/wherry/internal/report"
)

const (
	// maxText is the length of a text, in bytes, that all services accept together with its title.
	maxText = 1700
	// minParagraph is the length to which a paragraph is cut at most.
	minParagraph = 160
	// maxDetailed is the number of changes up to which a message has more than one line for each.
	maxDetailed = 3
)

// message is one or several changes.
type message struct {
	Title   string   `json:"title"`
	Text    string   `json:"text"`
	Changes []Change `json:"problems"`
	urgent  bool
	// waiting and total are the arguments of compose.
	waiting []queued
	total   int
}

// compose sums up changes. total includes older changes that were dropped.
func compose(waiting []queued, total int) *message {
	var changes []Change
	for _, c := range waiting {
		changes = append(changes, c.Change)
	}
	return &message{
		Title:   title(changes, total),
		Text:    text(waiting, total),
		Changes: changes,
		urgent:  slices.ContainsFunc(changes, Change.urgent),
		waiting: waiting,
		total:   total,
	}
}

// withoutDetails returns the message without the texts that tenants choose, such as causes and the names of their objects.
func (m *message) withoutDetails() *message {
	brief := slices.Clone(m.waiting)
	for i := range brief {
		c := &brief[i]
		if namespaced := c.Share != "" && !strings.HasPrefix(c.Share, "/"); namespaced { // see problems.Problem.Share
			namespace, _, _ := strings.Cut(c.Share, " ")
			c.Object = "namespace " + namespace
		}
		c.Cause = c.Reason + " (the receiver has refused the details)"
		c.Affects = ""
		c.Advice = "To see the details, run"
		c.Remedy = "wherry status"
	}
	return compose(brief, m.total)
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

// text has a paragraph for each change that fits, and the number of the other changes. Neither by the number nor by the length of
// its problems can a namespace displace another's.
func text(changes []queued, total int) string {
	var paragraphs []string
	for _, c := range problems.InTurns(changes, func(c queued) string { return c.Share }) {
		lines := c.lines()
		if total > maxDetailed {
			lines = lines[:1]
		}
		paragraphs = append(paragraphs, strings.Join(lines, "\n"))
	}
	const gap = "\n\n"
	shares := len(countShares(changes))
	crowded := shares > 1 && len(strings.Join(paragraphs, gap)) > maxText
	var b strings.Builder
	shown := 0
	for _, paragraph := range paragraphs {
		if crowded {
			paragraph = shorten(paragraph, max(maxText/shares-len(gap), minParagraph))
		}
		if b.Len()+len(paragraph) <= maxText {
			b.WriteString(paragraph + gap)
			shown++
		}
	}
	if shown < total {
		fmt.Fprintf(&b, "%d more: see `wherry status`.", total-shown)
	}
	return strings.TrimSpace(b.String())
}

// shorten limits a paragraph to some bytes. It cuts only the summary, since a part of a command could do harm.
func shorten(paragraph string, limit int) string {
	if len(paragraph) <= limit {
		return paragraph
	}
	summary, _, _ := strings.Cut(paragraph, "\n")
	if len(summary) <= limit {
		return summary
	}
	return strings.ToValidUTF8(summary[:limit-len("…")], "") + "…"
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
