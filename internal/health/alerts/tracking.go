package alerts

import (
	"maps"
	"slices"
	"time"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/internal/base/backoff"
	"github.com/wherry-project/wherry/internal/base/prototime"
	"github.com/wherry-project/wherry/internal/health/problems"
	"github.com/wherry-project/wherry/internal/report"
)

const (
	// routineFactor multiplies the grace period of a state that is normal during maintenance.
	routineFactor = 48
	// memory is how long a problem that has ended is remembered, and the longest wait before a
	// flapping problem counts as ended.
	memory = 6 * time.Hour
	// maxTracked limits the tracked problems. Further problems wait until others have ended, unless
	// they belong to no namespace.
	maxTracked = 500
	// maxPerShare keeps one namespace from using up maxTracked; see problems.Problem.Share.
	maxPerShare = maxTracked / 10
)

// tracked is a problem that is present, or was present recently.
type tracked struct {
	Share string `json:"namespace,omitempty"`
	// Present is the last observation, and Changed is since when. Lasted sums the earlier times of presence.
	Present bool          `json:"present,omitempty"`
	Changed time.Time     `json:"changed"`
	Lasted  time.Duration `json:"lasted,omitempty"`
	// Alert is the message about its beginning, until the message about its end.
	Alert *Change `json:"alert,omitempty"`
	// OutageAnnounced reports whether Alert was about a problem that affected another namespace.
	OutageAnnounced bool `json:"outageAnnounced,omitempty"`
	// Worsened is since when a problem whose Alert is a warning has been critical.
	Worsened time.Time `json:"worsened,omitzero"`
	// Rounds counts the messages about its end.
	Rounds int `json:"rounds,omitempty"`
}

// idOf returns the key of a finding in State.Problems.
func idOf(f *problems.Finding) string {
	return f.Key.String() + " " + string(f.Aspect)
}

// observe compares the current problems with the tracked problems, and appends the changes that are due. check may change the
// remedies of the problems that are about to be announced.
func (s *State) observe(found *problems.Report, grace time.Duration, now time.Time, check func([]*wherryv1.Problem)) {
	current := found.Problems(problems.Everything, "")
	s.track(current)
	present := map[string]bool{}
	var due []*tracked
	var described []*wherryv1.Problem
	for _, p := range current {
		id := idOf(p.Root)
		present[id] = true
		t := s.Problems[id]
		if t == nil {
			continue
		}
		t.observePresent(now)
		t.observeSeverity(p, now)
		if t.isDue(p, grace, now) && !slices.Contains(due, t) {
			t.OutageAnnounced = p.AffectsOthers()
			due = append(due, t)
			described = append(described, p.Problem)
		}
	}
	check(described)
	for i, t := range due {
		s.announce(t, described[i])
	}
	// A problem that people know of has not ended if it is now a consequence, or if its pods only start anew.
	for _, f := range found.Findings {
		t := s.Problems[idOf(f)]
		if t != nil && t.Alert != nil && f.Root().Reason != problems.ReasonScaledToZero {
			present[idOf(f)] = true
		}
	}
	for _, id := range slices.Sorted(maps.Keys(s.Problems)) {
		if !present[id] {
			s.observeAbsent(id, grace, now)
		}
	}
}

// track begins to track new problems as far as the limits allow, and forgets those that were silenced.
func (s *State) track(current []problems.Problem) {
	perShare := map[string]int{}
	for _, t := range s.Problems {
		perShare[t.Share]++
	}
	ended := s.endedProblems(current)
	for _, p := range current {
		id := idOf(p.Root)
		share := p.Share()
		withinTotal := len(s.Problems) < maxTracked || p.Root.Namespace == "" // tenants must not crowd out the cluster's own problems
		switch {
		case p.Silenced:
			delete(s.Problems, id)
		case s.Problems[id] != nil:
			s.moveToShare(id, p, perShare)
		case withinTotal && perShare[share] < maxPerShare:
			s.Problems[id] = &tracked{Share: share}
			perShare[share]++
		case len(ended[share]) > 0: // a new problem displaces an old one, whose end is then not announced
			delete(s.Problems, ended[share][0])
			ended[share] = ended[share][1:]
			s.Problems[id] = &tracked{Share: share}
		}
	}
}

