package walk

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"
)

// slowRecovery is the time after which the progress says what an application has waited for.
const slowRecovery = 30 * time.Second

// summary counts what a run has done, on all its testbeds.
type summary struct {
	began         time.Time
	steps, writes int
	// faults counts the faults that have struck, by their names.
	faults map[string]int
	// known counts the known failures by their names, and firstSeen has the number of steps before each.
	known, firstSeen map[string]int
	// tried and succeeded count the runs of each action in ideal steps.
	tried, succeeded map[string]int
	// failed names each failure, and the directory with its scripts and logs.
	failed []string
	// met has the pairs of actions that have run on one application at once or in consecutive steps.
	met map[[2]string]bool
	// previous has the actions of each application's last step.
	previous map[*app][]string
}

func newSummary() *summary {
	return &summary{
		began:     time.Now(),
		faults:    map[string]int{},
		known:     map[string]int{},
		firstSeen: map[string]int{},
		tried:     map[string]int{},
		succeeded: map[string]int{},
		met:       map[[2]string]bool{},
		previous:  map[*app][]string{},
	}
}

func pair(a, b string) [2]string { return [2]string{min(a, b), max(a, b)} }

// add counts a round, and prints its line of progress.
func (s *summary) add(r *round) {
	var calls []string
	subjects := map[string]bool{}
	for _, x := range r.cluster.script.Rounds[r.number-1].Calls {
		calls = append(calls, x.Subject+" "+x.Name)
		if faultNamed(x.Name) == nil {
			subjects[x.Subject] = true
		} else if r.struck {
			s.faults[x.Name]++
			if write := x.Choices["write"]; write != "" {
				calls[len(calls)-1] += " after write " + write
			}
		} else {
			calls[len(calls)-1] += " (did not strike: the step had ended)"
		}
	}
	s.steps += len(subjects)
	for _, step := range r.steps {
		if step.app == nil || step.app.name == bystander || len(step.actions) == 0 {
			continue
		}
		if name := step.actions[0]; step.isIdeal() && !actionNamed(name).onCluster {
			s.tried[name]++
			if step.succeeded {
				s.succeeded[name]++
			}
		}
		for _, a := range step.actions {
			for _, b := range slices.Concat(step.actions, s.previous[step.app]) {
				s.met[pair(a, b)] = true
			}
		}
		s.previous[step.app] = step.actions
	}
	s.printf("step %d, %.0fs: %s", s.steps, time.Since(r.began).Seconds(), strings.Join(calls, ", "))
	for subject, step := range r.steps {
		if took := step.recovered.Sub(r.acted); took > slowRecovery && step.app != nil {
			s.printf("  %s took %.0fs to come back: %s", subject, took.Seconds(), step.awaited)
		}
	}
	for _, f := range r.failures() {
		if k := knownAs(f); !isUnknown(f) {
			s.printf("known failure %q: %v", k.name, f)
			if s.known[k.name] == 0 {
				s.firstSeen[k.name] = s.steps
			}
			s.known[k.name]++
		}
	}
}

// addWrites counts the acknowledged writes of a testbed at its end.
func (s *summary) addWrites(c *cluster) {
	for _, a := range c.apps {
		for _, w := range a.writers {
			w.mu.Lock()
			s.writes += len(w.acknowledged)
			w.mu.Unlock()
		}
	}
}

// printf prints a line at once. The test's own log would appear only at the end of a subtest.
func (s *summary) printf(format string, args ...any) {
	elapsed := time.Since(s.began)
	fmt.Printf("%3d:%02d  %s\n", int(elapsed.Minutes()), int(elapsed.Seconds())%60, fmt.Sprintf(format, args...))
}

func (s *summary) String() string {
	minutes := time.Since(s.began).Minutes()
	lines := []string{
		fmt.Sprintf("%d steps in %.1f minutes (%.1f a minute), %d acknowledged writes",
			s.steps, minutes, float64(s.steps)/minutes, s.writes),
	}
	var struck []string
	for _, f := range faults {
		struck = append(struck, fmt.Sprintf("%d %s", s.faults[f.name], f.name))
	}
	lines = append(lines, "faults: "+strings.Join(struck, ", "))
	for _, name := range slices.Sorted(maps.Keys(s.known)) {
		lines = append(lines, fmt.Sprintf("known failure %q: %d times, first after %d steps", name, s.known[name], s.firstSeen[name]))
	}
	for _, f := range s.failed {
		lines = append(lines, "FAILED: "+f)
	}
	return strings.Join(lines, "\n")
}

// checkSuccesses returns an error if an action always fails. A single refusal may be right, and the checks accept it.
func (s *summary) checkSuccesses() (err error) {
	const enough = 10
	for _, name := range slices.Sorted(maps.Keys(s.tried)) {
		if s.tried[name] >= enough && s.succeeded[name] == 0 {
			err = errors.Join(err, fmt.Errorf("the action %s has failed in all of %d undisturbed steps", name, s.tried[name]))
		}
	}
	return err
}

// unmet lists the pairs of the named actions that have not met.
func (s *summary) unmet(names []string) string {
	var lines []string
	count := 0
	for i, a := range names {
		others := slices.DeleteFunc(slices.Clone(names[i+1:]), func(b string) bool { return s.met[pair(a, b)] })
		count += len(others)
		if len(others) > 0 {
			lines = append(lines, fmt.Sprintf("\n  %s: %s", a, strings.Join(others, " ")))
		}
	}
	return fmt.Sprintf("%d of %d pairs of actions have not met", count, len(names)*(len(names)-1)/2) + strings.Join(lines, "")
}
