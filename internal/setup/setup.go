// Package setup makes this machine a part of a cluster. It checks the machine, runs `controld init`,
// `controld join` and `noded join`, and starts the daemons with systemd.
//
// Invariants: nothing changes before all checks have passed. Each step first looks whether it is
// done already, so a command can be repeated after it was interrupted at any point.
package setup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	wherryv1 "github.com/wherry-project/wherry/gen/wherry/v1"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/base/configfile"
	"github.com/wherry-project/wherry/internal/pki"
)

// Options holds the arguments of the commands. An empty setting is taken from the daemons' files, or has their default.
type Options struct {
	// Join lists members as HOST[:PORT], with commas. It is empty for a new cluster.
	Join  string
	Token pki.Token
	// Member and ControlOnly make a machine that joins a member; with ControlOnly, a machine is no node.
	Member, ControlOnly, Replace bool

	Name, AdvertiseAddress, AdvertiseInterface, VolumeDir string
	Labels, Taints                                        []string
	PodCIDR, ServiceCIDR, APIAddress                      string
	// Restore has the flags of `controld restore` that name a repository, and Passphrase opens it. Both are empty for a new cluster.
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

// Check runs the checks of Create or, with Options.Join, of Join. On a machine in a cluster, it checks the daemons that the machine has.
func Check(ctx context.Context, o Options) error {
	j, err := open(o)
	if err != nil {
		return err
	}
	if p := &j.plan; j.Join == "" && (p.Member.Joined || p.Node.Joined) {
		p.Member.Wanted, p.Node.Wanted = p.Member.Joined, p.Node.Joined
		if !p.Member.Joined {
			p.PodCIDR, p.ServiceCIDR = nil, nil // only the running noded knows them
		}
	}
	if err := j.check(ctx); err != nil {
		return err
	}
	fmt.Fprintf(j.Out, "no problems: this machine can run Wherry as %s, at %s\n", j.plan.Name, j.plan.Address)
	return nil
}

// Create creates a cluster on this machine, and returns when it is ready.
func Create(ctx context.Context, o Options) (invitation Invitation, err error) {
	err = change(ctx, o, func(j *job) error {
		invitation, err = j.create(ctx)
		return err
	})
	return invitation, err
}

// Join joins this machine to a cluster, and returns when it is ready.
func Join(ctx context.Context, o Options) error {
	return change(ctx, o, func(j *job) error { return j.join(ctx) })
}

// change runs a job that changes the machine.
func change(ctx context.Context, o Options, run func(*job) error) error {
	unlock, err := lock()
	if err != nil {
		return err
	}
	defer unlock()
	j, err := open(o)
	if err == nil {
		err = run(j)
	}
	if err != nil && ctx.Err() != nil {
		return errors.New("interrupted: repeat the command to continue")
	}
	return err
}

func (j *job) create(ctx context.Context) (none Invitation, err error) {
	if j.node.joined() && (!j.member.joined() || !j.node.keys.CA().Equal(j.member.keys.CA())) {
		return none, fmt.Errorf("this machine is a node of a cluster already; to create another cluster, first %s", j.node.leave())
	}
	if len(j.member.cluster.Joined) > 0 {
		return none, fmt.Errorf("this machine has joined a cluster as a member; to create another cluster, first %s", j.member.leave())
	}
	if j.Restore != nil && j.member.joined() {
		return none, fmt.Errorf("this machine has a cluster already: if an earlier restore was interrupted, repeat the command without "+
			"the flags for the repository; otherwise first %s", j.member.leave())
	}
	if _, err := os.Stat(j.member.AdminKubeconfig); j.Restore != nil && err == nil {
		return none, fmt.Errorf("%s may contain the only credentials for another cluster: move it away first", j.member.AdminKubeconfig)
	}
	var skip []string
	checkAPIAddress := func() error { return nil }
	if j.member.joined() { // a member may hold the address, so only a new address is checked
		skip, checkAPIAddress = []string{"api-address"}, func() error { return j.examine("api-address") }
	}
	if err := j.check(ctx, skip...); err != nil {
		return none, err
	}
	args := []string{"init"}
	if j.Restore != nil {
		args = append([]string{"restore", "--passphrase-file=-"}, j.Restore...)
	}
	a, err := j.startMember(ctx, j.Passphrase, args...)
	if err != nil {
		return none, err
	}
	defer a.Close()
	if err := a.configure(ctx, j.APIAddress, checkAPIAddress); err != nil {
		return none, fmt.Errorf("write the cluster's settings: %w", err)
	}
	if err := j.startOwnNode(ctx, a); err != nil {
		return none, err
	}
	t, err := a.token(ctx, 24*time.Hour, "")
	if err != nil {
		return none, fmt.Errorf("create a join token: %w", err)
	}
	return Invitation{j.ownMember(), t.GetToken(), j.member.AdminKubeconfig}, nil
}

func (j *job) join(ctx context.Context) error {
	if err := j.check(ctx); err != nil {
		return err
	}
	members := strings.Join(j.members, ",")
	if !j.plan.Member.Wanted {
		return j.startNode(ctx, j.Token.String(), members)
	}
	if j.otherMembers == 1 {
		fmt.Fprintln(j.Warnings, "warning: two members are less available than one, because the cluster stops if either fails: "+
			"join a third member soon")
	}
	a, err := j.startMember(ctx, j.Token.String(), "join", members, "--token-file", "/dev/stdin")
	if err != nil {
		return err
	}
	defer a.Close()
	return j.startOwnNode(ctx, a)
}

// ownMember returns the address at which other machines reach this member.
func (j *job) ownMember() string {
	return netip.AddrPortFrom(j.plan.Address, j.member.GRPCPort).String()
}

// startMember gives controld its identity with a subcommand, and starts it.
func (j *job) startMember(ctx context.Context, token string, args ...string) (admin, error) {
	defer j.Progress("starting controld")()
	address, _, _ := strings.Cut(j.advertised.Address, ",") // only a node has two addresses
	keys := map[string]any{"advertise-address": address, "pod-cidr": j.PodCIDR, "service-cidr": j.ServiceCIDR}
	if err := j.enrol(ctx, &j.member, keys, token, args...); err != nil {
		return admin{}, err
	}
	if err := j.member.start(ctx); err != nil {
		return admin{}, err
	}
	fmt.Fprintf(j.Out, "member %s is running at %s\n", j.plan.Name, j.ownMember())
	return j.member.admin(ctx)
}

// startOwnNode makes a member a node too, with a token that exists only for this purpose.
func (j *job) startOwnNode(ctx context.Context, a admin) error {
	if !j.plan.Node.Wanted {
		return nil
	}
	if j.node.joined() {
		return j.startNode(ctx, "", j.member.local())
	}
	defer j.Progress("joining this machine's node")()
	const life = 10 * time.Minute
	returning, err := a.awaitFormerSelf(ctx, j.plan.Name)
	if err != nil {
		return err
	}
	replace := ""
	if j.Replace || returning {
		replace = j.plan.Name
	}
	t, err := a.token(ctx, life, replace)
	if errors.Is(err, apierr.ErrNotFound) { // the former machine ran no pods
		t, err = a.token(ctx, life, "")
	}
	if err != nil {
		return fmt.Errorf("create a join token for this machine's node: %w", err)
	}
	token, err := pki.ParseToken(t.GetToken())
	if err != nil {
		return err
	}
	if err := j.startNode(ctx, t.GetToken(), j.member.local()); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	_, _ = wherryv1.NewClusterClient(a).DeleteToken(ctx, &wherryv1.DeleteTokenRequest{Id: token.ID}) // or else it expires
	return nil
}

// startNode joins noded at the members, starts it, and waits until the node is ready.
func (j *job) startNode(ctx context.Context, token, members string) error {
	defer j.Progress("starting noded")()
	keys := map[string]any{
		"advertise-address": j.advertised.Address, "volume-dir": j.VolumeDir, "node-labels": j.Labels, "node-taints": j.Taints,
	}
	if err := j.enrol(ctx, &j.node, keys, token, "join", members, "--token-file", "/dev/stdin"); err != nil {
		return err
	}
	if err := j.node.start(ctx); err != nil {
		return err
	}
	node, err := j.node.awaitReady(ctx, slices.Concat(strings.Split(members, ","), j.node.cluster.Members))
	if err != nil {
		return err
	}
	if commands := j.initial.Missing(node); commands != "" {
		fmt.Fprintf(j.Warnings, "warning: the Node existed, and has kept its labels and taints: to change them, run `%s`\n", commands)
	}
	fmt.Fprintf(j.Out, "node %s is Ready at %s\n", node.Name, j.plan.Address)
	return nil
}

// enrol writes the keys that have a value into a daemon's file, and runs the subcommand that gives the daemon its identity.
// If that fails, the file is restored. A daemon with an identity keeps its file, unless the file has been lost.
func (j *job) enrol(ctx context.Context, in *installation, keys map[string]any, token string, args ...string) error {
	if in.joined() && in.configured {
		return nil
	}
	keys["name"], keys["advertise-interface"] = j.plan.Name, j.advertised.Interface
	for key, value := range keys {
		if list, ok := value.([]string); ok && len(list) == 0 || !ok && value == "" {
			delete(keys, key)
		}
	}
	if j.advertised.Interface != "" && in.Address != "" {
		keys["advertise-address"] = "" // it would take precedence
	}
	undo, err := configfile.Set(in.file(), keys)
	if err != nil {
		return err
	}
	if !in.joined() {
		err = execute(ctx, token, filepath.Join(j.machine.Programs, in.program), args...)
	}
	if loadErr := in.load(); loadErr != nil || in.joined() {
		return cmp.Or(err, loadErr)
	}
	return errors.Join(cmp.Or(err, fmt.Errorf("%s has stored no identity in %s", in.program, in.DataDir)), undo())
}
