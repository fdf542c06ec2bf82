package alerts

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/health/problems"
)

const testGrace = 5 * time.Minute

var noon = time.Date(2030, 1, 1, 12, 0, 0, 0, time.UTC)

func finding(namespace, name string) *problems.Finding {
	return &problems.Finding{Key: api.Key{Resource: "pods", Namespace: namespace, Name: name}, Kind: "Pod"}
}

func reportOf(findings ...*problems.Finding) *problems.Report {
	return &problems.Report{Findings: findings}
}

func TestObserve(t *testing.T) {
	with := func(change func(*problems.Finding)) *problems.Report {
		f := finding("a", "p")
		change(f)
		return reportOf(f)
	}
	absent := reportOf()
	present := reportOf(finding("a", "p"))
	routine := with(func(f *problems.Finding) { f.Routine = true })
	silenced := with(func(f *problems.Finding) { f.Silenced = true })
	restarting := with(func(f *problems.Finding) { f.Quiet = true })
	stopped := with(func(f *problems.Finding) {
		f.Quiet = true
		f.Reason = "ScaledToZero"
	})
	// A phase is observed once a minute.
	type phase struct {
		minutes int
		found   *problems.Report
	}
	tests := []struct {
		name   string
		phases []phase
		want   []string
	}{
		{"shorter than the grace period", []phase{{4, present}, {60, absent}}, nil},
		{"begins and ends", []phase{{10, present}, {60, absent}}, []string{"begins at 5", "ends at 13"}},
		{"short gaps do not reset the time", []phase{{3, present}, {1, absent}, {9, present}}, []string{"begins at 6"}},
		{"a long gap resets the time", []phase{{3, present}, {9, absent}, {9, present}}, []string{"begins at 17"}},
		{"a routine state takes hours", []phase{{300, routine}}, []string{"begins at 240"}},
		{"silenced from the start", []phase{{60, silenced}}, nil},
		{"silenced later, it never ends", []phase{{10, present}, {1, silenced}, {60, absent}}, []string{"begins at 5"}},
		{"new pods do not end it", []phase{{10, present}, {60, restarting}}, []string{"begins at 5"}},
		{"scaling to zero ends it", []phase{{10, present}, {60, stopped}}, []string{"begins at 5", "ends at 13"}},
		{
			name:   "the second end takes longer",
			phases: []phase{{10, present}, {10, absent}, {10, present}, {60, absent}},
			want:   []string{"begins at 5", "ends at 13", "begins at 25", "ends at 70"},
		},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			s := State{Problems: map[string]*tracked{}}
			var got []string
			minute := 0
			for _, p := range tt.phases {
				for range p.minutes {
					s.observe(p.found, testGrace, noon.Add(time.Duration(minute)*time.Minute), unchecked)
					for _, c := range s.Changes[len(got):] {
						verb := "begins"
						if c.Resolved {
							verb = "ends"
						}
						got = append(got, fmt.Sprintf("%s at %d", verb, minute))
					}
					minute++
				}
			}
			if diff := cmp.Diff(tt.want, got); diff != "" {
				t.Errorf("changes by minute (-want +got):\n%s", diff)
			}
		})
	}
}

func TestEndedProblemsLeaveRoomForNewProblems(t *testing.T) {
	many := reportOf()
	for i := range maxPerShare {
		many.Findings = append(many.Findings, finding("a", fmt.Sprint(i)))
	}
	var quiet []*problems.Finding
	for _, f := range many.Findings {
		f := *f
		f.Quiet = true
		quiet = append(quiet, &f)
	}
	next := finding("a", "next")
	for name, rest := range map[string][]*problems.Finding{"gone": nil, "quiet": quiet} {
		s := State{Problems: map[string]*tracked{}}
		before, after := reportOf(rest...), reportOf(append(rest, next)...)
		for i, found := range []*problems.Report{many, many, before, before, after, after} {
			s.observe(found, testGrace, noon.Add(time.Duration(i)*testGrace), unchecked)
		}
		if got := s.Problems[idOf(next)]; got == nil || got.Alert == nil || len(s.Problems) != maxPerShare {
			t.Errorf("%s: the new problem is %+v among %d, want an alert among %d", name, got, len(s.Problems), maxPerShare)
		}
	}
}

func TestFormerCausesDisplaceNoAlertAboutAnotherNamespace(t *testing.T) {
	s := State{Problems: map[string]*tracked{}}
	var all []*problems.Finding
	for i := range 3 * maxPerShare {
		cause := finding("eve", fmt.Sprint(i))
		outage := finding("shop", "web")
		outage.Parent = cause
		all = append(all, cause)
		s.observe(reportOf(append(slices.Clip(all), outage)...), testGrace, noon, unchecked)
		if s.Problems[idOf(cause)] == nil {
			t.Fatalf("cause %d of the outage is not tracked", i)
		}
		s.observe(reportOf(all...), testGrace, noon, unchecked)
	}
}

func TestOutageWithEverNewCausesIsAnnounced(t *testing.T) {
	s := State{Problems: map[string]*tracked{}}
	for minute := range 6 {
		outage := finding("shop", "web")
		outage.Since = noon
		outage.Parent = finding("eve", fmt.Sprint(minute))
		s.observe(reportOf(outage.Parent, outage), testGrace, noon.Add(time.Duration(minute)*time.Minute), unchecked)
		if announced := s.Count > 0; announced != (minute == 5) {
			t.Errorf("in minute %d, the outage is announced: %v", minute, announced)
		}
	}
}

