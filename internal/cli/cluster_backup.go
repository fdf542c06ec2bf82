package cli

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"time"

	"github.com/spf13/cobra"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/internal/cluster/statefile"
)

func (c *clusterCommands) backup() *cobra.Command {
	var force bool
	cmd := &cobra.Command{
		Use:   "backup FILE",
		Short: "Back up the cluster to an encrypted file",
		Args:  cobra.ExactArgs(1),
		Long: "Write the cluster's state, its CA and its keys to one file, encrypted with a passphrase. " +
			"Anyone who has both has full access to the cluster, so store the file and the passphrase " +
			"separately, and not on the cluster's machines. `controld restore` restores the cluster from " +
			"the file, and `controld drill` checks that this is possible.\n\n" +
			"The file has no data of claims. `wherry backup` backs up both, every night.\n\n" +
			"The command prompts for the passphrase, or reads it from a file or from standard input. The " +
			"passphrase never leaves this machine.",
		Example: "  wherry cluster backup cluster.wherry\n" +
			"  pass show cluster | wherry cluster backup cluster.wherry --passphrase-file -",
	}
	file := passphraseFlag(cmd.Flags())
	cmd.Flags().BoolVar(&force, "force", false, "replace the file if it exists")
	cmd.RunE = run(func(ctx context.Context, args []string) error {
		if err := refuseExisting(args[0], force); err != nil {
			return err
		}
		passphrase, err := c.passphrase(ctx, *file, true)
		if err != nil {
			return err
		}
		conn, err := c.connect(c.address)
		if err != nil {
			return err
		}
		defer conn.Close()
		m, err := statefile.Fetch(ctx, wherryv1.NewClusterClient(conn), args[0], passphrase)
		if err != nil {
			return err
		}
		fmt.Fprintf(c.Out, "%s: %d objects of cluster %s at revision %d, as of %s\n",
			args[0], m.Objects, m.Cluster, m.Revision, m.Created.Format(time.RFC3339))
		return nil
	})
	return cmd
}

// local returns a command that runs controld on this machine's data, because it is
// needed when no API server is available.
func (c *clusterCommands) local(name, use, short, long string) *cobra.Command {
	return &cobra.Command{
		Use:                use,
		Short:              short,
		DisableFlagParsing: true,
		Long: long + fmt.Sprintf("\n\nThe command works without an API server, on the data of this machine: "+
			"it runs `controld %s` with the same arguments. `controld %s --help` lists the flags.", name, name),
		RunE: func(cmd *cobra.Command, args []string) error {
			if len(args) == 1 && (args[0] == "-h" || args[0] == "--help") {
				return cmd.Help()
			}
			exe, err := controld()
			if err != nil {
				return err
			}
			return syscall.Exec(exe, append([]string{"controld", name}, args...), os.Environ())
		},
	}
}

// controld returns the path of the controld program: next to this program, or in $PATH.
func controld() (string, error) {
	if self, err := os.Executable(); err == nil {
		beside := filepath.Join(filepath.Dir(self), "controld")
		if info, err := os.Stat(beside); err == nil && info.Mode().IsRegular() {
			return beside, nil
		}
	}
	exe, err := exec.LookPath("controld")
	if err != nil {
		return "", errors.New(
			"controld is not installed on this machine: run the command on a machine that has it")
	}
	return exe, nil
}

func (c *clusterCommands) restore() *cobra.Command {
	return c.local("restore", "restore FILE",
		"Restore the cluster from a backup, on a machine without data",
		"Restore a cluster from a backup when all its members are lost. "+
			"This machine becomes its only member.")
}

func (c *clusterCommands) recover() *cobra.Command {
	return c.local("recover", "recover",
		"Continue with one member after a permanent loss of the majority",
		"Continue the cluster with this member alone when so many others are permanently lost "+
			"that there is no majority. The command shows what may be lost, and asks for confirmation.")
}

func (c *clusterCommands) takeover() *cobra.Command {
	return c.local("takeover", "takeover",
		"Continue the cluster on the standby after the loss of its voter",
		"Continue a cluster of one voter and one standby on the standby, after the voter's machine has failed. "+
			"Run it as root on the standby. The command shows the last contact with the voter, after which writes may be lost, "+
			"and what becomes of each replicated claim, and asks for confirmation. It is refused while the voter answers.")
}

func (c *clusterCommands) rotateSealingKey() *cobra.Command {
	return &cobra.Command{
		Use:   "rotate-sealing-key",
		Short: "Replace the key that encrypts Secrets at rest",
		Args:  cobra.NoArgs,
		Long: "Create a new key that encrypts Secrets and the CA's key at rest: in the log, in snapshots " +
			"and in their copies. The leader then re-encrypts what was encrypted with an older key. " +
			"Removing a member replaces the key automatically.",
		RunE: c.connected(func(ctx context.Context, client wherryv1.ClusterClient, _ []string) error {
			r, err := client.RotateSealingKey(ctx, &wherryv1.RotateSealingKeyRequest{})
			if err != nil {
				return err
			}
			_, err = fmt.Fprintf(c.Out, "new data is now encrypted with key %d\n", r.GetKey())
			return err
		}),
	}
}

// refuseExisting returns an error if a file exists that the command would replace.
func refuseExisting(file string, force bool) error {
	if _, err := os.Lstat(file); err == nil && !force {
		return fmt.Errorf("%s already exists: choose another name, or use --force to replace it", file)
	}
	return nil
}
