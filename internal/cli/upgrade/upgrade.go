// Package upgrade implements `wherry cluster upgrade --install`: it upgrades Wherry's package on one machine after
// the other, over the user's ssh.
//
// A round stores nothing. It derives what is left to do from the API and from the machines, so it can be repeated.
// Only members decide which version is installed. The name, the address and the answers of a node are not trusted.
package upgrade

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/wherry-project/wherry/internal/base/version"
	"github.com/wherry-project/wherry/internal/base/wake"
	"github.com/wherry-project/wherry/internal/report"
)

const (
	pollEvery = time.Second
	// settleTime is how long the cluster must stay healthy after a machine's upgrade.
	settleTime = 15 * time.Second
)

// Progress shows one piece of work.
type Progress interface {
	Set(detail string)
	Done()
}

// Round upgrades all machines.
type Round struct {
	// Survey asks the API. It may fail while a member restarts.
	Survey func(ctx context.Context) (State, error)
	// Remote carries out an order on a machine; see SSH.
	Remote func(ctx context.Context, o Order) (Facts, error)
	// Confirm returns an error unless the user agrees.
	Confirm  func(ctx context.Context, question string) error
	Progress func(label string) Progress
	Out      io.Writer

	// Skip has the names of machines that are left out.
	Skip []string
	// ByAddress gives ssh the machines' addresses instead of their names.
	ByAddress bool
	// Timeout limits each wait for a healthy cluster.
	Timeout time.Duration

	cluster string // the cluster's ID
	target  string // the version of the package
	running string // the version that the daemons of that package report; empty until a member has the package
}

// Run shows the plan, asks, and upgrades the machines. It stops at the first failure.
func (r *Round) Run(ctx context.Context) error {
	state, err := r.Survey(ctx)
	if err != nil {
		return err
	}
	machines, err := r.plan(ctx, state)
	if err != nil {
		return fmt.Errorf("nothing was installed: %w", err)
	}
	pending := slices.DeleteFunc(slices.Clone(machines), func(m *machine) bool { return r.isDone(state, m) })
	if err := r.verifyDone(ctx, machines, pending); err != nil {
		return fmt.Errorf("nothing was installed: %w", err)
	}
	if err := r.printPlan(state, machines, pending); err != nil || len(pending) == 0 {
		return err
	}
	if err := r.Confirm(ctx, fmt.Sprintf("Upgrade %s to %s?", report.Count(len(pending), "machine"), r.target)); err != nil {
		return fmt.Errorf("nothing was installed: %w", err)
	}
	for i, m := range pending {
		if err := r.upgrade(ctx, m); err != nil {
			return fmt.Errorf("%w\nThe upgrade stopped at %s, with %d of %s done. When the cluster is healthy, run the command again",
				err, m.name, i, report.Count(len(pending), "machine"))
		}
		fmt.Fprintf(r.Out, "%s is healthy on %s (%d of %d)\n", m.name, r.target, i+1, len(pending))
	}
	return nil
}

// plan returns the machines in their order, after each has shown that it can be upgraded.
func (r *Round) plan(ctx context.Context, state State) ([]*machine, error) {
	machines := state.machines()
	for _, name := range r.Skip {
		if !slices.ContainsFunc(machines, func(m *machine) bool { return m.name == name }) {
			return nil, fmt.Errorf("--skip: no member or node is named %q", name)
		}
	}
	if troubles := state.troubles(r.Skip); len(troubles) > 0 {
		return nil, fmt.Errorf("the cluster is not healthy: %s; `wherry status` says more, and --skip leaves a node out",
			strings.Join(troubles, ", "))
	}
	machines = slices.DeleteFunc(machines, func(m *machine) bool { return slices.Contains(r.Skip, m.name) })
	if len(machines) == 0 || machines[0].member == nil {
		return nil, errors.New("--skip names all members, but only a member can say which version the cluster gets")
	}
	for _, m := range machines {
		if err := r.inspect(ctx, m); err != nil {
			return nil, fmt.Errorf("inspect %s: %w", m.name, err)
		}
	}
	return machines, nil
}

func (r *Round) inspect(ctx context.Context, m *machine) error {
	defer r.Progress("looking for a new package on " + m.name).Done()
	if err := r.order(ctx, m, Inspect); err != nil {
		return err
	}
	if m.facts.Offered == "" || m.facts.Offered != r.target {
		return fmt.Errorf("its repositories offer the version %q, but the first member's offer %q: "+
			"give all machines the same repository, or use --skip", m.facts.Offered, r.target)
	}
	return nil
}

// verifyDone keeps a repeated round from passing the machine at which the last round has stopped.
func (r *Round) verifyDone(ctx context.Context, machines, pending []*machine) error {
	for _, m := range machines {
		if len(pending) > 0 && !slices.Contains(pending, m) {
			if err := r.order(ctx, m, Verify); err != nil {
				return err
			}
		}
	}
	return nil
}

