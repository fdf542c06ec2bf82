// Command controld is the control plane: it holds the cluster's state, the API,
// the controllers, the scheduler and the CA. A cluster has one, three or five
// members, or one member and a standby.
package main

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"time"
	_ "time/tzdata" // time zones for cron jobs, in case the machine has none

	"github.com/spf13/cobra"

	"github.com/wherry-project/wherry/internal/base/daemon"
	"github.com/wherry-project/wherry/internal/base/outbound"
	"github.com/wherry-project/wherry/internal/cluster/member"
)

// version is set by the linker.
var version = "unknown"

func main() {
	net.DefaultResolver = outbound.Resolver()
	ctx, stop := daemon.Signals(context.Background())
	err := command().ExecuteContext(ctx)
	stop()
	if errors.Is(err, fs.ErrPermission) && os.Geteuid() != 0 {
		err = fmt.Errorf("%w; run it as root, for instance with sudo", err)
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "controld:", err)
		os.Exit(exitCode(err))
	}
}

// exitDeposed is the exit code of a former voter. Only a person can help, so controld.service does not restart after this code.
const exitDeposed = 78

func exitCode(err error) int {
	if errors.Is(err, member.ErrDeposed) {
		return exitDeposed
	}
	return 1
}

// command returns the command of the daemon, with subcommands for its setup.
func command() *cobra.Command {
	root := &cobra.Command{
		Use: "controld", Short: "Run the control plane of a cluster",
		Long: "Run the control plane of a cluster.\n\n`controld init` creates a cluster, and `controld join` joins one. " +
			"After that, `controld` runs until it receives SIGTERM. " +
			"Settings are read from the file that --config names. Each setting is also a flag, which takes precedence.",
		Example: "  controld init && controld\n  controld join 10.0.0.1:7443 --token-file token && controld",
		Args:    cobra.NoArgs, SilenceUsage: true, SilenceErrors: true, Version: version,
	}
	root.CompletionOptions.DisableDefaultCmd = true
	withConfig(root, func(ctx context.Context, cfg config, _ []string) error {
		if os.Getenv("GOGC") == "" {
			go daemon.TuneHeap(ctx, daemon.HeapConfig{Percent: 50, Headroom: 24 << 20, Every: 5 * time.Second, Rest: 8 << 20})
		}
		return run(ctx, cfg)
	})
	root.AddCommand(initCommand(), joinCommand(), leaveCommand(), restoreCommand(), drillCommand(), recoverCommand(), takeoverCommand())
	return root
}

func initCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use: "init", Short: "Create a cluster with this machine as its first member", Args: cobra.NoArgs,
		Long: "Create a cluster with this machine as its first member, and write its administrator's kubeconfig. " +
			"The command does not start controld. It fails if the data directory already contains a cluster's data.",
	}
	withConfig(cmd, func(ctx context.Context, cfg config, _ []string) error {
		return initCluster(ctx, cfg, os.Stdout)
	})
	return cmd
}

func joinCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use: "join ADDRESS:7443[,ADDRESS…] --token-file FILE", Short: "Join this machine to a cluster as a member",
		Args: cobra.ExactArgs(1),
		Long: "Join this machine to the cluster that issued the token, as a member of its control plane. The command obtains the " +
			"member's certificate; the cluster's state is copied when `controld` starts. " +
			"It fails if the data directory already contains a cluster's data.",
		Example: "  wherry cluster token create --role control >token\n  controld join 10.0.0.1:7443 --token-file token",
	}
	token := cmd.Flags().String("token-file", "", "file with the join token, created with: wherry cluster token create --role control")
	standby := cmd.Flags().Bool("standby", false, "join as the second of two members, with a copy of the state but without a vote")
	withConfig(cmd, func(ctx context.Context, cfg config, args []string) error {
		return joinCluster(ctx, cfg, args[0], *token, *standby, os.Stdout)
	})
	return cmd
}
