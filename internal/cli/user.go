package cli

import (
	"cmp"
	"context"
	"fmt"
	"strings"

	"github.com/spf13/cobra"
	clientcmdapi "k8s.io/client-go/tools/clientcmd/api"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/internal/base/prototime"
)

// userCommands holds what the commands below `wherry user` share.
type userCommands struct{ clusterService }

func userCommand(s *session) *cobra.Command {
	c := &userCommands{clusterService{session: s}}
	root := &cobra.Command{
		Use:   "user",
		Short: "Give people access to the cluster, and revoke it",
		Long: "Give people access to the cluster, and revoke it. These commands need the administrator's " +
			"kubeconfig.",
	}
	grpcAddressFlag(root.PersistentFlags(), &c.address)
	root.AddCommand(c.add(), c.list(), c.revoke())
	return root
}

// userRolePrefix precedes the name of a role in the values of wherryv1.UserRole.
const userRolePrefix = "USER_ROLE_"

func (c *userCommands) add() *cobra.Command {
	var role string
	cmd := &cobra.Command{
		Use:   "add NAME --role view|edit|admin [-n NAMESPACE]",
		Short: "Add a user and print its kubeconfig",
		Args:  cobra.ExactArgs(1),
		Long: "Add a user with a role in one namespace or, without -n, in all namespaces, and print its " +
			"kubeconfig. The kubeconfig is valid until the user is revoked. Keep it secret; it cannot be " +
			"printed again.",
		Example: "  (umask 077; wherry user add alice --role edit -n shop >alice.kubeconfig)",
	}
	cmd.RunE = c.connected(func(ctx context.Context, client wherryv1.ClusterClient, args []string) error {
		name := args[0]
		namespace := *c.flags.Namespace
		// An unset variable in a script must not grant every namespace.
		if namespace == "" && cmd.Flags().Changed("namespace") {
			return fmt.Errorf("the namespace is empty; omit -n to give %s the role in all namespaces", name)
		}
		credentials := &clientcmdapi.AuthInfo{}
		// Before the user is added, so that a failure does not lose the token.
		config, err := c.kubeconfigOf(ctx, client, name, credentials)
		if err != nil {
			return err
		}
		request := &wherryv1.AddUserRequest{
			Name:      name,
			Role:      wherryv1.UserRole(wherryv1.UserRole_value[userRolePrefix+strings.ToUpper(role)]),
			Namespace: namespace,
		}
		added, err := client.AddUser(ctx, request)
		if err != nil {
			return err
		}
		credentials.Token = added.GetToken()
		for _, entry := range config.Contexts {
			entry.Namespace = namespace
		}
		where := "all namespaces"
		if namespace != "" {
			where = "the namespace " + namespace
		}
		fmt.Fprintf(c.ErrOut, "user %s added with the role %s in %s\n", name, role, where)
		return c.printKubeconfig(config)
	})
	cmd.Flags().StringVar(&role, "role", "",
		"view (read, except Secrets), edit (also change workloads) or admin (also grant rights)")
	return cmd
}

func (c *userCommands) list() *cobra.Command {
	return &cobra.Command{
		Use:   "list",
		Short: "List the users that were added",
		Args:  cobra.NoArgs,
		Long: "List the users that were added, with the roles that they got then. Rights from other " +
			"bindings are not shown.",
		RunE: c.connected(func(ctx context.Context, client wherryv1.ClusterClient, _ []string) error {
			l, err := client.ListUsers(ctx, &wherryv1.ListUsersRequest{})
			if err != nil {
				return err
			}
			w := newTable(c.Out)
			fmt.Fprintln(w, "NAME\tROLE\tNAMESPACE\tADDED")
			for _, u := range l.GetUsers() {
				role := strings.ToLower(strings.TrimPrefix(u.GetRole().String(), userRolePrefix))
				if !u.GetBound() {
					role += " (binding deleted)"
				}
				printRow(w, u.GetName(), role, cmp.Or(u.GetNamespace(), "<all>"), prototime.Text(u.GetCreateTime()))
			}
			return w.Flush()
		}),
	}
}

func (c *userCommands) revoke() *cobra.Command {
	return &cobra.Command{
		Use:   "revoke NAME",
		Short: "End a user's access at once",
		Args:  cobra.ExactArgs(1),
		Long: "End a user's access at once, including open watches, shells and forwarded ports, and " +
			"delete the binding of its role. Objects that the user has created remain.",
		Example: "  wherry user revoke alice",
		RunE: c.connected(func(ctx context.Context, client wherryv1.ClusterClient, args []string) error {
			if _, err := client.RevokeUser(ctx, &wherryv1.RevokeUserRequest{Name: args[0]}); err != nil {
				return err
			}
			fmt.Fprintf(c.Out, "user %s revoked\n", args[0])
			return nil
		}),
	}
}
