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
	Remote func(ctx context.Context, o Order) (Installation, error)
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
	hosts, err := r.plan(ctx, state)
	if err != nil {
		return fmt.Errorf("nothing was installed: %w", err)
	}
	pending := slices.DeleteFunc(slices.Clone(hosts), func(h *host) bool { return r.isDone(state, h) })
	if err := r.verifyDone(ctx, hosts, pending); err != nil {
		return fmt.Errorf("nothing was installed: %w", err)
	}
	if err := r.printPlan(state, hosts, pending); err != nil || len(pending) == 0 {
		return err
	}
	if err := r.Confirm(ctx, fmt.Sprintf("Upgrade %s to %s?", report.Count(len(pending), "machine"), r.target)); err != nil {
		return fmt.Errorf("nothing was installed: %w", err)
	}
	for i, h := range pending {
		if err := r.upgrade(ctx, h); err != nil {
			return fmt.Errorf("%w\nThe upgrade stopped at %s, with %d of %s done. When the cluster is healthy, run the command again",
				err, h.name, i, report.Count(len(pending), "machine"))
		}
		fmt.Fprintf(r.Out, "%s is healthy on %s (%d of %d)\n", h.name, r.target, i+1, len(pending))
	}
	return nil
}

// plan returns the machines in their order, after each has shown that it can be upgraded.
func (r *Round) plan(ctx context.Context, state State) ([]*host, error) {
	hosts := state.hosts()
	for _, name := range r.Skip {
		if !slices.ContainsFunc(hosts, func(h *host) bool { return h.name == name }) {
			return nil, fmt.Errorf("--skip: no member or node is named %q", name)
		}
	}
	if troubles := state.troubles(r.Skip); len(troubles) > 0 {
		return nil, fmt.Errorf("the cluster is not healthy: %s; `wherry status` says more, and --skip leaves a node out",
			strings.Join(troubles, ", "))
	}
	hosts = slices.DeleteFunc(hosts, func(h *host) bool { return slices.Contains(r.Skip, h.name) })
	if len(hosts) == 0 || hosts[0].member == nil {
		return nil, errors.New("--skip names all members, but only a member can say which version the cluster gets")
	}
	for _, h := range hosts {
		if err := r.inspect(ctx, h); err != nil {
			return nil, fmt.Errorf("inspect %s: %w", h.name, err)
		}
	}
	return hosts, nil
}

func (r *Round) inspect(ctx context.Context, h *host) error {
	defer r.Progress("looking for a new package on " + h.name).Done()
	if err := r.order(ctx, h, Inspect); err != nil {
		return err
	}
	if h.installation.Offered == "" || h.installation.Offered != r.target {
		return fmt.Errorf("its repositories offer the version %q, but the first member's offer %q: "+
			"give all machines the same repository, or use --skip", h.installation.Offered, r.target)
	}
	return nil
}

// verifyDone keeps a repeated round from passing the machine at which the last round has stopped.
func (r *Round) verifyDone(ctx context.Context, hosts, pending []*host) error {
	for _, h := range hosts {
		if len(pending) > 0 && !slices.Contains(pending, h) {
			if err := r.order(ctx, h, Verify); err != nil {
				return err
			}
		}
	}
	return nil
}

// order runs the script on a machine, and stores the answer.
func (r *Round) order(ctx context.Context, h *host, action Action) error {
	o := Order{Action: action, Host: r.sshName(h), Cluster: r.cluster, Version: r.target}
	if h.member != nil {
		o.Member = h.member.ID
	}
	installation, err := r.Remote(ctx, o)
	if err != nil {
		return err
	}
	if action != Inspect && installation.Installed != r.target {
		return fmt.Errorf("%s has the version %s installed instead of %s", h.name, installation.Installed, r.target)
	}
	h.installation = installation
	if action == Inspect && r.target == "" { // the first machine is a member
		r.target = installation.Offered
		r.cluster = installation.Cluster
	}
	if h.member != nil && installation.Installed == r.target {
		r.running = version.String(installation.Program)
	}
	return nil
}

func (r *Round) sshName(h *host) string {
	if r.ByAddress {
		return h.address
	}
	return h.name
}

// isDone reports whether a machine has the package and runs it.
func (r *Round) isDone(state State, h *host) bool {
	return h.installation.Installed == r.target && r.running != "" && len(state.outdated(h, r.running)) == 0
}

func (r *Round) printPlan(state State, hosts, pending []*host) error {
	w := tabwriter.NewWriter(r.Out, 0, 8, 3, ' ', 0)
	fmt.Fprintln(w, "MACHINE\tROLE\tSSH\tINSTALLED\tSTEP")
	var voters []string
	for _, h := range hosts {
		step := "none"
		if at := slices.Index(pending, h); at >= 0 {
			step = fmt.Sprintf("%d. install %s with %s", at+1, r.target, h.installation.Manager)
			if h.member != nil && h.member.Voter {
				voters = append(voters, h.name)
			}
		}
		fmt.Fprintf(w, "%s\t%s\t%s\t%s\t%s\n", h.name, h.role(), r.sshName(h), h.installation.Installed, step)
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

func (r *Round) upgrade(ctx context.Context, h *host) error {
	progress := r.Progress("upgrading " + h.name)
	defer progress.Done()
	// The user may have taken long to answer.
	state, err := r.await(ctx, progress, 0, func(s State) []string { return s.troubles(r.Skip) })
	if err != nil {
		return err
	}
	// A node may share its host with a member of another name, which must not restart again.
	if h.member != nil || len(state.outdated(h, r.running)) > 0 {
		progress.Set(fmt.Sprintf("installing %s with %s", r.target, h.installation.Manager))
		if err := r.order(ctx, h, Install); err != nil {
			return err
		}
	}
	_, err = r.await(ctx, progress, settleTime, func(s State) []string {
		troubles := s.troubles(r.Skip)
		for _, daemon := range s.outdated(h, r.running) {
			troubles = append(troubles, fmt.Sprintf("%s on %s does not report the new version", daemon, h.name))
		}
		return troubles
	})
	if err != nil {
		return err
	}
	return r.order(ctx, h, Verify)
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
