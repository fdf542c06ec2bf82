package cli

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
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
	if found, err := backupsIn(volumesDir(file)); err != nil || len(found) == 0 {
		return err
	}
	return fmt.Errorf("%s has backups of volumes, but the backup of their cluster, %s, is missing: "+
		"choose another name", volumesDir(file), file)
}

// backupsIn returns the backup files in a directory, which need not exist.
func backupsIn(dir string) (files []string, err error) {
	entries, err := os.ReadDir(dir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	for _, e := range entries {
		if strings.HasSuffix(e.Name(), ".wherry") {
			files = append(files, filepath.Join(dir, e.Name()))
		}
	}
	return files, err
}

// backupAll backs up all claims with data on the nodes' disks to a directory. A failure does not keep it from the others. It
// removes no file. revision is that of the cluster's backup.
func (v *volumes) backupAll(ctx context.Context, dir string, revision uint64, passphrase []byte, pause time.Duration) error {
	list, err := v.kube.CoreV1().PersistentVolumeClaims("").List(ctx, metav1.ListOptions{})
	if err != nil {
		return err
	}
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	old, err := backupsIn(dir)
	if err != nil {
		return err
	}
	var failed error
	for i := range list.Items {
		claim := &list.Items[i]
		file, how, err := v.backupOne(ctx, claim, passphrase, pause, func(about *backup.Claim) (string, error) {
			about.Revision = revision
			return fileFor(dir, *about)
		})
		old = slices.DeleteFunc(old, func(f string) bool { return f == file })
		if err != nil {
			failed = errors.Join(failed, fmt.Errorf("back up claim %s/%s: %w", claim.Namespace, claim.Name, err))
		} else if file != "" {
			fmt.Fprintf(v.out, "%s: claim %s/%s, %s\n", file, claim.Namespace, claim.Name, how)
		}
	}
	for _, file := range old {
		fmt.Fprintf(v.out, "%s: an earlier backup, unchanged\n", file)
	}
	return failed
}

// fileFor returns the file in dir for a backup. A claim that was created again, and a damaged file system, get files of
// their own.
func fileFor(dir string, about backup.Claim) (string, error) {
	base := filepath.Join(dir, about.Namespace+"."+about.Name)
	id := sha256.Sum256([]byte(about.Volume))
	own := base + "_" + hex.EncodeToString(id[:4]) // no claim's name has an underscore
	if about.Damaged {
		own += "_damaged"
	} else if _, err := os.Lstat(own + ".wherry"); err != nil && replaceable(base+".wherry", about) == nil {
		return base + ".wherry", nil
	}
	return own + ".wherry", replaceable(own+".wherry", about)
}

// backupOne backs up a claim if it has data on the disk of a node. Otherwise it returns no file.
func (v *volumes) backupOne(ctx context.Context, claim *corev1.PersistentVolumeClaim, passphrase []byte, pause time.Duration,
	choose func(*backup.Claim) (string, error),
) (file, how string, err error) {
	if !claims.Bound(claim) || forPod(claim) {
		return "", "", nil
	}
	pv, err := v.kube.CoreV1().PersistentVolumes().Get(ctx, claim.Spec.VolumeName, metav1.GetOptions{})
	if err != nil || claims.LocalNode(pv) == "" {
		return "", "", err
	}
	file, how, err = v.backup(ctx, claim, pv, passphrase, pause, choose)
	if errors.Is(err, errUnused) {
		return "", "", nil
	}
	return file, how, err
}

func (c *command) restoreVolumes() *cobra.Command {
	cmd := &cobra.Command{
		Use: "restore-volumes FILE", Short: "Restore the data of claims from a backup with --volumes", Args: cobra.ExactArgs(1),
		Long: "Restore the data of claims after `wherry cluster restore FILE`, when the nodes have joined the cluster again. " +
			"FILE is a backup of `wherry cluster backup --volumes`.\n\n" +
			"Claims whose data are still on their nodes are left alone, so the command can be repeated. " +
			"So are the files of claims that were deleted before the last backup, and of damaged file systems. " +
			"Data of a node that no longer exists go to another node: remove the node first (`wherry cluster nodes remove`).",
		Example: "  wherry cluster restore-volumes cluster.wherry",
	}
	file := passphraseFlag(cmd.Flags())
	cmd.RunE = run(func(ctx context.Context, args []string) error {
		files, err := backupsIn(volumesDir(args[0]))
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
		passphrase, err := c.passphrase(ctx, *file, false)
		if err != nil {
			return err
		}
		m, err := backup.Peek(args[0])
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
		var failed error
		for _, file := range files {
			failed = errors.Join(failed, v.restoreFile(ctx, file, m.Revision, passphrase))
		}
		return failed
	})
	return cmd
}

// obsolete returns why a backup does not belong to the cluster's backup of a revision, or "". A file from an earlier night
// does belong to it if its claim still has that volume.
func (v *volumes) obsolete(ctx context.Context, b backup.Claim, revision uint64) (string, error) {
	if b.Damaged {
		return "its file system is damaged", nil
	}
	if b.Revision == revision {
		return "", nil
	}
	claim, err := v.kube.CoreV1().PersistentVolumeClaims(b.Namespace).Get(ctx, b.Name, metav1.GetOptions{})
	switch {
	case apierrors.IsNotFound(err):
		return "its claim was deleted", nil
	case err != nil:
		return "", err
	case claim.Spec.VolumeName != b.Volume:
		return "its claim has another volume now", nil
	}
	return "", nil
}

// restoreFile restores a backup to the claim from which it was made, unless the claim has data.
func (v *volumes) restoreFile(ctx context.Context, file string, revision uint64, passphrase []byte) error {
	b, err := backup.OpenClaim(file, passphrase)
	if err != nil {
		return err
	}
	defer b.Close()
	if why, err := v.obsolete(ctx, b.Claim, revision); err != nil {
		return fmt.Errorf("restore claim %s/%s: %w", b.Namespace, b.Name, err)
	} else if why != "" {
		fmt.Fprintf(v.out, "%s is skipped, since %s: `wherry volume restore` restores it\n", file, why)
		return nil
	}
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
