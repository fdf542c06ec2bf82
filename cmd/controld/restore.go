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

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/kinds"
	"github.com/wherry-project/wherry/internal/cluster/backup"
	"github.com/wherry-project/wherry/internal/cluster/bootstrap"
	"github.com/wherry-project/wherry/internal/cluster/member"
	"github.com/wherry-project/wherry/internal/pki"
)

func restoreCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use: "restore FILE", Short: "Restore a cluster from a backup, on a machine without data", Args: cobra.ExactArgs(1),
		Long: "Restore a cluster from a backup of `wherry cluster backup` when all its controlds are lost. This machine becomes its only " +
			"controld, with the state, the CA and the keys from the backup. The command does not start controld. " +
			"Nodes reconnect automatically if this machine has the address or name of a former controld. " +
			"The other controlds join again with `controld leave` and `controld join`. " +
			"Run it on one machine only, and never while any controld of the cluster is running. " +
			"It fails if the data directory already contains a cluster's data.",
		Example: "  controld restore backup.wherry && controld\n  controld restore backup.wherry --passphrase-file -",
	}
	file := cmd.Flags().String("passphrase-file", "", "file with the backup's passphrase, or - for standard input; default: prompt for it")
	withConfig(cmd, func(ctx context.Context, cfg config, args []string) error {
		if err := member.RefuseData(cfg.DataDir); err != nil {
			return err
		}
		if _, err := backup.Peek(args[0]); err != nil {
			return err
		}
		passphrase, err := backup.Passphrase(*file, os.Stdin, os.Stderr, false)
		if err != nil {
			return err
		}
		return restore(ctx, cfg, args[0], passphrase, os.Stdout)
	})
	return cmd
}

// restore creates the data of a single-member cluster from a backup.
func restore(ctx context.Context, cfg config, file string, passphrase []byte, out io.Writer) error {
	if err := member.RefuseData(cfg.DataDir); err != nil {
		return err
	}
	b, err := backup.ReadFile(file, passphrase, api.NewCodec(kinds.Table(), 0))
	if err != nil {
		return fmt.Errorf("%w; nothing was changed", err)
	}
	self, err := cfg.advertise()
	if err != nil {
		return err
	}
	r, err := cfg.member(self).Restore(b, member.PrepareDir(cfg.DataDir), false)
	if err != nil {
		return fmt.Errorf("backup %s: %w", file, err)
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
