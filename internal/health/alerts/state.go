package alerts

import (
	"maps"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/health/problems"
	"github.com/wherry-project/wherry/internal/report"
)

// maxChanges limits the changes that wait for a receiver. It gets only the number of older changes.
const maxChanges = 200

// Key is the key of the State's record.
var Key = api.Key{Resource: "alerts.internal.wherry", Name: "cluster"}

// State is what a new leader needs to continue.
type State struct {
	Problems map[string]*tracked `json:"problems,omitempty"`
	// Changes are those that some receiver lacks. The last has the number Count.
	Changes []queued `json:"changes,omitempty"`
	Count   int      `json:"count,omitempty"`
	// Sent has the number of the last change that each receiver has got. Heartbeats have no entry.
	Sent map[string]int `json:"sent,omitempty"`
	// Failures has the receivers that fail.
	Failures map[string]problems.Failure `json:"failures,omitempty"`
	// Noted is when the last weekly note was added to the changes.
	Noted time.Time `json:"noted,omitzero"`
}

// Note is the severity of a change that is no problem, and has no end.
const Note = "note"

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

// queued is a change that waits for a receiver.
type queued struct {
	Change
	// Share is that of the problem.
	Share string `json:"share,omitempty"`
	// Dropped counts the changes directly before it for which there was no room.
	Dropped int `json:"dropped,omitempty"`
}

// countShares returns the number of changes in each share.
func countShares(changes []queued) map[string]int {
	counts := map[string]int{}
	for _, c := range changes {
		counts[c.Share]++
	}
	return counts
}

func newState() State {
	return State{
		Problems: map[string]*tracked{},
		Sent:     map[string]int{},
		Failures: map[string]problems.Failure{},
	}
}

// setReceivers forgets the receivers that were removed. A new receiver gets only future changes.
func (s *State) setReceivers(receivers map[string]*corev1.Secret) {
	maps.DeleteFunc(s.Sent, func(name string, _ int) bool { return receivers[name] == nil })
	maps.DeleteFunc(s.Failures, func(name string, _ problems.Failure) bool { return receivers[name] == nil })
	for name, secret := range receivers {
		if !s.listens(name) && secret.Labels[report.ReceiverLabel] != report.Heartbeat {
			s.Sent[name] = s.Count
		}
	}
}

// listens reports whether a receiver gets the changes, rather than heartbeats.
func (s *State) listens(receiver string) bool {
	_, ok := s.Sent[receiver]
	return ok
}

// append adds a change. Without room, the largest share loses its oldest change, which is never the new change.
func (s *State) append(share string, c Change) {
	s.Changes = append(s.Changes, queued{Change: c, Share: share})
	s.Count++
	if len(s.Changes) <= maxChanges {
		return
	}
	counts := countShares(s.Changes)
	most := slices.Max(slices.Collect(maps.Values(counts)))
	i := slices.IndexFunc(s.Changes, func(c queued) bool { return counts[c.Share] == most })
	s.Changes[i+1].Dropped += s.Changes[i].Dropped + 1
	s.Changes = slices.Delete(s.Changes, i, i+1)
}

// pending returns the message that a receiver lacks, or nil.
func (s *State) pending(receiver string) *message {
	lacking := s.Count - s.Sent[receiver]
	if lacking == 0 {
		return nil
	}
	return compose(newest(s.Changes, lacking), lacking)
}

// delivered records that a receiver has got its pending message, or its heartbeat.
func (s *State) delivered(receiver string) {
	delete(s.Failures, receiver)
	if s.listens(receiver) {
		s.Sent[receiver] = s.Count
	}
}

// dropDelivered removes the changes that all receivers have got.
func (s *State) dropDelivered() {
	needed := 0
	for _, sent := range s.Sent {
		needed = max(needed, s.Count-sent)
	}
	s.Changes = newest(s.Changes, needed)
}

// newest returns what is left of the last n changes.
func newest(changes []queued, n int) []queued {
	first := len(changes)
	for first > 0 && n > 0 {
		first--
		n -= 1 + changes[first].Dropped
	}
	return changes[first:]
}
