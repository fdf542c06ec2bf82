package cli

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"github.com/spf13/cobra"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/api/claims"
	"github.com/wherry-project/wherry/internal/cluster/backup"
)

// volumesDir returns the directory of the volume backups that belong to a cluster backup.
func volumesDir(file string) string { return file + ".volumes" }

// noOrphans returns an error if volume backups exist without their cluster backup, because they could belong to another
// cluster.
func noOrphans(file string) error {
	if _, err := os.Lstat(file); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if found, err := filepath.Glob(filepath.Join(volumesDir(file), "*.wherry")); err != nil || len(found) == 0 {
		return err
	}
	return fmt.Errorf("%s has backups of volumes, but the backup of their cluster, %s, is missing: "+
		"choose another name, or remove the directory if nobody needs them", volumesDir(file), file)
}

// backupAll backs up all claims with data on the nodes' disks to a directory. It continues after a failure. The files
// of deleted claims are removed only if every backup has succeeded.
func (v *volumes) backupAll(ctx context.Context, dir string, passphrase []byte, pause time.Duration) error {
	list, err := v.kube.CoreV1().PersistentVolumeClaims("").List(ctx, metav1.ListOptions{})
	if err != nil {
		return err
	}
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	old, err := filepath.Glob(filepath.Join(dir, "*.wherry"))
	if err != nil {
		return err
	}
	stale := map[string]bool{}
	for _, file := range old {
		stale[file] = true
	}
	var failed error
	for i := range list.Items {
		claim := &list.Items[i]
		file := filepath.Join(dir, claim.Namespace+"."+claim.Name+".wherry")
		delete(stale, file)
		how, err := v.backupOne(ctx, claim, file, passphrase, pause)
		if err != nil {
			failed = errors.Join(failed, fmt.Errorf("back up claim %s/%s: %w", claim.Namespace, claim.Name, err))
		} else if how != "" {
			fmt.Fprintf(v.out, "%s: claim %s/%s, %s\n", file, claim.Namespace, claim.Name, how)
		}
	}
	if failed != nil {
		return failed
	}
	for file := range stale {
		failed = errors.Join(failed, os.Remove(file))
	}
	return failed
}

// backupOne backs up a claim if it has data on the disk of a node. Otherwise it returns "".
func (v *volumes) backupOne(
	ctx context.Context, claim *corev1.PersistentVolumeClaim, file string, passphrase []byte, pause time.Duration,
) (string, error) {
	if !claims.Bound(claim) || forPod(claim) {
		return "", nil
	}
	pv, err := v.kube.CoreV1().PersistentVolumes().Get(ctx, claim.Spec.VolumeName, metav1.GetOptions{})
	if err != nil || claims.LocalNode(pv) == "" {
		return "", err
	}
	how, err := v.backup(ctx, claim, pv, file, passphrase, pause)
	if apierrors.IsNotFound(err) && !metav1.HasAnnotation(pv.ObjectMeta, claims.HasData) { // no pod has used it yet
		return "", nil
	}
	return how, err
}

func (c *command) restoreVolumes() *cobra.Command {
	cmd := &cobra.Command{
		Use: "restore-volumes FILE", Short: "Restore the data of claims from a backup with --volumes", Args: cobra.ExactArgs(1),
		Long: "Restore the data of claims after `wherry cluster restore FILE`, when the nodes have joined the cluster again. " +
			"FILE is a backup of `wherry cluster backup --volumes`.\n\n" +
			"Claims whose data are still on their nodes are left alone, so the command can be repeated. " +
			"Data of a node that no longer exists go to another node: remove the node first (`wherry cluster nodes remove`).",
		Example: "  wherry cluster restore-volumes cluster.wherry",
	}
	file := passphraseFlag(cmd.Flags())
	cmd.RunE = run(func(ctx context.Context, args []string) error {
		files, err := filepath.Glob(filepath.Join(volumesDir(args[0]), "*.wherry"))
		if err != nil {
			return err
		}
		if len(files) == 0 {
			return fmt.Errorf("%s has no backups of volumes: `wherry cluster backup --volumes` creates them", volumesDir(args[0]))
		}
		v, err := c.volumes()
		if err != nil {
			return err
		}
		passphrase, err := c.passphrase(*file, false)
		if err != nil {
			return err
		}
		var failed error
		for _, file := range files {
			failed = errors.Join(failed, v.restoreFile(ctx, file, passphrase))
		}
		return failed
	})
	return cmd
}

// restoreFile restores a backup to the claim from which it was made, unless the claim has data.
func (v *volumes) restoreFile(ctx context.Context, file string, passphrase []byte) error {
	b, err := backup.OpenClaim(file, passphrase)
	if err != nil {
		return err
	}
	defer b.Close()
	node, err := v.restore(ctx, b, b.Namespace, b.Name, "")
	switch {
	case apierrors.IsAlreadyExists(err):
		fmt.Fprintf(v.out, "claim %s/%s has its data\n", b.Namespace, b.Name)
		return nil
	case err != nil:
		return fmt.Errorf("restore claim %s/%s: %w", b.Namespace, b.Name, err)
	}
	fmt.Fprintf(v.out, "claim %s/%s restored on node %s\n", b.Namespace, b.Name, node)
	return nil
}
