package walk

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/wherry-project/wherry/e2e/harness"
	"github.com/wherry-project/wherry/e2e/walk/script"
)

// roundsPerSeed limits the life of a testbed, and with it the length of a failing script.
const roundsPerSeed = 16

// The short walk of `make test-all`. Its actions are quick, and its seed draws roomy disks.
const (
	shortRounds  = 8
	shortApps    = "shop,db,notes,wiki"
	shortActions = "snapshot,revert,export,import,undelete,adopt,purge,delete-workload,restart,compose-down,kill-leader,kill-node"
)

// TestWalk is the random walk. Each seed gets a new testbed, also after a failure.
func TestWalk(t *testing.T) {
	if *scriptFile != "" {
		replayFile(t, *scriptFile)
		return
	}
	rounds := roundsPerSeed
	names := *selection
	if *duration == 0 {
		rounds = shortRounds
		names = shortActions
	}
	p := newPlanner(t, names)
	p.actions = slices.DeleteFunc(p.actions, func(name string) bool { return actionNamed(name).sweptOnly })
	if len(p.actions) == 0 {
		t.Fatalf("only a sweep runs %s", names)
	}
	s := newSummary()
	defer func() { fmt.Printf("%v\n%s\n", s, s.unmet(p.actions)) }()
	hasTime := func() bool { return time.Since(s.began) < *duration }
	for seed := *firstSeed; seed == *firstSeed || hasTime(); seed++ {
		p.begin(seed)
		setup := p.setup()
		if *duration == 0 {
			setup.Set("apps", shortApps)
		}
		o := runTestbed(t, s, seed, setup, func(c *cluster) []*script.Call {
			timeIsOver := *duration > 0 && !hasTime()
			if len(c.script.Rounds) == rounds || timeIsOver || len(c.active()) < 2 {
				return nil
			}
			return p.round(c)
		})
		report(t, s, o, fmt.Sprint("seed-", seed))
	}
	if err := s.checkSuccesses(); err != nil {
		t.Error(err)
	}
}

// TestScripts replays the scripts of former failures.
func TestScripts(t *testing.T) {
	const dir = "testdata/scripts"
	for _, file := range harness.Must(os.ReadDir(dir))(t) {
		t.Run(file.Name(), func(t *testing.T) { replayFile(t, filepath.Join(dir, file.Name())) })
	}
}

func replayFile(t *testing.T, file string) {
	s, err := script.Parse(string(harness.Must(os.ReadFile(file))(t)))
	if err == nil {
		err = validate(s)
	}
	if err != nil {
		t.Fatalf("%s: %v", file, err)
	}
	counts := newSummary()
	defer fmt.Println(counts)
	played := s.Select(func(*script.Call) bool { return true })
	report(t, counts, replay(t, counts, *firstSeed, played), "replay-"+time.Now().Format("20060102-150405"))
	calls := append(played.Calls(), played.Setup)
	for i, written := range append(s.Calls(), s.Setup) {
		for name, value := range written.Choices {
			if calls[i].Choices[name] != value {
				t.Errorf("%s: %v: %s=%s was not possible, so the walk has run %v", file, written, name, value, calls[i])
			}
		}
	}
}

// planner draws the steps of a walk.
type planner struct {
	// actions and faults are the names from which the seeds draw.
	actions, faults []string
	// swarm means that each seed uses a random half of the actions (Groce et al., "Swarm testing", 2012).
	swarm   bool
	rand    *rand.Rand
	enabled []string
}

// newPlanner returns a planner for the actions and faults in a list, or for all if the list is empty.
func newPlanner(t *testing.T, list string) *planner {
	p := &planner{swarm: list == ""}
	names := strings.Split(list, ",")
	var all []string
	for _, x := range actions {
		all = append(all, x.name)
	}
	for _, f := range faults {
		all = append(all, f.name)
	}
	if p.swarm {
		names = all
	}
	for _, name := range names {
		switch {
		case actionNamed(name) != nil:
			p.actions = append(p.actions, name)
		case faultNamed(name) != nil:
			p.faults = append(p.faults, name)
		default:
			t.Fatalf("there is no action or fault %q; choose among %s", name, strings.Join(all, ","))
		}
	}
	if len(p.actions) == 0 {
		t.Fatalf("%q names no action", list)
	}
	return p
}

