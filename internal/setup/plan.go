package setup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/wherry-project/wherry/internal/nodeapi/registration"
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

// newJob reads the machine's state and validates the options.
func newJob(h *host, o Options) (*job, error) {
	j := &job{
		Options: o,
		host:    h,
		member: installation{
			host:        h,
			program:     "controld",
			recordFile:  "member/member.json",
			identityDir: "member/identity",
		},
		node: installation{
			host:        h,
			program:     "noded",
			recordFile:  "cluster.json",
			identityDir: "pki",
		},
	}
	if err := errors.Join(j.member.load(), j.node.load()); err != nil {
		return nil, err
	}
	j.planRoles()
	steps := []func() error{j.planMembers, j.checkRole, j.planName, j.planNode, j.planRanges, j.checkSkip, j.planAPIAddress}
	for _, step := range steps {
		if err := step(); err != nil {
			return nil, err
		}
	}
	return j, nil
}

// joinedDaemons returns the daemons that have an identity.
func (j *job) joinedDaemons() []*installation {
	var joined []*installation
	for _, in := range []*installation{&j.member, &j.node} {
		if in.joined() {
			joined = append(joined, in)
		}
	}
	return joined
}

func (j *job) planRoles() {
	createsCluster := j.Join == ""
	joinsAsMember := j.Member || j.ControlOnly || j.Standby
	j.plan.Member = doctor.Role{
		Wanted:  createsCluster || joinsAsMember,
		Joined:  j.member.joined(),
		DataDir: j.member.DataDir,
		Ports:   []uint16{j.member.HTTPSPort, j.member.GRPCPort},
	}
	j.plan.Node = doctor.Role{
		Wanted:  !j.ControlOnly,
		Joined:  j.node.joined(),
		DataDir: j.node.DataDir,
		Ports:   []uint16{nodePort},
	}
	j.plan.VolumeDir = cmp.Or(j.VolumeDir, j.node.volumeDir())
	j.plan.RunDir = cmp.Or(j.node.RunDir, "/run/wherry")
	j.plan.Joining = j.Join != "" || j.member.joined()
}

// planInstalled limits the plan of a machine in a cluster to the daemons that it has.
func (j *job) planInstalled() {
	if len(j.joinedDaemons()) == 0 {
		return
	}
	j.plan.Member.Wanted = j.member.joined()
	j.plan.Node.Wanted = j.node.joined()
	if !j.member.joined() { // only the running noded knows the ranges
		j.plan.PodCIDR = nil
		j.plan.ServiceCIDR = nil
	}
}

func (j *job) planMembers() (err error) {
	if j.Join == "" {
		return nil
	}
	j.members, err = addresses(j.Join)
	return err
}

// checkRole checks the options that describe a member's role.
func (j *job) checkRole() error {
	switch {
	case j.Standby && j.member.joined() && !j.member.cluster.Standby:
		return errors.New("--standby: this machine has joined as a member that votes: " +
			"to change that, run `wherry cluster members demote`; after a takeover, " + j.member.leave())
	case j.Lead == "":
		return nil
	case j.Lead != "last" && j.Lead != "normal":
		return fmt.Errorf("--lead %q: must be normal or last", j.Lead)
	case !j.plan.Member.Wanted:
		return errors.New("--lead describes a member: also pass --member or --control-only")
	case j.member.joined() && j.member.configured && j.Lead != cmp.Or(j.member.Lead, "normal"):
		return fmt.Errorf("--lead: this machine has joined already: set `lead: %s` in %s and restart controld", j.Lead, j.member.file())
	}
	return nil
}

func (j *job) checkSkip() error {
	for _, name := range j.Skip {
		if !slices.Contains(doctor.Checks(), name) {
			return fmt.Errorf("--skip %q: the checks are %s", name, strings.Join(doctor.Checks(), ", "))
		}
	}
	return nil
}

func (j *job) planAPIAddress() error {
	if j.APIAddress == "" {
		return nil
	}
	address, err := netip.ParseAddr(j.APIAddress)
	if err != nil {
		return fmt.Errorf("--api-address %q: must be a free IP address of the members' network", j.APIAddress)
	}
	j.plan.APIAddress = address
	return nil
}