// order runs the script on a machine, and stores the answer.
func (r *Round) order(ctx context.Context, m *machine, action Action) error {
	o := Order{Action: action, Host: r.host(m), Cluster: r.cluster, Version: r.target}
	if m.member != nil {
		o.Member = m.member.ID
	}
	facts, err := r.Remote(ctx, o)
	if err != nil {
		return err
	}
	if action != Inspect && facts.Installed != r.target {
		return fmt.Errorf("%s has the version %s installed instead of %s", m.name, facts.Installed, r.target)
	}
	m.facts = facts
	if action == Inspect && r.target == "" { // the first machine is a member
		r.target = facts.Offered
		r.cluster = facts.Cluster
	}
	if m.member != nil && facts.Installed == r.target {
		r.running = version.String(facts.Program)
	}
	return nil
}

func (r *Round) host(m *machine) string {
	if r.ByAddress {
		return m.address
	}
	return m.name
}

// isDone reports whether a machine has the package and runs it.
func (r *Round) isDone(state State, m *machine) bool {
	return m.facts.Installed == r.target && r.running != "" && len(state.outdated(m, r.running)) == 0
}

func (r *Round) printPlan(state State, machines, pending []*machine) error {
	w := tabwriter.NewWriter(r.Out, 0, 8, 3, ' ', 0)
	fmt.Fprintln(w, "MACHINE\tROLE\tSSH\tINSTALLED\tSTEP")
	var voters []string
	for _, m := range machines {
		step := "none"
		if at := slices.Index(pending, m); at >= 0 {
			step = fmt.Sprintf("%d. install %s with %s", at+1, r.target, m.facts.Manager)
			if m.member != nil && m.member.Voter {
				voters = append(voters, m.name)
			}
		}
		fmt.Fprintf(w, "%s\t%s\t%s\t%s\t%s\n", m.name, m.role(), r.host(m), m.facts.Installed, step)
	}
	fmt.Fprintln(w)
	if len(r.Skip) > 0 {
		fmt.Fprintf(w, "Left out: %s.\n", strings.Join(r.Skip, ", "))
	}
	switch n := state.voters(); {
	case len(pending) == 0:
		fmt.Fprintf(w, "These machines run %s, the newest version in their repositories.\n", r.target)
	case n < 3 && len(voters) > 0:
		fmt.Fprintf(w, "With %s, the cluster has no quorum while %s restarts: the API is away for that time. Pods keep running.\n",
			report.Count(n, "voter"), strings.Join(voters, " or "))
	default:
		fmt.Fprintln(w, "The cluster keeps its quorum, and pods keep running.")
	}
	return w.Flush()
}

func (r *Round) upgrade(ctx context.Context, m *machine) error {
	progress := r.Progress("upgrading " + m.name)
	defer progress.Done()
	// The user may have taken long to answer.
	state, err := r.await(ctx, progress, 0, func(s State) []string { return s.troubles(r.Skip) })
	if err != nil {
		return err
	}
	// A node may share its host with a member of another name, which must not restart again.
	if m.member != nil || len(state.outdated(m, r.running)) > 0 {
		progress.Set(fmt.Sprintf("installing %s with %s", r.target, m.facts.Manager))
		if err := r.order(ctx, m, Install); err != nil {
			return err
		}
	}
	_, err = r.await(ctx, progress, settleTime, func(s State) []string {
		troubles := s.troubles(r.Skip)
		for _, daemon := range s.outdated(m, r.running) {
			troubles = append(troubles, fmt.Sprintf("%s on %s does not report the new version", daemon, m.name))
		}
		return troubles
	})
	if err != nil {
		return err
	}
	return r.order(ctx, m, Verify)
}

// await returns the state once the cluster has had no troubles for the time settle.
func (r *Round) await(ctx context.Context, progress Progress, settle time.Duration, check func(State) []string) (State, error) {
	deadline := time.Now().Add(r.Timeout)
	var healthySince time.Time
	for {
		state, err := r.Survey(ctx)
		troubles := check(state)
		if err != nil {
			troubles = []string{"the API does not answer: " + err.Error()}
		}
		switch {
		case ctx.Err() != nil:
			return State{}, ctx.Err()
		case len(troubles) > 0 && time.Now().After(deadline):
			return State{}, fmt.Errorf("the cluster is not healthy after %v: %s", r.Timeout, strings.Join(troubles, ", "))
		case len(troubles) > 0:
			healthySince = time.Time{}
			progress.Set("waiting: " + strings.Join(troubles, ", "))
		case healthySince.IsZero():
			healthySince = time.Now()
			progress.Set("checking that the cluster stays healthy")
		}
		if len(troubles) == 0 && time.Since(healthySince) >= settle {
			return state, nil
		}
		wake.Wait(ctx, nil, time.After(pollEvery))
	}
}
