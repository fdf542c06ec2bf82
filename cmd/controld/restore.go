package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/wherry-project/wherry/internal/cluster/bootstrap"
	"github.com/wherry-project/wherry/internal/cluster/member"
	"github.com/wherry-project/wherry/internal/cluster/statefile"
	"github.com/wherry-project/wherry/internal/pki"
)

func restoreCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use: "restore FILE | --repository REPOSITORY", Short: "Restore a cluster from a backup, on a machine without data",
		Args: cobra.MaximumNArgs(1),
		Long: "Restore a cluster from a backup of `wherry cluster backup` when all its controlds are lost. This machine becomes its only " +
			"controld, with the state, the CA and the keys from the backup. The command does not start controld. " +
			"Nodes reconnect automatically if this machine has the address or name of a former controld. " +
			"The other controlds join again with `controld leave` and `controld join`. " +
			"Run it on one machine only, and never while any controld of the cluster is running. " +
			"It fails if the data directory already contains a cluster's data.\n\n" +
			"With --repository, the state comes from the scheduled backups, and the cluster restores its claims as their nodes join.",
		Example: "  controld restore backup.wherry && controld\n  controld restore backup.wherry --passphrase-file -",
	}
	file := cmd.Flags().String("passphrase-file", "", "file with the backup's passphrase, or - for standard input; default: prompt for it")
	var from repositoryFlags
	cmd.Flags().StringVar(&from.address, "repository", "", "repository of the scheduled backups; a directory must be on this machine")
	cmd.Flags().StringVar(&from.loginFile, "login-file", "", "file with the login for the repository")
	cmd.Flags().StringVar(&from.at, "at", "", "use the repository's last backups up to this time; default: the newest")
	withConfig(cmd, func(ctx context.Context, cfg config, args []string) (err error) {
		if err := member.RefuseData(cfg.DataDir); err != nil {
			return err
		}
		var b *statefile.Backup
		var passphrase []byte
		if len(args) == 1 && from == (repositoryFlags{}) {
			b, err = readBackup(args[0], *file)
		} else if len(args) == 1 || from.address == "" {
			err = errors.New("name either a FILE, or a --repository with its flags")
		} else if passphrase, err = statefile.Passphrase(*file, os.Stdin, os.Stderr, false); err == nil {
			b, err = from.read(ctx, cfg, passphrase)
		}
		if err != nil {
			return fmt.Errorf("%w; nothing was changed", err)
		}
		return restore(cfg, b, os.Stdout)
	})
	return cmd
}

// restore creates the data of a single-member cluster from a backup.
func restore(cfg config, b *statefile.Backup, out io.Writer) error {
	self, err := cfg.advertise()
	if err != nil {
		return err
	}
	r, err := cfg.member(self).Restore(b, member.PrepareDir(cfg.DataDir), false)
	if err != nil {
		return err
	}
	admin := cfg.admin(self)
	wrote, err := writeAdmin(admin, r.CA)
	if err != nil {
		return err
	}
	if err := cfg.writeIfMissing(); err != nil {
		return err
	}
	if err := r.Save(cfg.DataDir); err != nil {
		return err
	}
	fmt.Fprintf(out, "cluster %s restored: %d objects as of %s (revision %d); revisions continue from %d\n",
		b.Cluster, b.Objects, b.Created.Format(time.RFC3339), b.Revision, r.Revision)
	if wrote {
		fmt.Fprintf(out, "an administrator's kubeconfig is %s\n", admin.File)
	}
	_, err = fmt.Fprintf(out, "next: start controld; then join the other controlds (formerly: "+
		"%s) again with a token from `wherry cluster token create --role control`\n", list(r.Others))
	return err
}

func list(names []string) string {
	if len(names) == 0 {
		return "none"
	}
	return strings.Join(names, ", ")
}

// writeAdmin writes an administrator's kubeconfig unless the file exists.
func writeAdmin(admin bootstrap.Admin, ca *pki.Authority) (bool, error) {
	if _, err := os.Stat(admin.File); !errors.Is(err, fs.ErrNotExist) {
		return false, err
	}
	return true, admin.Write(ca, pki.EncodeCertificate(ca.Certificate().Raw), time.Now())
}
