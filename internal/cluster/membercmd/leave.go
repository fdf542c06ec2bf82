package membercmd

import (
	"context"
	"os"

	"github.com/spf13/cobra"

	"github.com/wherry-project/wherry/internal/cluster/member"
	"github.com/wherry-project/wherry/internal/cluster/memberconfig"
)

func leaveCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use: "leave", Short: "Set this member's data aside, so that the machine can join again", Args: cobra.NoArgs,
		Long: "Move this member's data to a directory beside them, so that the machine can join, create or restore " +
			"a cluster. Nothing is removed, since the data may be the last copy of the cluster's state. Stop controld first. " +
			"`wherry cluster members remove` removes the member from its cluster.",
	}
	memberconfig.Bind(cmd, func(_ context.Context, cfg memberconfig.Config, _ []string) error {
		return member.Leave(cfg.DataDir, os.Stdout)
	})
	return cmd
}
