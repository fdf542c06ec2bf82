package cli

import (
	"context"
	"errors"
	"fmt"
	"net"
	"sync"
	"time"

	"github.com/spf13/cobra"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/internal/api/placement"
	"github.com/wherry-project/wherry/internal/cli/upgrade"
)

// surveyTimeout limits one look at the cluster.
const surveyTimeout = 2 * time.Minute

// installer is `wherry cluster upgrade --install`.
type installer struct {
	*clusterCommands
	install, yes bool
	ssh          upgrade.SSH
	round        upgrade.Round

	versions *wherryv1.GetVersionsResponse // of the last survey
}

// addTo adds --install to the command upgrade.
func (i *installer) addTo(cmd *cobra.Command) {
	f := cmd.Flags()
	f.BoolVar(&i.install, "install", false, "upgrade the package on each machine in turn, over ssh")
	f.BoolVarP(&i.yes, "yes", "y", false, "with --install, do not ask")
	f.StringSliceVar(&i.round.Skip, "skip", nil, "with --install, names of machines to leave out")
	f.DurationVar(&i.round.Timeout, "timeout", 5*time.Minute, "with --install, how long each machine may take to become healthy")
	f.StringVar(&i.ssh.User, "ssh-user", "", "with --install, the user on the machines; default: as in your configuration of ssh")
	f.BoolVar(&i.round.ByAddress, "ssh-by-address", false, "with --install, connect to the machines' addresses instead of their names")
	show := cmd.RunE
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if i.install {
			return run(i.run)(cmd, args)
		}
		return show(cmd, args)
	}
}

func (i *installer) validate(cmd *cobra.Command) error {
	for _, name := range []string{"yes", "skip", "timeout", "ssh-user", "ssh-by-address"} {
		if cmd.Flags().Changed(name) && !i.install {
			return fmt.Errorf("--%s needs --install", name)
		}
	}
	switch {
	case i.install && cmd.Flags().Changed("finish"):
		return errors.New("--install and --finish are separate steps: check your applications in between, while you can still go back")
	case i.install && cmd.Flags().Changed("output"):
		return errors.New("--output does not work with --install")
	case i.round.Timeout <= 0:
		return fmt.Errorf("--timeout must be a duration such as 5m, not %v", i.round.Timeout)
	}
	return nil
}

func (i *installer) run(ctx context.Context, _ []string) error {
	i.ssh.Warnings = i.ErrOut
	i.round.Survey = i.survey
	i.round.Remote = i.ssh.Run
	i.round.Confirm = func(ctx context.Context, question string) error { return i.confirm(ctx, i.yes, question) }
	i.round.Progress = func(label string) upgrade.Progress { return i.transfer(label) }
	i.round.Out = i.Out
	if err := i.round.Run(ctx); err != nil {
		return err
	}
	fmt.Fprintln(i.Out)
	return printVersions(i.Out, i.versions)
}

// survey connects anew, perhaps to another member, since the members restart one after the other.
func (i *installer) survey(ctx context.Context) (upgrade.State, error) {
	ctx, cancel := context.WithTimeout(ctx, surveyTimeout)
	defer cancel()
	i.reached = sync.Once{}
	conn, err := i.connect(i.address)
	if err != nil {
		return upgrade.State{}, err
	}
	defer conn.Close()
	client := wherryv1.NewClusterClient(conn)
	versions, err := client.GetVersions(ctx, &wherryv1.GetVersionsRequest{}) // needs a quorum
	if err != nil {
		return upgrade.State{}, err
	}
	list, err := client.ListMembers(ctx, &wherryv1.ListMembersRequest{})
	if err != nil {
		return upgrade.State{}, err
	}
	kube, err := i.kubeClient()
	if err != nil {
		return upgrade.State{}, err
	}
	nodes, err := kube.CoreV1().Nodes().List(ctx, metav1.ListOptions{})
	if err != nil {
		return upgrade.State{}, err
	}
	i.versions = versions
	return upgradeState(list.GetMembers(), versions.GetMembers(), nodes.Items), nil
}

func upgradeState(members []*wherryv1.Member, versions []*wherryv1.ProgramVersion, nodes []corev1.Node) upgrade.State {
	var state upgrade.State
	versionOf := map[string]string{}
	for _, v := range versions {
		versionOf[v.GetName()] = v.GetVersion()
	}
	for _, m := range members {
		host, _, _ := net.SplitHostPort(m.GetAddress()) // ssh refuses an empty host
		state.Members = append(state.Members, upgrade.Member{
			ID:        m.GetId(),
			Name:      m.GetName(),
			Address:   host,
			Version:   versionOf[m.GetName()],
			Reachable: m.GetReachable(),
			Leader:    m.GetLeader(),
			Voter:     m.GetVoter(),
			Standby:   m.GetStandby(),
		})
	}
	for _, n := range nodes {
		node := upgrade.Node{Name: n.Name, Version: n.Status.NodeInfo.KubeletVersion, Ready: placement.NodeReady(&n)}
		for _, a := range n.Status.Addresses {
			if a.Type == corev1.NodeInternalIP && node.Address == "" {
				node.Address = a.Address
			}
		}
		state.Nodes = append(state.Nodes, node)
	}
	return state
}