func (p *planner) begin(seed uint64) {
	p.rand = rand.New(rand.NewPCG(seed, 1))
	p.enabled = slices.Clone(p.actions)
	if p.swarm {
		p.rand.Shuffle(len(p.enabled), func(i, j int) { p.enabled[i], p.enabled[j] = p.enabled[j], p.enabled[i] })
		p.enabled = p.enabled[:len(p.enabled)/2]
	}
}

// setup returns the call that creates the cluster. If the user has asked for a takeover, the cluster has a standby.
func (p *planner) setup() *script.Call {
	setup := &script.Call{Subject: clusterSubject, Name: "create"}
	if !p.swarm && slices.Contains(p.actions, "takeover") {
		setup.Set("members", withStandby)
	}
	return setup
}

// draw returns an action for an application, or for the cluster if a is nil. It returns nil if no enabled action applies.
func (p *planner) draw(c *cluster, a *app) *action {
	candidates := slices.DeleteFunc(slices.Clone(p.enabled), func(name string) bool { return !actionNamed(name).appliesTo(c, a) })
	if len(candidates) == 0 {
		return nil
	}
	return actionNamed(candidates[p.rand.IntN(len(candidates))]).next(c, a)
}

// round draws the calls of a round: one or two actions for each application, and perhaps an action on the cluster and a fault.
func (p *planner) round(c *cluster) (calls []*script.Call) {
	for _, a := range c.active() {
		for range []int{1, 1, 1, 2}[p.rand.IntN(4)] {
			if x := p.draw(c, a); x != nil {
				calls = append(calls, &script.Call{Subject: a.name, Name: x.name})
			}
		}
	}
	if len(calls) > 0 && len(p.faults) > 0 && p.rand.IntN(5) < 2 {
		calls = append(calls, &script.Call{Subject: calls[p.rand.IntN(len(calls))].Subject, Name: p.faults[p.rand.IntN(len(p.faults))]})
	}
	wanted := len(calls) == 0 || actionNamed(p.enabled[p.rand.IntN(len(p.enabled))]).onCluster
	if x := p.draw(c, nil); x != nil && wanted {
		if x.alone {
			calls = nil
		}
		calls = append(calls, &script.Call{Subject: clusterSubject, Name: x.name})
	}
	return calls
}

// outcome is what has happened on a testbed.
type outcome struct {
	seed   uint64
	script script.Script
	// failures has the unknown failures of the last round.
	failures []failure
	// files has the daemons' logs and the cluster's objects, by the names of files, if there are failures.
	files map[string]string
}

// runTestbed creates a cluster, and plays rounds until next returns none, or until a check fails.
func runTestbed(t *testing.T, s *summary, seed uint64, setup *script.Call, next func(*cluster) []*script.Call) (o outcome) {
	t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
		t.Cleanup(func() { // after the cleanup of the harness, which would print the logs of each failed replay
			if len(o.failures) > 0 {
				t.Fail()
			}
		})
		c := newCluster(t, seed, setup)
		s.printf("seed %d: %v", seed, setup)
		for calls := next(c); len(calls) > 0; calls = next(c) {
			r := c.play(calls)
			s.add(r)
			o.failures = slices.DeleteFunc(r.failures(), func(f failure) bool { return !isUnknown(f) })
			if len(o.failures) > 0 {
				break
			}
		}
		if len(o.failures) == 0 {
			end := c.newStep(nil)
			end.checkIdle()
			o.failures = end.failures
		}
		s.addWrites(c)
		o.seed = seed
		o.script = c.script
		if len(o.failures) > 0 {
			o.files = c.evidence()
		}
	})
	return o
}

