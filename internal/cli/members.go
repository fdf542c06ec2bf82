package cli

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/internal/base/apierr"
)

func (c *clusterCommands) members() *cobra.Command {
	// Without a subcommand it lists the members too.
	root := c.membersList("members", "List the members, remove one, or change their roles")
	root.Example = "  wherry cluster members\n" +
		"  wherry cluster members -o json\n" +
		"  wherry cluster members remove c3\n" +
		"  wherry cluster members transfer-leadership c2"
	list := c.membersList("list", "List the members and their roles")
	list.Example = "  wherry cluster members list\n  wherry cluster members list -o json"
	root.AddCommand(list, c.membersRemove(), c.membersTransfer(), c.membersPromote(), c.membersDemote())
	return root
}

func (c *clusterCommands) membersList(use, short string) *cobra.Command {
	var output outputFormat
	cmd := &cobra.Command{
		Use:   use,
		Short: short,
		Args:  cobra.NoArgs,
		Long: short + ".\n\nA learner has no vote yet. " +
			"It becomes a voter automatically when it has caught up with the others. " +
			"A standby has no vote until it is promoted. A member with `lead: last` leads only while no other member can.",
		PreRunE: func(*cobra.Command, []string) error { return output.validate() },
		RunE: c.connected(func(ctx context.Context, client wherryv1.ClusterClient, _ []string) error {
			list, err := client.ListMembers(ctx, &wherryv1.ListMembersRequest{})
			if err != nil {
				return err
			}
			if output.isJSON() {
				return c.printJSON(list)
			}
			w := newTable(c.Out)
			fmt.Fprintln(w, "NAME\tSTATUS\tROLE\tADDRESS\tID")
			for _, m := range list.GetMembers() {
				printRow(w, m.GetName(), memberStatus(m), memberRole(m), m.GetAddress(), m.GetId())
			}
			return w.Flush()
		}),
	}
	output.addFlag(cmd)
	return cmd
}

func memberStatus(m *wherryv1.Member) string {
	if m.GetReachable() {
		return "Ready"
	}
	return "NotReachable"
}

func memberRole(m *wherryv1.Member) string {
	role := "learner"
	switch {
	case m.GetLeader():
		role = "leader"
	case m.GetVoter():
		role = "follower"
	case m.GetStandby():
		role = "standby"
	}
	if m.GetLeadsLast() {
		role += ",lead-last"
	}
	return role
}

var errUnknownMember = errors.New("no member is named")

// memberID returns the ID of the member with the given name or ID.
func memberID(ctx context.Context, client wherryv1.ClusterClient, name string) (string, error) {
	list, err := client.ListMembers(ctx, &wherryv1.ListMembersRequest{})
	if err != nil {
		return "", err
	}
	var names []string
	for _, m := range list.GetMembers() {
		if m.GetName() == name || m.GetId() == name {
			return m.GetId(), nil
		}
		names = append(names, m.GetName())
	}
	return "", fmt.Errorf("%w %q; there are %s", errUnknownMember, name, strings.Join(names, ", "))
}

// removeMember also accepts the ID of a machine that has joined, but is not in the list. `wherry status` prints that ID.
func removeMember(ctx context.Context, client wherryv1.ClusterClient, name string) error {
	id, listErr := memberID(ctx, client, name)
	if errors.Is(listErr, errUnknownMember) {
		id = name
	} else if listErr != nil {
		return listErr
	}
	_, err := client.RemoveMember(ctx, &wherryv1.RemoveMemberRequest{Id: id})
	if listErr != nil && errors.Is(err, apierr.ErrNotFound) {
		return listErr
	}
	return err
}

