package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/internal/base/prototime"
)

// clusterCommands holds what the commands below `wherry cluster` share.
type clusterCommands struct{ clusterService }

func clusterCommand(s *session) *cobra.Command {
	c := &clusterCommands{clusterService{session: s}}
	root := &cobra.Command{
		Use:   "cluster",
		Short: "Create or join a cluster, and manage its members, nodes, keys and backups",
		Long: "Create or join a cluster, and manage its members, nodes, keys and backups.\n\n" +
			"Most of these commands connect to a member over gRPC, " +
			"by default on port 7443 of the kubeconfig's server, as the kubeconfig's user.",
	}
	grpcAddressFlag(root.PersistentFlags(), &c.address)
	token := &cobra.Command{Use: "token", Short: "Manage join tokens"}
	token.AddCommand(c.tokenCreate(), c.tokenList(), c.tokenDelete())
	root.AddCommand(createCommand(s), joinMachineCommand(s), token,
		c.members(), c.nodes(), c.kubeconfig(),
		c.backup(), c.restore(), c.recover(), c.takeover(), c.upgrade(),
		c.rotateSealingKey(), c.rotateTokenKey(), c.rotateCA())
	return root
}

// tokenFlags are the flags of `wherry cluster token create`.
type tokenFlags struct {
	role, replace string
	printCommand  bool
	standby       bool
	ttl           time.Duration
}

func (f tokenFlags) validate() error {
	if f.role != "node" && f.role != "control" {
		return fmt.Errorf("--role must be node or control, not %q", f.role)
	}
	printsControlCommand := f.role == "control" && f.printCommand
	if f.standby && !printsControlCommand {
		return errors.New("--standby needs --role control and --print-join-command: " +
			"a standby joins with an ordinary control token, and `wherry cluster join --standby`")
	}
	if f.ttl < time.Second {
		return fmt.Errorf("--ttl must be a duration such as 30m or 24h, not %v", f.ttl)
	}
	return nil
}

// joinFlags returns the flags with which a machine uses the token.
func (f tokenFlags) joinFlags() string {
	flags := ""
	if f.standby {
		flags = " --standby"
	} else if f.role == "control" {
		flags = " --member"
	}
	if f.replace != "" {
		flags += " --replace --name " + f.replace
	}
	return flags
}

func (c *clusterCommands) tokenCreate() *cobra.Command {
	var f tokenFlags
	cmd := &cobra.Command{
		Use:   "create --role node|control",
		Short: "Create a join token and print it",
		Args:  cobra.NoArgs,
		Long: "Create a token with which machines of one role can join until it expires. It contains the " +
			"hash of the cluster's CA, so that a joining machine can verify that it is connected to the " +
			"right cluster. Keep it secret: anyone who has it can join machines.",
		Example: "  # The line that joins a machine as a node\n" +
			"  wherry cluster token create --role node --print-join-command\n\n" +
			"  # n3 was installed anew\n" +
			"  wherry cluster token create --role node --replace n3 --print-join-command",
		PreRunE: func(*cobra.Command, []string) error { return f.validate() },
		RunE: c.connected(func(ctx context.Context, client wherryv1.ClusterClient, _ []string) error {
			return c.createToken(ctx, client, f)
		}),
	}
	cmd.Flags().StringVar(&f.role, "role", "", "role of the joining machines: node or control")
	cmd.Flags().DurationVar(&f.ttl, "ttl", 24*time.Hour, "how long the token is valid")
	cmd.Flags().StringVar(&f.replace, "replace", "",
		"name of a machine; the token admits only one machine, which takes its place")
	cmd.Flags().BoolVar(&f.printCommand, "print-join-command", false,
		"print the complete line for the joining machine")
	cmd.Flags().BoolVar(&f.standby, "standby", false, "print the line for a standby, a member without a vote")
	return cmd
}

func (c *clusterCommands) createToken(ctx context.Context, client wherryv1.ClusterClient, f tokenFlags) error {
	r := &wherryv1.CreateTokenRequest{
		Role:    wherryv1.Role_ROLE_NODE,
		Ttl:     durationpb.New(f.ttl),
		Replace: f.replace,
	}
	if f.role == "control" {
		r.Role = wherryv1.Role_ROLE_CONTROL
	}
	created, err := client.CreateToken(ctx, r)
	if err != nil {
		return err
	}
	text := created.GetToken()
	if f.printCommand {
		addresses, err := reachableMembers(ctx, client)
		if err != nil {
			return err
		}
		text = joinCommand(strings.Join(addresses, ","), f.joinFlags(), text)
	}
	fmt.Fprintln(c.Out, text)
	fmt.Fprintf(c.ErrOut, "token for the role %s, valid until %s\n", f.role, prototime.Text(created.GetExpireTime()))
	return nil
}

// reachableMembers returns the gRPC addresses of the members that are reachable now.
func reachableMembers(ctx context.Context, client wherryv1.ClusterClient) ([]string, error) {
	list, err := client.ListMembers(ctx, &wherryv1.ListMembersRequest{})
	if err != nil {
		return nil, err
	}
	var addresses []string
	for _, m := range list.GetMembers() {
		if m.GetReachable() {
			addresses = append(addresses, m.GetAddress())
		}
	}
	return addresses, nil
}

func (c *clusterCommands) tokenList() *cobra.Command {
	return &cobra.Command{
		Use:   "list",
		Short: "List the valid join tokens",
		Args:  cobra.NoArgs,
		Long: "List the valid join tokens. Their secrets are not shown, because the cluster stores only " +
			"hashes.",
		RunE: c.connected(func(ctx context.Context, client wherryv1.ClusterClient, _ []string) error {
			l, err := client.ListTokens(ctx, &wherryv1.ListTokensRequest{})
			if err != nil {
				return err
			}
			w := newTable(c.Out)
			fmt.Fprintln(w, "ID\tROLE\tEXPIRES\tREPLACES")
			for _, t := range l.GetTokens() {
				role := "node"
				if t.GetRole() == wherryv1.Role_ROLE_CONTROL {
					role = "control"
				}
				printRow(w, t.GetId(), role, prototime.Text(t.GetExpireTime()), cmp.Or(t.GetReplace(), "<none>"))
			}
			return w.Flush()
		}),
	}
}

func (c *clusterCommands) tokenDelete() *cobra.Command {
	return &cobra.Command{
		Use:   "delete ID",
		Short: "Delete a join token before it expires",
		Args:  cobra.ExactArgs(1),
		Long: "Delete a join token before it expires, so that no other machine can join with it. " +
			"Machines that have already joined are not affected.",
		Example: "  wherry cluster token list\n  wherry cluster token delete abcdefgh",
		RunE: c.connected(func(ctx context.Context, client wherryv1.ClusterClient, args []string) error {
			if _, err := client.DeleteToken(ctx, &wherryv1.DeleteTokenRequest{Id: args[0]}); err != nil {
				return err
			}
			fmt.Fprintf(c.Out, "join token %s deleted\n", args[0])
			return nil
		}),
	}
}

// sudo returns the prefix for commands that need root, if the user has needed it for this command.
func sudo() string {
	if os.Getenv("SUDO_USER") != "" {
		return "sudo "
	}
	return ""
}

// joinCommand returns the line that joins a machine. Unlike a pipe, a here-string still works with sudo in
// front of the line.
func joinCommand(members, flags, token string) string {
	if strings.Contains(members, "[") { // the brackets of an IPv6 address are a pattern to the shell
		members = "'" + members + "'"
	}
	return fmt.Sprintf("%swherry cluster join %s%s <<<%s", sudo(), members, flags, token)
}
