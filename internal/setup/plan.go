package setup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"k8s.io/apimachinery/pkg/util/validation"

	wherryv1 "github.com/wherry-project/wherry/gen/wherry/v1"
	"github.com/wherry-project/wherry/internal/api/registration"
	"github.com/wherry-project/wherry/internal/base/daemon"
	"github.com/wherry-project/wherry/internal/pki/join"
	"github.com/wherry-project/wherry/internal/setup/doctor"
)

// The defaults of the daemons.
const (
	defaultPort     = 7443
	nodePort        = 10250
	defaultPods     = "10.244.0.0/16"
	defaultServices = "10.96.0.0/16"
)

// job is one run of a command.
type job struct {
	Options
	member, node installation
	machine      doctor.Machine
	plan         doctor.Plan
	members      []string // the addresses in Options.Join
	advertised   advertised
	initial      registration.Initial
	otherMembers int
}

// open reads the machine's state and validates the options.
func open(o Options) (j *job, err error) {
	j = &job{
		Options: o,
		member:  installation{program: "controld", record: "member/member.json", identity: "member/identity"},
		node:    installation{program: "noded", record: "cluster.json", identity: "pki"},
	}
	if err := errors.Join(j.member.load(), j.node.load()); err != nil {
		return nil, err
	}
	if j.machine, err = doctor.Local(); err != nil {
		return nil, err
	}
	if j.Join != "" {
		if j.members, err = addresses(j.Join); err != nil {
			return nil, err
		}
	}
	j.plan = doctor.Plan{
		Member: doctor.Role{Wanted: j.Join == "" || j.Member || j.ControlOnly, Joined: j.member.joined(), DataDir: j.member.DataDir,
			Ports: []uint16{j.member.HTTPSPort, j.member.GRPCPort}},
		Node:      doctor.Role{Wanted: !j.ControlOnly, Joined: j.node.joined(), DataDir: j.node.DataDir, Ports: []uint16{nodePort}},
		VolumeDir: cmp.Or(j.VolumeDir, j.node.volumeDir()),
		Joining:   j.Join != "" || j.member.joined(),
	}
	for _, step := range []func() error{j.planName, j.planNode, j.planRanges} {
		if err := step(); err != nil {
			return nil, err
		}
	}
	for _, name := range j.Skip {
		if !slices.Contains(doctor.Checks(), name) {
			return nil, fmt.Errorf("--skip %q: the checks are %s", name, strings.Join(doctor.Checks(), ", "))
		}
	}
	if j.APIAddress != "" {
		if j.plan.APIAddress, err = netip.ParseAddr(j.APIAddress); err != nil {
			return nil, fmt.Errorf("--api-address %q: must be a free IP address of the members' network", j.APIAddress)
		}
	}
	return j, nil
}

// addresses parses HOST[:PORT][,HOST[:PORT]…].
func addresses(list string) ([]string, error) {
	all := strings.Split(list, ",")
	for i, a := range all {
		if _, err := netip.ParseAddr(a); err == nil || a != "" && !strings.Contains(a, ":") {
			all[i] = net.JoinHostPort(a, strconv.Itoa(defaultPort))
		}
	}
	return join.Addresses(strings.Join(all, ","))
}

func (j *job) planName() error {
	host, _ := os.Hostname() // an empty name is refused below
	j.plan.Name = cmp.Or(j.Name, j.node.Name, j.member.Name, strings.ToLower(host))
	for _, in := range []*installation{&j.member, &j.node} {
		if !in.joined() {
			continue
		}
		if j.plan.Name = in.keys.Self().Name; j.Name != "" && j.Name != j.plan.Name {
			return fmt.Errorf("--name %s: this machine has joined as %s, which cannot change; to join anew, %s",
				j.Name, j.plan.Name, in.leave())
		}
	}
	if len(j.plan.Name) > 63 || len(validation.IsDNS1123Subdomain(j.plan.Name)) > 0 {
		return fmt.Errorf("the name %q is invalid: pass --name with at most 63 lower case letters, digits, dots and dashes", j.plan.Name)
	}
	return nil
}

func (j *job) planNode() (err error) {
	switch {
	case j.ControlOnly && (len(j.Labels)+len(j.Taints) > 0 || j.VolumeDir != ""):
		return errors.New("--label, --taint and --volume-dir describe a node, but with --control-only this machine runs no pods")
	case j.VolumeDir != "" && !filepath.IsAbs(j.VolumeDir):
		return fmt.Errorf("--volume-dir %q: must be an absolute path", j.VolumeDir)
	case j.node.joined() && j.VolumeDir != "" && j.node.configured && j.VolumeDir != j.node.volumeDir():
		return fmt.Errorf("--volume-dir: this node keeps its volumes in %s; to change that, move them and edit %s",
			j.node.volumeDir(), j.node.file())
	}
	if len(j.Labels) == 0 && !j.node.joined() {
		j.Labels = j.node.Labels
	}
	if len(j.Taints) == 0 && !j.node.joined() {
		j.Taints = j.node.Taints
	}
	j.initial, err = registration.Parse(j.Labels, j.Taints)
	return err
}

