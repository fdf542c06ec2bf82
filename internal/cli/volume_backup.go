package cli

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/uuid"
	"k8s.io/client-go/util/retry"

	"github.com/wherry-project/wherry/internal/api/claims"
	"github.com/wherry-project/wherry/internal/api/volumedata"
	"github.com/wherry-project/wherry/internal/cluster/statefile"
)

// pauseFlag adds the flag --max-pause.
func pauseFlag(f *pflag.FlagSet) *time.Duration {
	return f.Duration("max-pause", time.Minute,
		"how long pods that use a volume may wait when they write, while it is copied on the disk of its node")
}

func (c *volumeCommands) volumeBackup() *cobra.Command {
	var force bool
	cmd := &cobra.Command{
		Use: "backup CLAIM FILE", Short: "Back up the data of a claim to an encrypted file", Args: cobra.ExactArgs(2),
		Long: "Write the data of a claim to a file on this machine, encrypted with a passphrase. " +
			"`wherry volume restore` restores them.\n\n" +
			"The backup shows the volume at one moment, also while pods use it. If the node keeps its volumes on xfs or btrfs, that is a " +
			"snapshot. Otherwise the node copies the volume on its disk first, and pods that write wait meanwhile, " +
			"for at most --max-pause. " +
			"If that is too short, or if the disk has no room for the copy, stop the pods first. The command says which way it went.",
		Example: "  wherry volume backup data data.wherry\n  wherry volume backup data data.wherry --passphrase-file " +
			"/root/passphrase --max-pause 5m",
		ValidArgsFunction: c.complete(claimsResource, ""),
	}
	file, pause := passphraseFlag(cmd.Flags()), pauseFlag(cmd.Flags())
	cmd.Flags().BoolVar(&force, "force", false, "replace the file if it is an earlier backup of the same volume")
	cmd.RunE = run(func(ctx context.Context, args []string) error {
		if err := notThere(args[1], force); err != nil {
			return err
		}
		if *pause <= 0 {
			return fmt.Errorf("--max-pause must be a duration such as 1m, not %v", *pause)
		}
		v, err := c.volumes()
		if err != nil {
			return err
		}
		claim, pv, err := v.local(ctx, v.namespace, args[0])
		if err != nil {
			return err
		}
		passphrase, err := c.passphrase(ctx, *file, true)
		if err != nil {
			return err
		}
		how, err := v.backup(ctx, claim, pv, passphrase, *pause, args[1])
		if err != nil {
			return err
		}
		_, err = fmt.Fprintf(c.Out, "%s: claim %s/%s of node %s, %s\n", args[1], claim.Namespace, claim.Name, claims.Home(pv), how)
		return err
	})
	return cmd
}

// replaceable returns an error if a file exists that the given backup must not replace.
func replaceable(file string, about statefile.Claim) error {
	if fi, err := os.Stat(file); errors.Is(err, fs.ErrNotExist) || err == nil && fi.Size() == 0 {
		return nil
	}
	switch old, err := statefile.PeekClaim(file); {
	case err != nil:
		return fmt.Errorf("%s may be a backup of another volume: choose another name: %w", file, err)
	case about.Supersedes(old):
		return nil
	case about.Volume == old.Volume:
		return fmt.Errorf("the file system of claim %s is damaged, so the good backup %s is not replaced: choose another name",
			about.Name, file)
	}
	return fmt.Errorf("%s is not a backup of the claim's volume %s, but of other data, such as those of an earlier claim with that name: "+
		"choose another name", file, about.Volume)
}

