package dispatch

import (
	"cmp"
	"maps"
	"sync"
	"time"

	"github.com/wherry-project/wherry/gen/internalv1"
	"github.com/wherry-project/wherry/internal/nodeapi/assignment"
)

// lagValidFor is the time after a node's last sign of life for which its lag is known.
const lagValidFor = 30 * time.Second

// lag measures how far a node is behind its assignment. It outlives the node's sessions, so it also grows if each session
// ends before the node has got its assignment.
type lag struct {
	mu    sync.Mutex
	heard time.Time // the last hello or heartbeat
	sent  uint64    // the revision of the newest delta
	// awaited is the revision that the node has to apply next, and since is when that wait began, or zero.
	awaited uint64
	since   time.Time
	// computing is when the session began to prepare a delta, or zero.
	computing time.Time
	confirmed bool // the node has applied an awaited revision
	problem   string
	vitals    assignment.Vitals
}

// receiveLocked records a sign of life. The time for which the node was away does not count as lag.
func (l *lag) receiveLocked() {
	if time.Since(l.heard) > lagValidFor {
		l.since = time.Time{}
		l.confirmed = false
	}
	l.heard = time.Now()
}

func (l *lag) hello() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.receiveLocked()
}

// heartbeat records the revision that the node has applied.
func (l *lag) heartbeat(applied uint64, problem string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.receiveLocked()
	l.problem = problem
	switch {
	case applied >= l.sent:
		l.since = time.Time{}
		l.confirmed = true
	case l.since.IsZero() || applied >= l.awaited:
		l.awaited = l.sent
		l.since = time.Now()
	}
}

// compute records that the session prepares a delta.
func (l *lag) compute() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.computing = time.Now()
}

// computed records that the delta up to a revision is ready.
func (l *lag) computed(revision uint64, empty bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.computing = time.Time{}
	if empty {
		return
	}
	l.sent = revision
	if l.since.IsZero() {
		l.awaited = revision
		l.since = time.Now()
	}
}

// Lag returns for how long a change of a node's assignment has been waiting to be applied, and the cause if the node has
// reported it. A short lag means that the node keeps up only if known is true.
func (s *Server) Lag(node string) (d time.Duration, cause string, known bool) {
	s.mu.Lock()
	l := &cmp.Or(s.rules[node], &rules{}).lag
	s.mu.Unlock()
	l.mu.Lock()
	defer l.mu.Unlock()
	if time.Since(l.heard) > lagValidFor {
		return 0, "", false
	}
	for _, t := range []time.Time{l.since, l.computing} {
		if !t.IsZero() {
			d = max(d, time.Since(t))
		}
	}
	return d, l.problem, l.confirmed
}

// recordVitals stores what a heartbeat says about the node. It ignores a heartbeat without a time.
func (l *lag) recordVitals(h *internalv1.Heartbeat) {
	if h.GetTime() == 0 || len(h.GetFullClaims()) > assignment.MaxFullClaims {
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	skew := time.Until(time.Unix(h.GetTime(), 0))
	if l.vitals.SkewSince.IsZero() || (skew-l.vitals.Skew).Abs() >= assignment.MaxSkew {
		l.vitals.SkewSince = time.Now()
	}
	l.vitals.Skew = skew
	l.vitals.FullClaims = h.GetFullClaims()
}

// Vitals returns the recent heartbeats, by node.
func (s *Server) Vitals() map[string]assignment.Vitals {
	s.mu.Lock()
	all := maps.Clone(s.rules)
	s.mu.Unlock()
	out := map[string]assignment.Vitals{}
	for node, r := range all {
		r.lag.mu.Lock()
		if time.Since(r.lag.heard) <= lagValidFor && !r.lag.vitals.SkewSince.IsZero() {
			out[node] = r.lag.vitals
		}
		r.lag.mu.Unlock()
	}
	return out
}
