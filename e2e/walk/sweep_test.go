package walk

import (
	"fmt"
	"maps"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/wherry-project/wherry/e2e/walk/script"
)

// sweptFaults are the faults of a sweep that names none.
var sweptFaults = []string{"kill-command", "kill-leader", "kill-node"}

// TestSweep runs each action again and again, with a fault after its first write, after its second, and so on. A fault at a random
// time mostly misses a short copy.
func TestSweep(t *testing.T) {
	if *duration == 0 {
		t.Skip("slow: `make suite NAME=sweep` runs it")
	}
	p := newPlanner(t, *selection)
	if p.swarm || len(p.faults) == 0 {
		p.faults = sweptFaults
	}
	p.begin(*firstSeed)
	s := newSummary()
	defer fmt.Println(s)
	// change-all only prepares restore-all, and must not be interrupted.
	names := slices.DeleteFunc(p.actions, func(name string) bool { return actionNamed(name).onCluster || name == "change-all" })
	if len(names) == 0 {
		t.Fatal("a sweep needs an action on an application")
	}
	// A sweep of all actions takes hours, so the seed selects the first.
	p.rand.Shuffle(len(names), func(i, j int) { names[i], names[j] = names[j], names[i] })
	for i, name := range names {
		w := &sweep{action: actionNamed(name), faults: p.faults, summary: s}
		if i == 0 {
			w.write = *firstWrite - 1
		}
		apps := slices.DeleteFunc(newApps(), func(a *app) bool { return a.name == bystander || !w.action.appliesTo(nil, a) })
		w.subject = apps[p.rand.IntN(len(apps))].name
		for len(w.faults) > 0 && time.Since(s.began) < *duration && !t.Failed() { // a known failure can break the application
			setup := p.setup()
			setup.Set("apps", w.subject)
			setup.Set("spare-mib", "0")
			report(t, s, runTestbed(t, s, *firstSeed+uint64(i), setup, w.next), fmt.Sprint("sweep-", name))
		}
		if len(w.faults) > 0 {
			s.printf("the sweep ends before %s has had %s after write %d; not begun: %v", name, w.faults[0], w.write+1, names[i+1:])
			return
		}
	}
}

// sweep is the progress of one action.
type sweep struct {
	action  *action
	subject string
	summary *summary
	// faults are those that remain, and write is the last write after which the first of them was to strike.
	faults []string
	write  int
	// struck is how often that fault had struck before the last attempt, and waiting means that the attempt is not evaluated yet.
	struck  int
	waiting bool
	// choices are those of the first run, which all later runs repeat.
	choices map[string]string
}

// next returns the calls of the next round, or none at the end.
func (w *sweep) next(c *cluster) []*script.Call {
	if w.waiting && w.summary.faults[w.faults[0]] == w.struck {
		w.summary.printf("%s of %s has had %s after each write up to %d", w.action.name, w.subject, w.faults[0], w.write-1)
		w.faults = w.faults[1:]
		w.write = 0
	}
	w.waiting = false
	if len(w.faults) == 0 || len(c.active()) == 0 || time.Since(w.summary.began) > *duration {
		return nil
	}
	if first := w.action.next(c, c.app(w.subject)); first != w.action {
		return []*script.Call{{Subject: w.subject, Name: first.name}}
	}
	if w.choices == nil { // the user makes no mistakes, so that the action does its work
		w.choices = map[string]string{"evict": "yes", "stop": "no", "fits": "yes", "to": lastBackup, "objects": "yes"}
	}
	w.write++
	w.struck = w.summary.faults[w.faults[0]]
	w.waiting = true
	moment := map[string]string{"write": strconv.Itoa(w.write), "host": homeNode, "seconds": "0"}
	return []*script.Call{
		{Subject: w.subject, Name: w.action.name, Choices: w.repeatChoices(c)},
		{Subject: w.subject, Name: w.faults[0], Choices: moment},
	}
}

// repeatChoices returns a copy of the choices of the action's last run.
func (w *sweep) repeatChoices(c *cluster) map[string]string {
	for _, x := range c.script.Calls() {
		if x.Name == w.action.name {
			w.choices = x.Choices
		}
	}
	return maps.Clone(w.choices)
}
