// Command controld is the control plane: it holds the cluster's state, the API,
// the controllers, the scheduler and the CA. A cluster has one, three or five
// members, or one member and a standby.
//
// Like ingressd, it accepts certificates with a negative serial number, so that a BackendTLSPolicy can pin an appliance.
//
//go:debug x509negativeserial=1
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
	"github.com/wherry-project/wherry/internal/base/grpcbuffers"
	"github.com/wherry-project/wherry/internal/base/outbound"
	"github.com/wherry-project/wherry/internal/cluster/member"
	"github.com/wherry-project/wherry/internal/cluster/membercmd"
	"github.com/wherry-project/wherry/internal/cluster/memberconfig"
	"github.com/wherry-project/wherry/internal/controllers"
)

// version is set by the linker.
var version = "unknown"

func main() {
	net.DefaultResolver = outbound.Resolver()
	grpcbuffers.Install()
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
	memberconfig.Bind(root, func(ctx context.Context, cfg memberconfig.Config, _ []string) error {
		if os.Getenv("GOGC") == "" {
			go daemon.TuneHeap(ctx, daemon.HeapConfig{Percent: 50, Headroom: 24 << 20, Every: 5 * time.Second, Rest: 8 << 20})
		}
		return run(ctx, cfg)
	})
	root.AddCommand(membercmd.All(controllers.Roles())...)
	return root
}
