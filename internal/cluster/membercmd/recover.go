package membercmd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"

	"github.com/spf13/cobra"

	"github.com/wherry-project/wherry/internal/cluster/member"
	"github.com/wherry-project/wherry/internal/cluster/memberconfig"
	"github.com/wherry-project/wherry/internal/pki"
)

func recoverCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use: "recover", Short: "Continue the cluster with this member alone after a permanent loss of the majority", Args: cobra.NoArgs,
		Long: "Continue the cluster with this member alone when so many others are permanently lost that there is no majority. " +
			"The command shows this member's state and what may be lost, and asks for confirmation. " +
			"controld must not be running here, and the lost members must never start again with their old data: " +
			"they join again with `controld leave` and " + member.RejoinLine + ". " +
			"If several members survive, compare their last entries with --show, first by term and then by number. " +
			"Recover the member with the highest entry, and join the others again too.",
		Example: "  systemctl stop controld && controld recover && systemctl start controld\n  controld recover --show",
	}
	ask := confirmationFlags(cmd, "Continue the cluster with this member alone?")
	memberconfig.Bind(cmd, func(_ context.Context, cfg memberconfig.Config, _ []string) error {
		return recoverMember(cfg, ask, os.Stdout)
	})
	return cmd
}

// openSurvivor is member.Open for the commands that continue a cluster. On a machine without data it gives their remedy, since
// a new cluster would not help.
func openSurvivor(dataDir, remedy string) (member.Member, *pki.KeyPair, error) {
	if _, err := os.Stat(member.Dir(dataDir)); errors.Is(err, os.ErrNotExist) {
		return member.Member{}, nil, fmt.Errorf("%s contains no member's data: %s", dataDir, remedy)
	}
	return member.Open(dataDir)
}

// recoverMember makes this member the cluster's only member, if ask
// confirms.
func recoverMember(cfg memberconfig.Config, ask func() (bool, error), out io.Writer) error {
	m, keys, err := openSurvivor(cfg.DataDir, "run the command on a member that has survived, or restore a backup")
	if err != nil {
		return err
	}
	self, err := cfg.Advertise()
	if err != nil {
		return err
	}
	return m.Recover(cfg.DataDir, keys, cfg.GRPCAddress(self), ask, out)
}