// moveToShare moves a tracked problem to the share that it has now. If that is its namespace's own share and is full, the problem is
// forgotten. Otherwise a tenant could fill the share of the problems that affect others with problems that have done so for a moment.
func (s *State) moveToShare(id string, p problems.Problem, perShare map[string]int) {
	t := s.Problems[id]
	share := p.Share()
	switch {
	case t.Share == share:
	case perShare[share] < maxPerShare:
		perShare[t.Share]--
		perShare[share]++
		t.Share = share
	case !p.AffectsOthers():
		perShare[t.Share]--
		delete(s.Problems, id)
	}
}

// endedProblems returns, by share, the IDs of the tracked problems that are not current. Problems whose end has yet to be
// announced come last.
func (s *State) endedProblems(current []problems.Problem) map[string][]string {
	isCurrent := map[string]bool{}
	for _, p := range current {
		isCurrent[idOf(p.Root)] = true
	}
	ended := map[string][]string{}
	for _, id := range slices.Sorted(maps.Keys(s.Problems)) {
		switch t := s.Problems[id]; {
		case isCurrent[id]:
		case t.Alert == nil:
			ended[t.Share] = slices.Insert(ended[t.Share], 0, id)
		default:
			ended[t.Share] = append(ended[t.Share], id)
		}
	}
	return ended
}

func (t *tracked) observePresent(now time.Time) {
	clockWentBack := t.Changed.After(now)
	if !t.Present || clockWentBack {
		t.Present = true
		t.Changed = now
		if t.Alert != nil {
			t.Alert.Returns++
		}
	}
}

func (t *tracked) observeSeverity(p problems.Problem, now time.Time) {
	isWorse := t.Alert != nil && t.Alert.Severity != report.Critical && report.Severity(p.Severity) == report.Critical
	switch {
	case !isWorse:
		t.Worsened = time.Time{}
	case t.Worsened.IsZero() || t.Worsened.After(now):
		t.Worsened = now
	}
}

// isDue reports whether a problem has yet to be announced, and has been present for the grace period in total. An outage of another
// namespace also counts by its own age, because a tenant can replace its cause again and again. An announced problem is due
// again once it has been critical, or has affected another namespace, for the grace period: the first message did not say so.
func (t *tracked) isDue(p problems.Problem, grace time.Duration, now time.Time) bool {
	if p.Root.Routine {
		grace *= routineFactor
	}
	outage := p.AffectsOthersSince()
	outageHasLasted := !outage.IsZero() && now.Sub(outage) >= grace
	if t.Alert != nil {
		isCritical := !t.Worsened.IsZero() && now.Sub(t.Worsened) >= grace
		return isCritical || outageHasLasted && !t.OutageAnnounced
	}
	return outageHasLasted || t.Lasted+now.Sub(t.Changed) >= grace
}

func (s *State) announce(t *tracked, p *wherryv1.Problem) {
	t.Alert = &Change{
		Object:   report.Name(p.Object),
		Severity: report.Severity(p.Severity),
		Reason:   p.Reason,
		Since:    prototime.Text(p.StartTime),
		Cause:    p.Cause,
	}
	beginning := *t.Alert
	beginning.Affects = report.Affected(p)
	beginning.Advice = p.Advice
	beginning.Remedy = report.Command(p.Remedy)
	s.append(t.Share, beginning)
}

// observeAbsent ends a problem that has stayed away for a while. The more often it has ended, the
// longer that takes.
func (s *State) observeAbsent(id string, grace time.Duration, now time.Time) {
	t := s.Problems[id]
	clockWentBack := t.Changed.After(now)
	if t.Present || clockWentBack {
		presence := max(now.Sub(t.Changed), 0)
		t.Lasted += min(presence, routineFactor*grace)
		t.Present = false
		t.Worsened = time.Time{}
		t.Changed = now
	}
	away := now.Sub(t.Changed)
	if t.Alert != nil {
		if away >= backoff.Delay(grace/2, memory, 4*t.Rounds) {
			s.resolve(t, now)
		}
		return
	}
	if away < grace/2 {
		return
	}
	t.Lasted = 0
	if t.Rounds == 0 || away >= memory {
		delete(s.Problems, id)
	}
}

// resolve announces the end of a problem.
func (s *State) resolve(t *tracked, now time.Time) {
	end := *t.Alert
	end.Resolved = true
	s.append(t.Share, end)
	t.Alert = nil
	t.Changed = now
	t.Lasted = 0
	t.Rounds++
}
