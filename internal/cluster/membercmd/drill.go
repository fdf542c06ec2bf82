package membercmd

import (
	"context"
	"io"
	"net/netip"
	"os"

	"github.com/spf13/cobra"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/kinds"
	"github.com/wherry-project/wherry/internal/cluster/memberconfig"
	"github.com/wherry-project/wherry/internal/cluster/restore"
	"github.com/wherry-project/wherry/internal/cluster/statefile"
)

func drillCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use: "drill FILE", Short: "Check that a backup can be restored", Args: cobra.ExactArgs(1),
		Long: "Check that a backup can be restored: do everything that `controld restore` does, but in a temporary directory below the " +
			"data directory, compare the result with the backup, and delete it. Nothing else is changed, and controld may be running. " +
			"With the FILE -, the command reads the output of `restic dump latest state.gz` from standard input.",
	}
	file := cmd.Flags().String("passphrase-file", "", "file with the backup's passphrase, or - for standard input; default: prompt for it")
	memberconfig.Bind(cmd, func(ctx context.Context, cfg memberconfig.Config, args []string) error {
		b, err := ReadBackup(args[0], *file)
		if err != nil {
			return err
		}
		unused := netip.MustParseAddr("192.0.2.1") // reserved for documentation
		return restore.Drill(ctx, b, cfg.NewMember(unused), cfg.DataDir, os.Stdout)
	})
	return cmd
}

// ReadBackup reads a backup file, or the state from a repository on standard input.
func ReadBackup(file, passphraseFile string) (*statefile.Backup, error) {
	codec := api.NewCodec(kinds.Table(), 0)
	if file == "-" {
		return statefile.ReadStream(os.Stdin, codec)
	}
	if err := statefile.CheckFile(file); err != nil {
		return nil, err
	}
	passphrase, err := statefile.Passphrase(passphraseFile, os.Stdin, os.Stderr, false)
	if err != nil {
		return nil, err
	}
	return statefile.ReadFile(file, passphrase, codec)
}

// DrillInSubprocess runs `controld drill` for a scheduled drill.
func DrillInSubprocess(ctx context.Context, cfg memberconfig.Config, state io.Reader) (string, error) {
	return restore.DrillInSubprocess(ctx, state,
		"drill", "-", "--config", cfg.File, "--name", cfg.Name, "--data-dir", cfg.DataDir)
}
