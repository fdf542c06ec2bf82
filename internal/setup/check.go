package setup

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/gen/internalv1"
	"github.com/wherry-project/wherry/internal/pki/join"
	"github.com/wherry-project/wherry/internal/setup/doctor"
)

// check completes the plan and runs the checks, except for those in skip.
func (j *job) check(ctx context.Context, skip ...string) error {
	defer j.Progress("checking this machine")()
	if err := j.planAddress(ctx); err != nil {
		return err
	}
	if j.Join != "" {
		if err := j.checkCluster(ctx); err != nil {
			return err
		}
	}
	return j.examine(without(doctor.Checks(), skip))
}

// checkCluster asks the cluster whether it would admit the machine, and adds the answer to the plan.
func (j *job) checkCluster(ctx context.Context) error {
	for _, in := range j.joinedDaemons() {
		if j.Token.CheckCA(in.keys.CA()) != nil {
			return fmt.Errorf("this machine belongs to another cluster than the token; to leave that cluster, %s",
				in.leave())
		}
	}
	r := &internalv1.CheckJoinRequest{
		Role:      wherryv1.Role_ROLE_NODE,
		Name:      j.plan.Name,
		Node:      fresh(j.plan.Node),
		Replace:   j.Replace,
		Addresses: []string{j.plan.Address.String()},
		Labels:    j.Labels,
		Taints:    j.Taints,
	}
	switch {
	case fresh(j.plan.Member):
		if j.hasForeignKubeconfig() {
			return j.foreignKubeconfig()
		}
		r.Role = wherryv1.Role_ROLE_CONTROL
		r.Standby = j.Standby
	case j.plan.Member.Wanted || !r.Node:
		return nil // the token has done its work, and may have expired since
	}
	answer, err := join.Check(ctx, j.members, j.Token, r)
	if err != nil {
		return err
	}
	if r.Standby && !answer.GetStandby() {
		return join.ErrNoStandbys
	}
	return j.planFromCluster(answer)
}

// hasForeignKubeconfig reports whether the administrator's kubeconfig exists and is not for the token's
// cluster.
func (j *job) hasForeignKubeconfig() bool {
	k, err := j.member.readKubeconfig()
	return !errors.Is(err, os.ErrNotExist) && !k.trusts(j.Token.CheckCA)
}

func (j *job) planFromCluster(answer *internalv1.CheckJoinResponse) (err error) {
	j.plan.Ahead = time.Since(time.UnixMilli(answer.GetUnixMillis()))
	j.otherMembers = int(answer.GetOtherMembers())
	if fresh(j.plan.Node) {
		j.plan.Volumes = answer.GetVolumes()
	}
	j.plan.PodCIDR, err = prefixes(answer.GetPodCidr())
	if err != nil {
		return fmt.Errorf("the cluster's pod-cidr: %w", err)
	}
	j.plan.ServiceCIDR, err = prefixes(answer.GetServiceCidr())
	if err != nil {
		return fmt.Errorf("the cluster's service-cidr: %w", err)
	}
	return nil
}

// examine prints the findings of checks, and returns an error if there is a problem among them.
func (j *job) examine(checks []string) error {
	var failed []string
	for _, f := range doctor.Run(j.host.Machine, j.plan, without(checks, j.Skip)) {
		fmt.Fprintln(j.Warnings, f)
		if f.Problem {
			failed = append(failed, f.Check)
		}
	}
	if len(failed) == 0 {
		return nil
	}
	return fmt.Errorf("solve the problems above, and repeat this command; to overrule the checks, pass --skip %s",
		strings.Join(slices.Compact(failed), ","))
}

func without(names, skip []string) []string {
	return slices.DeleteFunc(slices.Clone(names), func(name string) bool { return slices.Contains(skip, name) })
}
