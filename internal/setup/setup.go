// Package setup makes this machine a part of a cluster. It checks the machine, runs `controld init`,
// `controld join` and `noded join`, and starts the daemons with systemd.
//
// Invariants: nothing changes before all checks have passed. Each step first looks whether it is
// done already, so a command can be repeated after it was interrupted at any point.
package setup

import (
	"context"
	"errors"
	"fmt"
	"io"

	"github.com/wherry-project/wherry/internal/pki"
)

// Options holds the arguments of the commands. An empty setting is taken from the daemons' files, or has
// their default.
type Options struct {
	// Join lists members as HOST[:PORT], with commas. It is empty for a new cluster.
	Join  string
	Token pki.Token
	// Member and ControlOnly make a machine that joins a member; with ControlOnly, a machine is no node.
	Member, ControlOnly, Replace bool
	// Standby makes a machine that joins a member without a vote. Lead is a member's setting lead.
	Standby bool
	Lead    string

	Name, AdvertiseAddress, AdvertiseInterface, VolumeDir string
	Labels, Taints                                        []string
	PodCIDR, ServiceCIDR, APIAddress                      string
	// Restore has the flags of `controld restore` that name a repository, and Passphrase opens it.
	// Both are empty for a new cluster.
	Restore    []string
	Passphrase string
	// Skip names checks of package doctor.
	Skip []string

	// Out gets a line for each finished step. Progress shows a step until done is called.
	Out, Warnings io.Writer
	Progress      func(step string) (done func())
}

// Invitation says how further nodes join a cluster.
type Invitation struct {
	Address, Token string
	// Kubeconfig is the path of the administrator's kubeconfig.
	Kubeconfig string
}

// Check runs the checks of Create or, with Options.Join, of Join. On a machine in a cluster, it checks the
// daemons that the machine has.
func Check(ctx context.Context, o Options) error {
	h, err := localHost(ctx)
	if err != nil {
		return err
	}
	return h.check(ctx, o)
}

// Create creates a cluster on this machine, and returns when it is ready.
func Create(ctx context.Context, o Options) (Invitation, error) {
	h, err := localHost(ctx)
	if err != nil {
		return Invitation{}, err
	}
	return h.create(ctx, o)
}

// Join joins this machine to a cluster, and returns when it is ready.
func Join(ctx context.Context, o Options) error {
	h, err := localHost(ctx)
	if err != nil {
		return err
	}
	return h.join(ctx, o)
}

func (h *host) check(ctx context.Context, o Options) error {
	j, err := newJob(h, o)
	if err != nil {
		return err
	}
	if j.Join == "" {
		j.planInstalled()
	}
	if err := j.check(ctx); err != nil {
		return err
	}
	fmt.Fprintf(j.Out, "no problems: this machine can run Wherry as %s, at %s\n", j.plan.Name, j.plan.Address)
	return nil
}

func (h *host) create(ctx context.Context, o Options) (invitation Invitation, err error) {
	err = h.change(ctx, o, func(j *job) error {
		invitation, err = j.create(ctx)
		return err
	})
	return invitation, err
}

func (h *host) join(ctx context.Context, o Options) error {
	return h.change(ctx, o, func(j *job) error { return j.join(ctx) })
}

// change runs a job that changes the machine.
func (h *host) change(ctx context.Context, o Options, run func(*job) error) error {
	unlock, err := h.lock()
	if err != nil {
		return err
	}
	defer unlock()
	j, err := newJob(h, o)
	if err == nil {
		err = run(j)
	}
	if err != nil && ctx.Err() != nil {
		return errors.New("interrupted: repeat the command to continue")
	}
	return err
}