// backup writes the data of a claim to a file, and returns how the data were kept from changing meanwhile.
// A damaged file system is an error, after it has been written.
func (v *volumes) backup(ctx context.Context, claim *corev1.PersistentVolumeClaim, pv *corev1.PersistentVolume,
	passphrase []byte, pause time.Duration, file string,
) (said string, err error) {
	p := v.line.begin("back up claim " + claim.Namespace + "/" + claim.Name)
	defer p.Done()
	data, how, err := v.node(claims.Home(pv)).Read(ctx, pv.Name, pause)
	if apierrors.IsNotFound(err) {
		if !metav1.HasAnnotation(pv.ObjectMeta, claims.HasData) {
			return "", fmt.Errorf("claim %s has no data: no pod has used it yet", claim.Name)
		}
		return "", fmt.Errorf("the data of claim %s are missing on node %s: `wherry volume list` shows data in the trash or on "+
			"another node; otherwise restore a backup with `wherry volume restore`", claim.Name, claims.Home(pv))
	} else if err != nil {
		return "", err
	}
	defer data.Close()
	spec := claim.Spec.DeepCopy()
	spec.VolumeName = ""
	about := statefile.Claim{
		Namespace: claim.Namespace, Name: claim.Name, Labels: claim.Labels, Spec: *spec,
		Node: claims.Home(pv), Size: pv.Spec.Capacity.Storage().Value(), Created: time.Now().UTC().Truncate(time.Second),
		Volume: pv.Name, Damaged: how == volumedata.Damaged,
	}
	if err := replaceable(file, about); err != nil {
		return "", err
	}
	if err = statefile.WriteClaim(file, passphrase, about, p.reading(data)); err == nil && about.Damaged {
		err = fmt.Errorf("the file system of claim %s is damaged (noded's log on %s has the details): %s has it as it is, and "+
			"earlier backups are unchanged", claim.Name, about.Node, file)
	}
	said = map[string]string{
		"unused": "which no pod used", "snapshot": "from a snapshot while it was in use",
		"frozen": "frozen while it was copied: pods that wrote had to wait",
	}[how]
	return said, err
}

func (c *volumeCommands) volumeRestore() *cobra.Command {
	var node string
	cmd := &cobra.Command{
		Use: "restore FILE CLAIM", Short: "Restore the data of a claim from a backup", Args: cobra.ExactArgs(2),
		Long: "Restore a backup into a claim. If the claim does not exist, the command creates it, with the size and the class that the " +
			"backup says. If it exists, its data must be lost, for example with the disk of its node, and the backup must be of its " +
			"present volume. " +
			"Pods that use the claim start when the data have arrived.\n\n" +
			"To replace data that exist, stop the pods and delete the claim first: the deleted data can be restored for seven days.",
		Example:           "  # Look at old data beside the current data\n  wherry volume restore data.wherry old-data",
		ValidArgsFunction: c.complete("", claimsResource),
	}
	file := passphraseFlag(cmd.Flags())
	cmd.Flags().StringVar(&node, "node", "",
		"node for the data; default: the original node if it has room, otherwise the node with the most free space")
	cmd.RunE = run(func(ctx context.Context, args []string) error {
		v, err := c.volumes()
		if err != nil {
			return err
		}
		passphrase, err := c.passphrase(ctx, *file, false)
		if err != nil {
			return err
		}
		b, err := statefile.OpenClaim(args[0], passphrase)
		if err != nil {
			return err
		}
		defer b.Close()
		at, err := v.restore(ctx, b, v.namespace, args[1], node)
		if apierrors.IsAlreadyExists(err) {
			return fmt.Errorf("claim %s exists and has data: choose another name, or stop its pods and delete it first", args[1])
		} else if err != nil {
			return err
		}
		_, err = fmt.Fprintf(c.Out, "claim %s/%s restored on node %s\n", v.namespace, args[1], at)
		return err
	})
	return cmd
}

// restore restores a backup into a claim, and returns the node. If the claim has data, it returns an error of kind
// AlreadyExists and changes nothing.
func (v *volumes) restore(ctx context.Context, b *statefile.ClaimFile, namespace, name, node string) (string, error) {
	existing, pv, err := v.local(ctx, namespace, name)
	switch {
	case err == nil:
		return v.refill(ctx, b, pv, node)
	case existing != nil:
		return "", fmt.Errorf("%w; to restore data into it, delete it first, or choose another name", err)
	case !apierrors.IsNotFound(err):
		return "", err
	}
	if node, err = v.place(ctx, node, b.Node, b.Size); err != nil {
		return "", err
	}
	claim := &corev1.PersistentVolumeClaim{ObjectMeta: metav1.ObjectMeta{Namespace: namespace, Name: name, Labels: b.Labels}, Spec: b.Spec}
	claim.Spec.VolumeName = "pvc-" + string(uuid.NewUUID())
	claim.Spec.Resources.Requests = corev1.ResourceList{corev1.ResourceStorage: *resource.NewQuantity(b.Size, resource.BinarySI)}
	return node, v.bind(ctx, claim, node, false, func(pv *corev1.PersistentVolume) error { return v.write(ctx, node, pv, b.Size, b) })
}

