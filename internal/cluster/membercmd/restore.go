package membercmd

import (
	"context"
	"errors"
	"fmt"
	"os"

	"github.com/spf13/cobra"

	"github.com/wherry-project/wherry/internal/cluster/member"
	"github.com/wherry-project/wherry/internal/cluster/memberconfig"
	"github.com/wherry-project/wherry/internal/cluster/restore"
	"github.com/wherry-project/wherry/internal/cluster/statefile"
)

func restoreCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use: "restore FILE | --repository REPOSITORY", Short: "Restore a cluster from a backup, on a machine without data",
		Args: cobra.MaximumNArgs(1),
		Long: "Restore a cluster from a backup of `wherry cluster backup` when all its members are lost. This machine becomes its only " +
			"member, with the state, the CA and the keys from the backup. The command does not start controld. " +
			"Nodes reconnect automatically if this machine has the address or name of a former member. " +
			"The other members join again with `controld leave` and " + member.RejoinLine + ". " +
			"Run it on one machine only, and never while any member of the cluster is running. " +
			"It fails if the data directory already contains a cluster's data.\n\n" +
			"With --repository, the state comes from the scheduled backups, which the command lists. " +
			"The cluster restores its claims as their nodes join.",
		Example: "  controld restore backup.wherry && controld\n  controld restore backup.wherry --passphrase-file -",
	}
	var from restoreFlags
	f := cmd.Flags()
	f.StringVar(&from.passphraseFile, "passphrase-file", "",
		"file with the backup's passphrase, or - for standard input; default: prompt for it")
	f.StringVar(&from.repository.Address, "repository", "",
		"repository of the scheduled backups; a directory must be on this machine")
	f.StringVar(&from.repository.CredentialsFile, "credentials-file", "", "file with the credentials for the repository")
	f.StringVar(&from.repository.At, "at", "",
		"use the repository's last backups up to this time, or the state with this ID; default: the newest")
	memberconfig.Bind(cmd, func(ctx context.Context, cfg memberconfig.Config, args []string) error {
		if err := member.RefuseData(cfg.DataDir); err != nil {
			return err
		}
		b, err := from.read(ctx, cfg, args)
		if err != nil {
			return fmt.Errorf("%w; nothing was changed", err)
		}
		self, err := cfg.Advertise()
		if err != nil {
			return err
		}
		return restore.Cluster(b, restore.Target{
			Member:      cfg.NewMember(self),
			DataDir:     cfg.DataDir,
			Admin:       cfg.Admin(self),
			WriteConfig: cfg.WriteIfMissing,
		}, os.Stdout)
	})
	return cmd
}

// restoreFlags say where `controld restore` finds the backup.
type restoreFlags struct {
	repository     restore.Repository
	passphraseFile string
}

// read reads the backup from the file in args, or from the repository.
func (f restoreFlags) read(ctx context.Context, cfg memberconfig.Config, args []string) (*statefile.Backup, error) {
	if len(args) == 1 && f.repository == (restore.Repository{}) {
		return ReadBackup(args[0], f.passphraseFile)
	}
	if len(args) == 1 || f.repository.Address == "" {
		return nil, errors.New("name either a FILE, or a --repository with its flags")
	}
	passphrase, err := statefile.Passphrase(f.passphraseFile, os.Stdin, os.Stderr, false)
	if err != nil {
		return nil, err
	}
	return f.repository.Read(ctx, cfg.Name, passphrase, os.Stdout)
}