// planRanges takes the ranges from this machine. For a machine that joins, checkCluster replaces them.
func (j *job) planRanges() (err error) {
	if j.Join != "" && !j.member.joined() {
		return nil
	}
	fixed := j.member.cluster.Settings
	for _, r := range []struct {
		key, given, fixed, otherwise string
		into                         *[]netip.Prefix
	}{
		{"pod-cidr", j.PodCIDR, fixed.PodCIDR, cmp.Or(j.member.PodCIDR, defaultPods), &j.plan.PodCIDR},
		{"service-cidr", j.ServiceCIDR, fixed.ServiceCIDR, cmp.Or(j.member.ServiceCIDR, defaultServices), &j.plan.ServiceCIDR},
	} {
		if *r.into, err = prefixes(cmp.Or(r.given, r.fixed, r.otherwise)); err != nil {
			return fmt.Errorf("%s: must be a range such as 10.42.0.0/16, or one of each IP family with a comma: %w", r.key, err)
		}
		if was, err := prefixes(r.fixed); err == nil && !slices.Equal(was, *r.into) {
			return fmt.Errorf("--%s: this cluster was created with %s, which cannot change", r.key, r.fixed)
		}
	}
	return nil
}

func prefixes(list string) (out []netip.Prefix, err error) {
	for text := range strings.SplitSeq(list, ",") {
		p, err := netip.ParsePrefix(strings.TrimSpace(text))
		if err != nil {
			return nil, err
		}
		out = append(out, p)
	}
	return out, nil
}

// fresh reports whether a daemon still has to join.
func fresh(r doctor.Role) bool { return r.Wanted && !r.Joined }

// planAddress chooses the address. Flags come first, then the configuration files, then the routes.
func (j *job) planAddress(ctx context.Context) (err error) {
	passwd, _ := os.ReadFile("/etc/passwd") // only a hint
	c := cards{all: j.machine.Addresses, toInternet: daemon.DefaultSource(), vagrant: strings.Contains(string(passwd), "\nvagrant:")}
	if j.Join != "" && (fresh(j.plan.Member) || fresh(j.plan.Node)) {
		if c.toMember, err = join.Source(ctx, j.members); err != nil {
			return err
		}
	}
	flags, stored := advertised{j.AdvertiseAddress, j.AdvertiseInterface}, cmp.Or(j.node.advertised, j.member.advertised)
	for _, in := range []*installation{&j.member, &j.node} {
		if !in.joined() || !in.configured {
			continue
		}
		if flags != (advertised{}) && flags != stored {
			return fmt.Errorf("this machine has joined already: to change its address, edit %s and restart %s", in.file(), in.program)
		}
		if stored == (advertised{}) {
			j.plan.Address, err = daemon.OwnAddress("")
			return err
		}
	}
	j.plan.Address, j.advertised, err = c.choose(cmp.Or(flags, stored))
	return err
}

// checkCluster asks the cluster whether it would admit the machine, and adds the answer to the plan.
func (j *job) checkCluster(ctx context.Context) error {
	for _, in := range []*installation{&j.member, &j.node} {
		if in.joined() && j.Token.CheckCA(in.keys.CA()) != nil {
			return fmt.Errorf("this machine belongs to another cluster than the token; to leave that cluster, %s", in.leave())
		}
	}
	r := &wherryv1.CheckJoinRequest{
		Role: wherryv1.Role_ROLE_NODE, Name: j.plan.Name, Node: fresh(j.plan.Node), Replace: j.Replace,
		Addresses: []string{j.plan.Address.String()}, Labels: j.Labels, Taints: j.Taints,
	}
	switch {
	case fresh(j.plan.Member):
		r.Role = wherryv1.Role_ROLE_CONTROL
		if k, err := readKubeconfig(j.member.AdminKubeconfig); !errors.Is(err, os.ErrNotExist) && !k.trusts(j.Token.CheckCA) {
			return fmt.Errorf("%s may contain the only credentials for another cluster: move it away first", j.member.AdminKubeconfig)
		}
	case j.plan.Member.Wanted || !r.Node:
		return nil // the token has done its work, and may have expired since
	}
	answer, err := join.Check(ctx, j.members, j.Token, r)
	if err != nil {
		return err
	}
	j.plan.Ahead = time.Since(time.UnixMilli(answer.GetUnixMillis()))
	j.otherMembers = int(answer.GetOtherMembers())
	if r.Node {
		j.plan.Volumes = answer.GetVolumes()
	}
	if j.plan.PodCIDR, err = prefixes(answer.GetPodCidr()); err != nil {
		return fmt.Errorf("the cluster's pod-cidr: %w", err)
	}
	if j.plan.ServiceCIDR, err = prefixes(answer.GetServiceCidr()); err != nil {
		return fmt.Errorf("the cluster's service-cidr: %w", err)
	}
	return nil
}

// check completes the plan and runs the checks, except for those in skip.
func (j *job) check(ctx context.Context, skip ...string) error {
	defer j.Progress("checking this machine")()
	err := j.planAddress(ctx)
	if err == nil && j.Join != "" {
		err = j.checkCluster(ctx)
	}
	if err != nil {
		return err
	}
	return j.examine(slices.DeleteFunc(doctor.Checks(), func(name string) bool { return slices.Contains(skip, name) })...)
}

// examine prints the findings of checks, and returns an error if there is a problem among them.
func (j *job) examine(checks ...string) error {
	var failed []string
	checks = slices.DeleteFunc(checks, func(name string) bool { return slices.Contains(j.Skip, name) })
	for _, f := range doctor.Run(j.machine, j.plan, checks) {
		fmt.Fprintln(j.Warnings, f)
		if f.Problem {
			failed = append(failed, f.Check)
		}
	}
	if len(failed) > 0 {
		return fmt.Errorf("solve the problems above, and repeat this command; to overrule the checks, pass --skip %s",
			strings.Join(slices.Compact(failed), ","))
	}
	return nil
}
