package setup

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/nodeapi/registration"
	"github.com/wherry-project/wherry/internal/pki"
	"github.com/wherry-project/wherry/internal/setup/doctor"
)

// job is one run of a command.
type job struct {
	Options
	host         *host
	member, node installation
	plan         doctor.Plan
	members      []string // the addresses in Options.Join
	advertised   advertised
	initial      registration.Initial
	otherMembers int
}

func (j *job) create(ctx context.Context) (Invitation, error) {
	if err := j.refuseOtherCluster(); err != nil {
		return Invitation{}, err
	}
	// A member of an existing cluster may hold the API's address, so only a new address is checked, later.
	var postponed []string
	if j.member.joined() {
		postponed = []string{"api-address"}
	}
	if err := j.check(ctx, append(postponed, doctor.Replicas, doctor.Noded)...); err != nil {
		return Invitation{}, err
	}
	args := []string{"init"}
	if j.Restore != nil {
		args = append([]string{"restore", "--passphrase-file=-"}, j.Restore...)
	}
	a, err := j.startMember(ctx, j.Passphrase, args...)
	if err != nil {
		return Invitation{}, err
	}
	defer a.Close()
	if err := a.configure(ctx, j.APIAddress, func() error { return j.examine(postponed) }); err != nil {
		return Invitation{}, fmt.Errorf("write the cluster's settings: %w", err)
	}
	if err := j.startOwnNode(ctx, a); err != nil {
		return Invitation{}, err
	}
	token, err := a.token(ctx, 24*time.Hour, "")
	if err != nil {
		return Invitation{}, fmt.Errorf("create a join token: %w", err)
	}
	return Invitation{Address: j.ownMember(), Token: token, Kubeconfig: j.member.AdminKubeconfig}, nil
}

// refuseOtherCluster returns an error unless the machine is free, or has the cluster of an earlier create.
func (j *job) refuseOtherCluster() error {
	// An earlier create has joined the node to this machine's own member, so both have the same CA.
	sameCluster := j.node.joined() && j.member.joined() && j.node.keys.CA().Equal(j.member.keys.CA())
	if j.node.joined() && !sameCluster {
		return fmt.Errorf("this machine is a node of a cluster already; to create another cluster, first %s",
			j.node.leave())
	}
	if len(j.member.cluster.Joined) > 0 {
		return fmt.Errorf("this machine has joined a cluster as a member; to create another cluster, first %s",
			j.member.leave())
	}
	if j.Restore == nil {
		return nil
	}
	if j.member.joined() {
		return fmt.Errorf("this machine has a cluster already: if an earlier restore was interrupted, "+
			"repeat the command without the flags for the repository; otherwise first %s", j.member.leave())
	}
	if _, err := os.Stat(j.host.path(j.member.AdminKubeconfig)); err == nil {
		return j.foreignKubeconfig()
	}
	return nil
}

func (j *job) foreignKubeconfig() error {
	return fmt.Errorf("%s may contain the only credentials for another cluster: move it away first",
		j.member.AdminKubeconfig)
}

func (j *job) join(ctx context.Context) error {
	if err := j.check(ctx, doctor.Replicas, doctor.Noded); err != nil {
		return err
	}
	members := strings.Join(j.members, ",")
	if !j.plan.Member.Wanted {
		return j.startNode(ctx, j.Token.String(), members)
	}
	args := []string{"join", members, "--token-file", "/dev/stdin"}
	if j.Standby {
		args = append(args, "--standby")
	} else if j.otherMembers == 1 {
		fmt.Fprintln(j.Warnings, "warning: two members are less available than one, "+
			"because the cluster stops if either fails: join a third member soon, "+
			"or make this one a standby with `wherry cluster members demote "+j.plan.Name+"`")
	}
	a, err := j.startMember(ctx, j.Token.String(), args...)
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
func (j *job) startMember(ctx context.Context, stdin string, args ...string) (admin, error) {
	defer j.Progress("starting controld")()
	j.openFirewalld(ctx)
	address, _, _ := strings.Cut(j.advertised.Address, ",") // only a node has two addresses
	keys := j.fileKeys(&j.member, map[string]string{
		"advertise-address": address,
		"lead":              j.Lead,
		"pod-cidr":          j.PodCIDR,
		"service-cidr":      j.ServiceCIDR,
	})
	output, err := j.member.enroll(ctx, keys, stdin, args...)
	if err != nil {
		return admin{}, err
	}
	if j.Restore != nil { // only the list of backups shows that the repository withholds newer ones
		summary, _, _ := strings.Cut(output, "\n\n") // the rest is advice for a start by hand
		fmt.Fprintln(j.Out, summary)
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
	token, err := j.ownNodeToken(ctx, a)
	if err != nil {
		return err
	}
	if err := j.startNode(ctx, token.String(), j.member.local()); err != nil {
		return err
	}
	a.discardToken(ctx, token)
	return nil
}

// ownNodeToken creates the token for this machine's node. It replaces a Node of the same name if the user
// asks for that, or if this very system has registered it.
func (j *job) ownNodeToken(ctx context.Context, a admin) (pki.Token, error) {
	const life = 10 * time.Minute
	machineID := strings.TrimSpace(j.host.read("/etc/machine-id"))
	returning, err := a.awaitFormerSelf(ctx, j.plan.Name, machineID)
	if err != nil {
		return pki.Token{}, err
	}
	replace := ""
	if j.Replace || returning {
		replace = j.plan.Name
	}
	token, err := a.token(ctx, life, replace)
	if errors.Is(err, apierr.ErrNotFound) { // the former machine ran no pods
		token, err = a.token(ctx, life, "")
	}
	if err != nil {
		return pki.Token{}, fmt.Errorf("create a join token for this machine's node: %w", err)
	}
	return pki.ParseToken(token)
}

// startNode joins noded at the members, starts it, and waits until the node is ready.
func (j *job) startNode(ctx context.Context, token, members string) error {
	defer j.Progress("starting noded")()
	keys := j.fileKeys(&j.node, map[string]string{
		"advertise-address": j.advertised.Address,
		"volume-dir":        j.VolumeDir,
	})
	if len(j.Labels) > 0 {
		keys["node-labels"] = j.Labels
	}
	if len(j.Taints) > 0 {
		keys["node-taints"] = j.Taints
	}
	if _, err := j.node.enroll(ctx, keys, token, "join", members, "--token-file", "/dev/stdin"); err != nil {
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
		fmt.Fprintf(j.Warnings, "warning: the Node existed, and has kept its labels and taints: "+
			"to change them, run `%s`\n", commands)
	}
	fmt.Fprintf(j.Out, "node %s is Ready at %s\n", node.Name, j.plan.Address)
	return nil
}

// fileKeys returns the keys to write into a daemon's file: those in own that have a value, and those that
// both daemons have.
func (j *job) fileKeys(in *installation, own map[string]string) map[string]any {
	keys := map[string]any{"name": j.plan.Name}
	for key, value := range own {
		if value != "" {
			keys[key] = value
		}
	}
	if j.advertised.Interface != "" {
		keys["advertise-interface"] = j.advertised.Interface
		if in.Address != "" {
			keys["advertise-address"] = "" // it would take precedence
		}
	}
	return keys
}