// write sends a backup to a node, as the data of a volume of size bytes.
func (v *volumes) write(ctx context.Context, node string, pv *corev1.PersistentVolume, size int64, b *statefile.ClaimFile) error {
	p := v.line.begin("restore claim " + b.Namespace + "/" + b.Name)
	defer p.Done()
	return v.node(node).Write(ctx, pv, size, p.reading(b))
}

// refill restores a backup into an existing volume that has lost its data.
func (v *volumes) refill(ctx context.Context, b *statefile.ClaimFile, pv *corev1.PersistentVolume, node string) (string, error) {
	size := max(b.Size, pv.Spec.Capacity.Storage().Value())
	lost, err := v.lost(ctx, claims.Home(pv))
	if err != nil {
		return "", err
	}
	if b.Volume != pv.Name {
		return "", v.refuseForeign(ctx, pv, lost)
	}
	if !lost && (node == "" || node == claims.Home(pv)) {
		return claims.Home(pv), v.write(ctx, claims.Home(pv), pv, size, b)
	}
	if !lost {
		return "", fmt.Errorf("the volume belongs to node %s: restore it there, or delete the claim first", claims.Home(pv))
	}
	if at, err := v.holder(ctx, pv.Name); err != nil {
		return "", err
	} else if at != "" {
		return "", fmt.Errorf("node %s has data of the volume, perhaps newer than the backup: `wherry volume move %s %[1]s` uses them; "+
			"to use the backup instead, delete the claim first", at, pv.Spec.ClaimRef.Name)
	}
	if node, err = v.place(ctx, node, b.Node, size); err != nil {
		return "", err
	}
	if err := v.update(ctx, pv.Name, func(pv *corev1.PersistentVolume) *corev1.PersistentVolume {
		metav1.SetMetaDataAnnotation(&pv.ObjectMeta, claims.HasData, "true") // pods wait for the data
		return claims.Moved(pv, node)
	}); err != nil {
		return "", err
	}
	if err := v.write(ctx, node, pv, size, b); err != nil {
		return "", err
	}
	return node, v.update(ctx, pv.Name, func(pv *corev1.PersistentVolume) *corev1.PersistentVolume {
		delete(pv.Annotations, claims.MovedFrom)
		return pv
	})
}

// refuseForeign returns the error for restoring the backup of another volume into pv. A volume's name identifies its
// data: under that name, the next backup of the foreign data would replace the last backup of the lost data.
func (v *volumes) refuseForeign(ctx context.Context, pv *corev1.PersistentVolume, nodeLost bool) error {
	if !nodeLost {
		switch err := v.look(ctx, claims.Home(pv), pv.Name); {
		case err == nil, apierrors.IsConflict(err): // a conflict means that pods use the data
			return apierrors.NewAlreadyExists(corev1.Resource("persistentvolumes"), pv.Name)
		case !apierrors.IsNotFound(err):
			return err
		}
	}
	return fmt.Errorf("the file is not a backup of the claim's volume %s, but of other data, such as those of an earlier claim with that "+
		"name: restore a backup of that volume, or stop the pods and delete the claim first, so that the data get a new volume", pv.Name)
}

// lost reports whether a node no longer belongs to the cluster.
func (v *volumes) lost(ctx context.Context, node string) (bool, error) {
	_, err := v.kube.CoreV1().Nodes().Get(ctx, node, metav1.GetOptions{})
	if apierrors.IsNotFound(err) {
		return true, nil
	}
	return false, err
}