// addresses parses HOST[:PORT][,HOST[:PORT]…].
func addresses(list string) ([]string, error) {
	all := strings.Split(list, ",")
	for i, a := range all {
		_, err := netip.ParseAddr(a)
		bareIP := err == nil // the colons of an IPv6 address do not mean a port
		bareName := a != "" && !strings.Contains(a, ":")
		if bareIP || bareName {
			all[i] = net.JoinHostPort(a, strconv.Itoa(defaultPort))
		}
	}
	return join.Addresses(strings.Join(all, ","))
}

func (j *job) planName() error {
	name := cmp.Or(j.Name, j.node.Name, j.member.Name, strings.ToLower(j.host.hostname))
	for _, in := range j.joinedDaemons() {
		name = in.keys.Self().Name
		if j.Name != "" && j.Name != name {
			return fmt.Errorf("--name %s: this machine has joined as %s, which cannot change; to join anew, %s",
				j.Name, name, in.leave())
		}
	}
	if len(name) > 63 || len(validation.IsDNS1123Subdomain(name)) > 0 {
		return fmt.Errorf("the name %q is invalid: "+
			"pass --name with at most 63 lower case letters, digits, dots and dashes", name)
	}
	j.plan.Name = name
	return nil
}

func (j *job) planNode() (err error) {
	hasNodeFlags := len(j.Labels)+len(j.Taints) > 0 || j.VolumeDir != ""
	changesVolumeDir := j.VolumeDir != "" && j.VolumeDir != j.node.volumeDir()
	switch {
	case j.ControlOnly && hasNodeFlags:
		return errors.New("--label, --taint and --volume-dir describe a node, " +
			"but with --control-only this machine runs no pods")
	case j.VolumeDir != "" && !filepath.IsAbs(j.VolumeDir):
		return fmt.Errorf("--volume-dir %q: must be an absolute path", j.VolumeDir)
	case j.node.joined() && j.node.configured && changesVolumeDir: // the claims' data would stay behind in the old directory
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
	pods := cmp.Or(j.PodCIDR, fixed.PodCIDR, j.member.PodCIDR, defaultPods)
	j.plan.PodCIDR, err = parseRanges("pod-cidr", pods, fixed.PodCIDR)
	if err != nil {
		return err
	}
	services := cmp.Or(j.ServiceCIDR, fixed.ServiceCIDR, j.member.ServiceCIDR, defaultServices)
	j.plan.ServiceCIDR, err = parseRanges("service-cidr", services, fixed.ServiceCIDR)
	return err
}

// parseRanges parses the value of a setting. fixed is the value of an existing cluster, or "".
func parseRanges(key, value, fixed string) ([]netip.Prefix, error) {
	ranges, err := prefixes(value)
	if err != nil {
		return nil, fmt.Errorf(
			"%s: must be a range such as 10.42.0.0/16, or one of each IP family with a comma: %w", key, err)
	}
	if was, err := prefixes(fixed); err == nil && !slices.Equal(was, ranges) {
		return nil, fmt.Errorf("--%s: this cluster was created with %s, which cannot change", key, fixed)
	}
	return ranges, nil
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
	n := network{
		all:        j.host.Addresses,
		toInternet: j.host.defaultSource,
		vagrant:    strings.Contains(j.host.read("/etc/passwd"), "\nvagrant:"),
	}
	hasToJoin := fresh(j.plan.Member) || fresh(j.plan.Node)
	if j.Join != "" && hasToJoin {
		n.toMember, err = join.Source(ctx, j.members)
		if err != nil {
			return err
		}
	}
	flags := advertised{Address: j.AdvertiseAddress, Interface: j.AdvertiseInterface}
	stored := cmp.Or(j.node.advertised, j.member.advertised)
	for _, in := range j.joinedDaemons() {
		if !in.configured {
			continue
		}
		if flags != (advertised{}) && flags != stored {
			return fmt.Errorf("this machine has joined already: to change its address, edit %s and restart %s",
				in.file(), in.program)
		}
		if stored == (advertised{}) {
			j.plan.Address, err = j.host.ownAddress(in.DataDir)
			return err
		}
	}
	j.plan.Address, j.advertised, err = n.choose(cmp.Or(flags, stored))
	return err
}
