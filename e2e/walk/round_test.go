package walk

import (
	"fmt"
	"hash/fnv"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/wherry-project/wherry/e2e/harness"
	"github.com/wherry-project/wherry/e2e/walk/script"
)

// round runs the steps of all applications side by side, with at most one fault, and then the checks.
type round struct {
	cluster *cluster
	// number counts from 1.
	number int
	// began and acted are when the actions began and ended.
	began, acted time.Time
	// leader is the member that led when the round began.
	leader string
	// steps has a step for each application that is not retired and for the cluster, by their subjects.
	steps map[string]*step
	// struck means that a fault has struck.
	struck bool

	mu sync.Mutex
	// repairs run when the faults have ended, and epilogues when all checks have held.
	repairs, epilogues []func(*call)
}

// validate returns an error if a script names something that does not exist.
func validate(s script.Script) error {
	apps := appsOf(s.Setup)
	if list := s.Setup.Choices["apps"]; list != "" && len(apps) != strings.Count(list, ",")+2 {
		return fmt.Errorf("apps=%s: one of these applications does not exist", list)
	}
	for _, c := range s.Calls() {
		x := actionNamed(c.Name)
		isApp := c.Subject != bystander && slices.ContainsFunc(apps, func(a *app) bool { return a.name == c.Subject })
		switch {
		case x == nil && faultNamed(c.Name) == nil:
			return fmt.Errorf("%v: there is no action or fault %q", c, c.Name)
		case x != nil && x.onCluster && c.Subject != clusterSubject:
			return fmt.Errorf("%v: the subject of this action must be %q", c, clusterSubject)
		case (x == nil || !x.onCluster) && !isApp:
			return fmt.Errorf("%v: the cluster has no application %q", c, c.Subject)
		}
	}
	return nil
}

// play runs a round, adds it to the script, and returns it with the failures in its steps.
func (c *cluster) play(calls []*script.Call) *round {
	r := &round{cluster: c, number: len(c.script.Rounds) + 1, steps: map[string]*step{}, leader: c.leader()}
	calls = slices.DeleteFunc(slices.Clone(calls), func(x *script.Call) bool {
		return x.Subject != clusterSubject && !slices.Contains(c.active(), c.app(x.Subject))
	})
	r.prepare(calls)
	r.act(calls)
	r.acted = time.Now()
	c.script.Rounds = append(c.script.Rounds, script.Round{Calls: calls, Recovery: r.check()})
	return r
}

// prepare creates the steps.
func (r *round) prepare(calls []*script.Call) {
	c := r.cluster
	r.steps[clusterSubject] = c.newStep(nil)
	for _, a := range c.apps {
		if !a.retired {
			r.steps[a.name] = c.newStep(a)
			r.steps[a.name].before = c.look(a)
		}
	}
	for subject, s := range r.steps {
		s.round = r
		s.faultless = true
		for _, x := range calls {
			if faultNamed(x.Name) != nil {
				s.faultless = false
			} else if x.Subject == subject || x.Subject == clusterSubject || subject == clusterSubject {
				s.actions = append(s.actions, x.Name)
			}
		}
		s.exclusive = len(s.actions) <= 1
	}
}

// newCall returns the user for a call. Each call has its own random numbers, so the order of the goroutines does not matter.
func (r *round) newCall(x *script.Call, position int) *call {
	stream := fnv.New64()
	fmt.Fprint(stream, r.number, x.Subject, x.Name, position)
	return &call{step: r.steps[x.Subject], Call: x, rand: rand.New(rand.NewPCG(r.cluster.seed, stream.Sum64()))}
}

// as returns the user for commands of the cluster's action that concern one application.
func (u *call) as(subject string) *call {
	return &call{step: u.round.steps[subject], Call: u.Call, rand: u.rand}
}

// act runs the actions and the fault.
func (r *round) act(calls []*script.Call) {
	var all sync.WaitGroup
	defer all.Wait()
	bySubject := map[string]*sync.WaitGroup{}
	for subject := range r.steps {
		bySubject[subject] = &sync.WaitGroup{}
	}
	r.began = time.Now()
	for i, x := range calls {
		if action := actionNamed(x.Name); action != nil {
			bySubject[x.Subject].Go(func() {
				u := r.newCall(x, i)
				action.run(u)
				if u.exclusive {
					u.succeeded = u.lastSucceeded
				}
			})
		}
	}
	for subject, group := range bySubject {
		ended := make(chan struct{})
		all.Go(func() {
			group.Wait()
			close(ended)
		})
		for i, x := range calls {
			if f := faultNamed(x.Name); f != nil && x.Subject == subject {
				all.Go(func() { r.struck = r.newCall(x, i).inject(f, ended) })
			}
		}
	}
}

func (r *round) afterFaults(repair func(*call)) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.repairs = append(r.repairs, repair)
}

func (r *round) afterRecovery(epilogue func(*call)) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.epilogues = append(r.epilogues, epilogue)
}

// recoveryCall is the name of the calls that bring the applications back.
const recoveryCall = "recover"

// check brings the applications back, and runs the checks. It returns the commands that it has run.
func (r *round) check() []string {
	c := r.cluster
	admin := r.newCall(&script.Call{Subject: clusterSubject, Name: recoveryCall}, 0)
	if admin.firstFailure() != nil || !r.awaitMachines(admin) {
		return admin.Commands
	}
	var users []*call
	var group sync.WaitGroup
	for _, a := range c.apps {
		if a.retired {
			continue
		}
		u := r.newCall(&script.Call{Subject: a.name, Name: recoveryCall}, 0)
		users = append(users, u)
		group.Go(func() {
			if r.struck {
				c.deliverBrokenVersion(a)
			}
			u.up = u.recover()
			u.checkData()
		})
	}
	group.Wait()
	for _, u := range users {
		admin.Commands = append(admin.Commands, u.Commands...)
		u.app.retired = !u.up
	}
	if slices.ContainsFunc(r.failures(), isUnknown) {
		return admin.Commands
	}
	if admin.recover() {
		for _, epilogue := range r.epilogues {
			epilogue(admin)
		}
		c.tighten(admin)
		admin.checkRest()
	}
	return admin.Commands
}

// awaitMachines waits until the cluster has recovered from the faults by itself, and reports whether it has.
func (r *round) awaitMachines(admin *call) bool {
	c := r.cluster
	if !r.struck && !slices.ContainsFunc(admin.actions, func(name string) bool { return actionNamed(name).onCluster }) {
		return true
	}
	err := c.await(harness.Patience, c.checkLeader)
	if err == nil {
		for _, repair := range r.repairs {
			repair(admin)
		}
		err = c.await(harness.Patience, c.checkNodes)
	}
	if err != nil {
		admin.fail(checkRest, "the machines do not come back by themselves: %v", err)
		admin.checkLogs()
	}
	return err == nil
}

func (r *round) failures() (all []failure) {
	for _, subject := range slices.Sorted(maps.Keys(r.steps)) {
		all = append(all, r.steps[subject].failures...)
	}
	return all
}