// holder returns a node that has data of a volume whose own node is lost, or "". If the control plane was restored from a backup,
// the volume may have moved there since.
func (v *volumes) holder(ctx context.Context, volume string) (string, error) {
	nodes, err := v.kube.CoreV1().Nodes().List(ctx, metav1.ListOptions{})
	if err != nil {
		return "", err
	}
	for i := range nodes.Items {
		name := nodes.Items[i].Name
		switch err := v.look(ctx, name, volume); {
		case err == nil:
			return name, nil
		case ctx.Err() != nil || apierrors.IsForbidden(err):
			return "", err
		case !apierrors.IsNotFound(err):
			fmt.Fprintf(v.errOut, "node %s may have data of the volume: %v\n", name, err)
		}
	}
	return "", nil
}

// look returns an error if a node has no data of a volume, or if pods use the volume.
func (v *volumes) look(ctx context.Context, node, volume string) error {
	ctx, cancel := context.WithTimeout(ctx, nodeTimeout)
	defer cancel()
	data, _, err := v.node(node).Read(ctx, volume, 0)
	if err != nil {
		return err
	}
	return data.Close()
}

// update changes a volume, retrying on conflict.
func (v *volumes) update(ctx context.Context, name string, change func(*corev1.PersistentVolume) *corev1.PersistentVolume) error {
	return retry.RetryOnConflict(retry.DefaultBackoff, func() error {
		pv, err := v.kube.CoreV1().PersistentVolumes().Get(ctx, name, metav1.GetOptions{})
		if err == nil {
			_, err = v.kube.CoreV1().PersistentVolumes().Update(ctx, change(pv), metav1.UpdateOptions{})
		}
		return err
	})
}

// classOf returns the class of a claim. If there is none, the result has no provisioner, and retains its volumes.
func (v *volumes) classOf(ctx context.Context, claim *corev1.PersistentVolumeClaim) *storagev1.StorageClass {
	class, err := claims.FindClass(claims.ClassOf(claim), func(name string) (*storagev1.StorageClass, error) {
		class, err := v.kube.StorageV1().StorageClasses().Get(ctx, name, metav1.GetOptions{})
		if apierrors.IsNotFound(err) {
			return nil, nil
		}
		return class, err
	})
	if class == nil || err != nil {
		return &storagev1.StorageClass{ObjectMeta: metav1.ObjectMeta{Name: claims.ClassOf(claim)}}
	}
	return class
}

// bind creates a claim, and the volume that it names, on a node. Pods that use the claim wait until fill has provided its
// data. If that fails, claim and volume are deleted again. retain overrides the reclaim policy of the claim's class.
func (v *volumes) bind(
	ctx context.Context, claim *corev1.PersistentVolumeClaim, node string, retain bool, fill func(*corev1.PersistentVolume) error,
) error {
	class := v.classOf(ctx, claim)
	claim, err := v.kube.CoreV1().PersistentVolumeClaims(claim.Namespace).Create(ctx, claim, metav1.CreateOptions{})
	if err != nil {
		return err
	}
	pv := claims.LocalVolume(claim.Spec.VolumeName, claim, class, node)
	if retain {
		pv.Spec.PersistentVolumeReclaimPolicy = corev1.PersistentVolumeReclaimRetain
	}
	metav1.SetMetaDataAnnotation(&pv.ObjectMeta, claims.HasData, "true")
	pv, err = v.kube.CoreV1().PersistentVolumes().Create(ctx, pv, metav1.CreateOptions{})
	if err == nil {
		err = fill(pv)
	}
	if err == nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), 30*time.Second) // the command may have been interrupted
	defer cancel()
	undo := v.kube.CoreV1().PersistentVolumeClaims(claim.Namespace).Delete(ctx, claim.Name,
		*metav1.NewPreconditionDeleteOptions(string(claim.UID)))
	if pv.UID != "" {
		undo = errors.Join(undo,
			v.kube.CoreV1().PersistentVolumes().Delete(ctx, pv.Name, *metav1.NewPreconditionDeleteOptions(string(pv.UID))))
	}
	if undo != nil {
		return fmt.Errorf("%w (and then: delete claim %s again: %w)", err, claim.Name, undo)
	}
	return err
}