// evidence returns the daemons' logs and the cluster's objects, by the names of files.
func (c *cluster) evidence() map[string]string {
	const look = "exec 2>&1; wherry status -o wide; wherry volume list -A; wherry get pods -A -o wide; wherry events -A; " +
		"wherry get deployments,statefulsets,pvc,pv -A -o yaml"
	files := map[string]string{"cluster.txt": c.execute(c.t.Context(), commandLimit, "client", look).stdout}
	for host, log := range c.logs() {
		files[host+".log"] = log
	}
	return files
}

func replay(t *testing.T, counts *summary, seed uint64, s script.Script) outcome {
	return runTestbed(t, counts, seed, s.Setup, func(c *cluster) []*script.Call {
		if played := len(c.script.Rounds); played < len(s.Rounds) {
			return s.Rounds[played].Calls
		}
		return nil
	})
}

// report fails the test if a testbed has had a failure. It saves the script and the logs in a directory with a name, and
// shortens the script.
func report(t *testing.T, s *summary, o outcome, name string) {
	if len(o.failures) == 0 {
		return
	}
	dir := filepath.Join(*output, name)
	fmt.Printf("FAILED with seed %d:\n%s\n", o.seed, o.comment())
	save(t, dir, "walk", o)
	short := o
	s.failed = append(s.failed, fmt.Sprintf("seed %d, check %q: %s", o.seed, o.failures[0].check, dir))
	if len(s.failed) == 1 { // only the first failure, so that the run stays bounded
		short = shrink(t, o)
	}
	if len(short.script.Calls()) < len(o.script.Calls()) {
		save(t, dir, "short", short)
	}
	short.script.Comment = short.comment()
	t.Errorf("%d of %d actions and faults lead to a failure:\n%v", len(short.script.Calls()), len(o.script.Calls()), short.script)
	if *output != "" {
		return
	}
	for name, text := range o.files {
		lines := strings.Split(text, "\n")
		if name != "cluster.txt" {
			lines = lines[max(0, len(lines)-30):]
		}
		t.Logf("%s:\n%s", name, strings.Join(lines[:min(len(lines), 60)], "\n"))
	}
}

func (o outcome) comment() string {
	var all error
	for _, f := range o.failures {
		all = errors.Join(all, f)
	}
	return all.Error()
}

// save writes NAME.sh, the directory NAME-logs, and the files that the script needs.
func save(t *testing.T, dir, name string, o outcome) {
	if *output == "" {
		return
	}
	if name == "walk" {
		if err := os.RemoveAll(dir); err != nil {
			t.Fatal(err)
		}
		writeFiles(t, dir)
	}
	o.script.Comment = o.comment()
	logs := filepath.Join(dir, name+"-logs")
	err := errors.Join(os.MkdirAll(logs, 0o755), os.WriteFile(filepath.Join(dir, name+".sh"), []byte(o.script.String()), 0o755))
	for file, text := range o.files {
		err = errors.Join(err, os.WriteFile(filepath.Join(logs, file), []byte(text), 0o644))
	}
	if err != nil {
		t.Fatal(err)
	}
}

// shrink replays parts of a failing script on new testbeds, and returns the shortest run with the same failure.
func shrink(t *testing.T, failed outcome) outcome {
	ctx, cancel := context.WithTimeout(t.Context(), *shrinkTime)
	defer cancel()
	want := failed.failures[0]
	shortest := failed
	attempt := func(s script.Script) (script.Script, bool) {
		fmt.Printf("shortening the script: %d of %d actions and faults\n", len(s.Calls()), len(failed.script.Calls()))
		o := replay(t, newSummary(), failed.seed, s)
		fails := slices.ContainsFunc(o.failures, func(f failure) bool { return f.subject == want.subject && f.format == want.format })
		if fails {
			shortest = o
		}
		return o.script, fails
	}
	// The applications are independent, so most failures need only their own.
	own := failed.script.Select(func(c *script.Call) bool { return c.Subject == want.subject || c.Subject == clusterSubject })
	ofOneApp := want.subject != clusterSubject && want.subject != bystander
	if ofOneApp && own.Setup.Choices["apps"] != want.subject && ctx.Err() == nil {
		own.Setup.Set("apps", want.subject)
		attempt(own)
	}
	script.Shrink(ctx, shortest.script, attempt)
	return shortest
}