func (c *clusterCommands) membersRemove() *cobra.Command {
	return &cobra.Command{
		Use:   "remove NAME",
		Short: "Remove a member from the cluster",
		Args:  cobra.ExactArgs(1),
		Long: "Remove a member from the cluster. Its certificate is no longer accepted, and it no " +
			"longer has a vote. If it is the leader, another member takes over first. The command fails " +
			"if the remaining members would have no majority.\n\n" +
			"A machine whose disk was lost need not be removed. To replace it, run the line that " +
			"`wherry cluster token create --role control --replace NAME --print-join-command` prints.",
		Example: "  # c3 is permanently lost\n  wherry cluster members remove c3",
		RunE: c.connected(func(ctx context.Context, client wherryv1.ClusterClient, args []string) error {
			if err := removeMember(ctx, client, args[0]); err != nil {
				return err
			}
			fmt.Fprintf(c.Out, "member %s removed; "+
				"before it joins again, stop it and run `controld leave` there\n"+
				"its disk still contains the cluster's keys and all Secrets: if it is not wiped, "+
				"first run `wherry cluster nodes remove %[1]s` if it was a node too, "+
				"and `wherry backup configure` with new credentials, a new passphrase and a new location if you have backups; "+
				"then run `wherry cluster rotate-ca` and `wherry cluster rotate-token-key`, both also with --finish, "+
				"and change the Secrets\n", args[0])
			return nil
		}),
	}
}

func (c *clusterCommands) membersTransfer() *cobra.Command {
	return &cobra.Command{
		Use:   "transfer-leadership [NAME]",
		Short: "Transfer the leadership to another member",
		Args:  cobra.MaximumNArgs(1),
		Long: "Transfer the leadership to the named member, or to any other. " +
			"A member that is shut down cleanly does this automatically.",
		Example: "  # Before maintenance of the leader\n  wherry cluster members transfer-leadership\n" +
			"\n  # To a specific member\n  wherry cluster members transfer-leadership c2",
		RunE: c.connected(func(ctx context.Context, client wherryv1.ClusterClient, args []string) error {
			r := &wherryv1.TransferLeadershipRequest{}
			to := "another member"
			if len(args) == 1 {
				to = args[0]
				id, err := memberID(ctx, client, to)
				if err != nil {
					return err
				}
				r.Id = id
			}
			if _, err := client.TransferLeadership(ctx, r); err != nil {
				return err
			}
			fmt.Fprintf(c.Out, "leadership transferred to %s\n", to)
			return nil
		}),
	}
}

func (c *clusterCommands) membersPromote() *cobra.Command {
	return &cobra.Command{
		Use:   "promote NAME",
		Short: "Give the standby a vote",
		Args:  cobra.ExactArgs(1),
		Long: "Give the standby a vote, when the cluster grows to three members. The standby must be running. " +
			"This is no remedy for a lost voter: use `wherry cluster takeover` then.",
		Example: "  wherry cluster members promote c2",
		RunE: c.connected(func(ctx context.Context, client wherryv1.ClusterClient, args []string) error {
			return c.setStandby(ctx, client, args[0], false)
		}),
	}
}

func (c *clusterCommands) membersDemote() *cobra.Command {
	return &cobra.Command{
		Use:   "demote NAME",
		Short: "Make one of two members the standby",
		Args:  cobra.ExactArgs(1),
		Long: "Make one of exactly two members the standby. It keeps a copy of the state, but has no vote, " +
			"so the cluster continues when it fails. If it leads, the other member becomes the leader first.",
		Example: "  wherry cluster members demote c2",
		RunE: c.connected(func(ctx context.Context, client wherryv1.ClusterClient, args []string) error {
			return c.setStandby(ctx, client, args[0], true)
		}),
	}
}

func (c *clusterCommands) setStandby(ctx context.Context, client wherryv1.ClusterClient, name string, standby bool) error {
	id, err := memberID(ctx, client, name)
	if err != nil {
		return err
	}
	if _, err := client.SetStandby(ctx, &wherryv1.SetStandbyRequest{Id: id, Standby: standby}); err != nil {
		return err
	}
	role := "a voter"
	if standby {
		role = "the standby"
	}
	fmt.Fprintf(c.Out, "member %s is now %s\n", name, role)
	return nil
}
