package alerts

import (
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
)

func TestCompose(t *testing.T) {
	begun := Change{
		Object:   "node n1",
		Severity: "critical",
		Reason:   "NodeLost",
		Cause:    "it is off",
		Affects:  "pod a/p",
		Advice:   "Run",
		Remedy:   "reboot",
	}
	ended := begun
	ended.Resolved = true
	ended.Returns = 2
	minor := Change{Object: "job a/j", Severity: "warning", Reason: "JobFailed", Cause: "it has failed"}
	long := minor
	long.Cause = strings.Repeat("x", maxText)
	const (
		begunText = "CRITICAL node n1: it is off.\nAffects pod a/p.\nRun:\nreboot"
		endedText = "RESOLVED node n1. The problem was: it is off.\nBefore that, it came back 2 times."
	)
	type result struct {
		Title, Text string
		Urgent      bool
	}
	tests := []struct {
		name    string
		changes []Change
		total   int
		want    result
	}{
		{"a beginning", []Change{begun}, 1, result{"Wherry: node n1: NodeLost", begunText, true}},
		{"an end", []Change{ended}, 1, result{"Wherry: node n1: NodeLost is resolved", endedText, false}},
		{
			name:    "both",
			changes: []Change{begun, ended},
			total:   2,
			want:    result{"Wherry: 1 new problem, 1 resolved", begunText + "\n\n" + endedText, true},
		},
		{
			name:    "only ends",
			changes: []Change{ended, ended},
			total:   2,
			want:    result{"Wherry: 2 resolved", endedText + "\n\n" + endedText, false},
		},
		{
			name:    "many changes get one line each, if it fits",
			changes: []Change{long, minor},
			total:   5,
			want: result{
				Title: "Wherry: 2 new problems",
				Text:  "WARNING job a/j: it has failed.\n\n4 more: see `wherry status`.",
			},
		},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			var s State
			for _, c := range tt.changes {
				s.append("", c)
			}
			m := compose(s.Changes, tt.total)
			if diff := cmp.Diff(tt.want, result{m.Title, m.Text, m.urgent}); diff != "" {
				t.Errorf("compose(%v, %d) (-want +got):\n%s", tt.changes, tt.total, diff)
			}
		})
	}
}
