// Package alerts tells people when problems begin and end.
//
// Invariants: a change is stored before it is sent, and a receiver's position is stored right afterwards. So a new leader loses no
// message, and repeats only a message that was being sent when the former leader died. Without changes, nothing is written.
package alerts

import (
	"maps"
	"slices"
	"time"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/report"
	"github.com/wherry-project/wherry/internal/base/backoff"
	"github.com/wherry-project/wherry/internal/health/problems"
)

const (
	// routineFactor multiplies the grace period of a state that is normal during maintenance.
	routineFactor = 48
	// memory is how long a problem that has ended is remembered, and the longest wait before a flapping problem counts as ended.
	memory = 6 * time.Hour
	// The limits of the record. Problems beyond maxTracked wait until others have ended; a namespace gets at most a tenth.
	maxTracked = 500
	maxChanges = 200
)

// Key is the key of the State's record.
var Key = api.Key{Resource: "alerts.internal.wherry", Name: "cluster"}

// State is what a new leader needs to continue.
type State struct {
	Problems map[string]*tracked `json:"problems,omitempty"`
	// Changes are those that some receiver lacks. The last has the number Count.
	Changes []Change `json:"changes,omitempty"`
	Count   int      `json:"count,omitempty"`
	// Sent has the number of the last change that each receiver has got, and Failures the receivers that fail.
	Sent     map[string]int              `json:"sent,omitempty"`
	Failures map[string]problems.Failure `json:"failures,omitempty"`
}

// tracked is a problem that is present, or was present recently.
type tracked struct {
	Namespace string `json:"namespace,omitempty"`
	// Present is the last observation, and Changed is since when. Lasted sums the earlier times of presence.
	Present bool          `json:"present,omitempty"`
	Changed time.Time     `json:"changed"`
	Lasted  time.Duration `json:"lasted,omitempty"`
	// Alert is the message about its beginning, until the message about its end.
	Alert *Change `json:"alert,omitempty"`
	// Rounds counts the messages about its end.
	Rounds int `json:"rounds,omitempty"`
}

// Change is the beginning or the end of a problem. A generic webhook gets it in this form.
type Change struct {
	Resolved bool   `json:"resolved"`
	Object   string `json:"object"`
	Severity string `json:"severity"`
	Reason   string `json:"reason"`
	Since    string `json:"since"`
	Cause    string `json:"cause"`
	Affects  string `json:"affects,omitempty"`
	Advice   string `json:"advice,omitempty"`
	Remedy   string `json:"remedy,omitempty"`
	// Returns counts how often the problem went away and came back before its end.
	Returns int `json:"returns,omitempty"`
}

func idOf(f *problems.Finding) string { return f.Key.String() + " " + f.Aspect }

// observe compares the problems with those that people know of.
func (s *State) observe(r *problems.Report, grace time.Duration, now time.Time) {
	present, perNamespace := map[string]bool{}, map[string]int{}
	for _, t := range s.Problems {
		perNamespace[t.Namespace]++
	}
	for _, p := range r.Problems(problems.Everything, "") {
		id, ns := idOf(p.Root), p.Root.Namespace
		if p.Silenced {
			delete(s.Problems, id)
		} else if s.Problems[id] == nil && (len(s.Problems) < maxTracked || ns == "") && perNamespace[ns] < maxTracked/10 {
			s.Problems[id] = &tracked{Namespace: ns}
			perNamespace[ns]++
		}
		if present[id] = true; s.Problems[id] != nil {
			s.present(s.Problems[id], p, grace, now)
		}
	}
	for _, f := range r.Findings { // a known problem has not ended if it is now a consequence, or if its pods only start anew
		if t := s.Problems[idOf(f)]; t != nil && t.Alert != nil && f.Root().Reason != "ScaledToZero" {
			present[idOf(f)] = true
		}
	}
	for _, id := range slices.Sorted(maps.Keys(s.Problems)) {
		if !present[id] {
			s.absent(id, grace, now)
		}
	}
}

func (s *State) present(t *tracked, p problems.Problem, grace time.Duration, now time.Time) {
	if !t.Present || t.Changed.After(now) {
		if t.Present, t.Changed = true, now; t.Alert != nil {
			t.Alert.Returns++
		}
	}
	if p.Root.Routine {
		grace *= routineFactor
	}
	if t.Alert == nil && t.Lasted+now.Sub(t.Changed) >= grace {
		t.Alert = &Change{Object: report.Name(p.Object), Severity: p.Severity, Reason: p.Reason, Since: p.Since, Cause: p.Cause}
		c := *t.Alert
		c.Affects, c.Advice, c.Remedy = report.Affected(p.Problem), p.Advice, p.Remedy
		s.append(c)
	}
}

// absent ends a problem that has stayed away for a while. The more often it has come back, the longer that takes.
func (s *State) absent(id string, grace time.Duration, now time.Time) {
	t := s.Problems[id]
	if t.Present || t.Changed.After(now) {
		t.Present, t.Changed, t.Lasted = false, now, t.Lasted+min(max(now.Sub(t.Changed), 0), routineFactor*grace)
	}
	switch away := now.Sub(t.Changed); {
	case t.Alert != nil && away >= backoff.Delay(grace/2, memory, 4*t.Rounds):
		t.Alert.Resolved = true
		s.append(*t.Alert)
		t.Alert, t.Changed, t.Lasted, t.Rounds = nil, now, 0, t.Rounds+1
	case t.Alert != nil || away < grace/2:
	case t.Rounds == 0 || away >= memory:
		delete(s.Problems, id)
	default:
		t.Lasted = 0
	}
}

func (s *State) append(c Change) {
	s.Changes, s.Count = append(s.Changes[max(len(s.Changes)+1-maxChanges, 0):], c), s.Count+1
}

// pending returns the message that a receiver lacks, or nil.
func (s *State) pending(receiver string) *message {
	n := s.Count - s.Sent[receiver]
	if n == 0 {
		return nil
	}
	return compose(s.Changes[max(len(s.Changes)-n, 0):], n)
}
