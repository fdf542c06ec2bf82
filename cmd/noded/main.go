// Noded runs the pods of one machine.
//
//	noded join ADDRESS:7443[,ADDRESS…] --token-file FILE   enter a cluster, once
//	noded                                                  run, from then on
//	noded clean                                            remove what it has left, once it is stopped
//	noded leave                                            forget the cluster, but keep the data of claims
//	noded step-down                                        give up the replicated volumes, once it is stopped
package main

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"

	"github.com/spf13/cobra"

	"github.com/wherry-project/wherry/internal/base/daemon"
	"github.com/wherry-project/wherry/internal/base/grpcbuffers"
	"github.com/wherry-project/wherry/internal/base/outbound"
	"github.com/wherry-project/wherry/internal/node/host"
	"github.com/wherry-project/wherry/internal/node/membership"
	"github.com/wherry-project/wherry/internal/node/nodeconfig"
)

// version is set by the build.
var version = "unknown"

func main() {
	net.DefaultResolver = outbound.Resolver()
	grpcbuffers.Install()
	ctx, stop := daemon.Signals(context.Background())
	err := command().ExecuteContext(ctx)
	stop()
	if err != nil {
		fmt.Fprintln(os.Stderr, "noded:", err)
		os.Exit(1)
	}
}

// asRoot returns an error unless noded runs as root.
func asRoot() error {
	if os.Geteuid() != 0 {
		return errors.New(
			"noded must run as root, for instance with sudo: it creates namespaces, mounts, network interfaces and firewall rules")
	}
	return nil
}

// command returns the root command.
func command() *cobra.Command {
	var c nodeconfig.Config
	root := &cobra.Command{
		Use: "noded", Short: "Run the pods of this machine", Version: version,
		Long:         "noded runs the pods that are assigned to this machine. Join a cluster first: noded join.",
		SilenceUsage: true, SilenceErrors: true, Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if err := asRoot(); err != nil {
				return err
			}
			if err := c.Load(cmd.Flags(), false); err != nil {
				return err
			}
			return run(cmd.Context(), c)
		},
	}
	c.Flags(root.PersistentFlags())
	var tokenFile string
	join := &cobra.Command{
		Use: "join ADDRESS:PORT[,ADDRESS:PORT…] --token-file FILE", Short: "Join this machine to a cluster as a node",
		Long: "join connects to the control plane at one of the given addresses, joins its cluster and saves the node's certificate.\n" +
			"Create a token on a machine with the administrator's kubeconfig: wherry cluster token create --role node",
		Args: cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			if tokenFile == "" {
				return errors.New(
					"--token-file is missing: name a file that contains a join token (other users could read a token on the command line)")
			}
			if err := asRoot(); err != nil {
				return err
			}
			if err := c.Load(cmd.Flags(), true); err != nil {
				return err
			}
			if err := membership.Join(cmd.Context(), c, args[0], tokenFile); err != nil {
				return err
			}
			fmt.Printf("Node %s has joined the cluster. Start noded to run its pods.\n", c.Name)
			return nil
		},
	}
	join.Flags().StringVar(&tokenFile, "token-file", "", "file with the join token")
	var also host.Extras
	cleanWith := func(also *host.Extras) func(*cobra.Command, []string) error {
		return func(cmd *cobra.Command, _ []string) error {
			if err := asRoot(); err != nil {
				return err
			}
			if err := c.Load(cmd.Flags(), true); err != nil {
				return err
			}
			return host.Clean(cmd.Context(), c, *also, os.Stdout)
		}
	}
	clean := &cobra.Command{
		Use: "clean", Short: "Remove the pods of this machine, with their network, mounts and cgroups", Args: cobra.NoArgs,
		Long: "clean stops the pods of this machine and removes their network, mounts, service rules and cgroups. Stop noded first.\n" +
			"Images, logs and the node's identity are kept, so that noded can be started again; --data removes them too. " +
			"Only --volumes removes the data of claims.",
		RunE: cleanWith(&also),
	}
	clean.Flags().BoolVar(&also.Data, "data", false, "also remove images, logs and the node's identity")
	clean.Flags().BoolVar(&also.Volumes, "volumes", false, "also remove the data of all claims on this machine, for good")
	leave := &cobra.Command{
		Use: "leave", Short: "Forget the cluster, so that this machine can join again", Args: cobra.NoArgs,
		Long: "leave stops the pods of this machine, like clean, and removes the node's key and what it knows of its cluster. " +
			"Stop noded first.\nThe data of claims are kept: pods find them when the machine has joined again under its name. " +
			"`wherry cluster nodes remove` removes the node from the cluster.",
		RunE: cleanWith(&host.Extras{Identity: true}),
	}
	stepDown := &cobra.Command{
		Use: "step-down", Short: "Give up this machine's replicated volumes while noded is stopped", Args: cobra.NoArgs,
		Long: "step-down kills the pods that use replicated claims, unmounts the claims, and detaches this machine's copies from DRBD. " +
			"The data are kept.\nsystemd runs it at power-off, because a volume that has lost its peer would block the shutdown. " +
			"A running noded does the same by itself.",
		RunE: func(cmd *cobra.Command, _ []string) error {
			if err := asRoot(); err != nil {
				return err
			}
			if err := c.Load(cmd.Flags(), true); err != nil {
				return err
			}
			return host.StepDown(cmd.Context(), c)
		},
	}
	root.AddCommand(join, clean, leave, stepDown)
	return root
}