func TestOutageWithAnAnnouncedCauseIsAnnouncedOnce(t *testing.T) {
	s := State{Problems: map[string]*tracked{}}
	for minute := range 60 {
		cause := finding("eve", "app")
		found := reportOf(cause)
		if minute >= 20 {
			outage := finding("shop", "web")
			outage.Since = noon.Add(20 * time.Minute)
			outage.Parent = cause
			found = reportOf(cause, outage)
		}
		s.observe(found, testGrace, noon.Add(time.Duration(minute)*time.Minute), unchecked)
	}
	if len(s.Changes) != 2 || s.Changes[0].Affects != "" || s.Changes[1].Affects == "" {
		t.Errorf("got %+v, want the cause, and then the cause with the outage", s.Changes)
	}
}

func TestWarningThatStaysCriticalIsAnnouncedOnceMore(t *testing.T) {
	s := State{Problems: map[string]*tracked{}}
	for minute := range 60 {
		f := finding("shop", "web")
		isBriefly := minute == 10 || minute == 15
		f.Critical = isBriefly || minute >= 20
		s.observe(reportOf(f), testGrace, noon.Add(time.Duration(minute)*time.Minute), unchecked)
		if minute == 24 && s.Count != 1 {
			t.Errorf("before the problem has been critical for the grace period: %+v", s.Changes)
		}
	}
	if len(s.Changes) != 2 || !s.Changes[1].urgent() {
		t.Errorf("got %+v, want a warning, and then a critical problem", s.Changes)
	}
}

func TestTrackedProblemsAreLimited(t *testing.T) {
	tests := []struct {
		name         string
		namespaces   int
		perNamespace int
		want         int
	}{
		{"one namespace gets a tenth", 1, maxTracked, maxTracked / 10},
		{"all namespaces together", 30, 30, maxTracked},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			found := reportOf()
			for i := range tt.namespaces * tt.perNamespace {
				found.Findings = append(found.Findings, finding(fmt.Sprint(i%tt.namespaces), fmt.Sprint(i)))
			}
			node := finding("", "n1")
			found.Findings = append(found.Findings, node)
			s := State{Problems: map[string]*tracked{}}

			s.observe(found, testGrace, noon, unchecked)
			s.observe(found, testGrace, noon.Add(testGrace), unchecked)

			if s.Problems[idOf(node)] == nil {
				t.Error("the problem of a node is not tracked")
			}
			if got := len(s.Problems) - 1; got != tt.want {
				t.Errorf("%d problems of namespaces are tracked, want %d", got, tt.want)
			}
			if len(s.Changes) > maxChanges || s.Count != tt.want+1 {
				t.Errorf("%d of %d changes are stored, want at most %d of %d", len(s.Changes), s.Count, maxChanges, tt.want+1)
			}
		})
	}
}

func TestClockThatWentBackDelaysNoAlert(t *testing.T) {
	found := reportOf(finding("a", "p"))
	s := State{Problems: map[string]*tracked{}}
	for _, now := range []time.Time{noon.AddDate(1, 0, 0), noon, noon.Add(testGrace)} {
		s.observe(found, testGrace, now, unchecked)
	}
	if s.Count != 1 {
		t.Errorf("%d changes after the grace period, want 1", s.Count)
	}
}

func unchecked([]*wherryv1.Problem) {}

func TestRemedyIsCheckedOnceBeforeItsAlert(t *testing.T) {
	s := State{Problems: map[string]*tracked{}}
	checks := 0
	for i := range time.Duration(3) {
		s.observe(reportOf(finding("a", "p")), testGrace, noon.Add(i*testGrace), func(due []*wherryv1.Problem) {
			for _, p := range due {
				p.Advice = "refused"
				checks++
			}
		})
	}
	if checks != 1 || len(s.Changes) != 1 || s.Changes[0].Advice != "refused" {
		t.Errorf("%d checks, and the changes %+v; want one change with the advice of one check", checks, s.Changes)
	}
}

func TestOneNamespaceDisplacesNoOther(t *testing.T) {
	for _, tt := range []struct {
		name                 string
		before, after, bytes int
	}{
		{"many problems", 16, 0, 140},
		{"one long problem", 1, 0, maxText - 20},
		{"a flood while the receiver is down", maxChanges, 2 * maxChanges, 10},
	} {
		s := newState()
		s.Sent["down"] = 0
		flood := func(n int) {
			for range n {
				s.append("eve", Change{Cause: strings.Repeat("x", tt.bytes)})
			}
		}
		flood(tt.before)
		s.append("shop", Change{Object: "ingress shop/web", Cause: strings.Repeat("y", 140)})
		s.Sent["up"] = s.Count
		flood(tt.after)
		s.dropDelivered()
		if text := s.pending("down").Text; !strings.Contains(text, "shop/web") {
			t.Errorf("%s: the text lacks shop's problem: %s", tt.name, text)
		}
		if m := s.pending("up"); m != nil && strings.Contains(m.Text, "shop/web") {
			t.Errorf("%s: a receiver gets shop's problem twice", tt.name)
		}
	}
}

func TestVolumesDisplaceNoNode(t *testing.T) {
	found := reportOf()
	for i := range maxTracked {
		found.Findings = append(found.Findings, &problems.Finding{Key: api.Key{Resource: "persistentvolumes", Name: fmt.Sprint(i)}})
	}
	node := &problems.Finding{Key: api.Key{Resource: "nodes", Name: "n1"}}
	found.Findings = append(found.Findings, node)
	s := newState()
	s.observe(found, testGrace, noon, unchecked)
	if s.Problems[idOf(node)] == nil {
		t.Error("the problem of a node is not tracked")
	}
}
