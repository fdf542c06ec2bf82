package cli

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/api/claims"
)

// nodeTimeout is how long a node has to list its deleted volumes.
const nodeTimeout = 15 * time.Second

// deleted is the deleted volume of a claim, whose data a node still has: in its trash, or retained.
type deleted struct {
	corev1.PersistentVolume
	node string
	// released means that the PersistentVolume still exists.
	released bool
}

func (d *deleted) claim() (namespace, name string) {
	if d.Spec.ClaimRef == nil {
		return "", ""
	}
	return d.Spec.ClaimRef.Namespace, d.Spec.ClaimRef.Name
}

// retained reports whether the data are outside the trash, and so stay until they are purged by the volume's name.
func (d *deleted) retained() bool { return d.DeletionTimestamp == nil }

// lastOf returns the data of a claim that were deleted last, otherwise its retained data, otherwise nil.
func lastOf(all []deleted, claim string) (last *deleted) {
	for i := range all {
		d := &all[i]
		if _, name := d.claim(); name != claim {
			continue
		}
		if last == nil || !d.retained() && (last.retained() || last.DeletionTimestamp.Before(d.DeletionTimestamp)) {
			last = d
		}
	}
	return last
}

// deleted returns the deleted volumes of a namespace, or of all namespaces if namespace is empty, the oldest of each
// node first. Nodes that fail to list their volumes are reported, and returned as failed.
func (v *volumes) deleted(ctx context.Context, namespace string) (out []deleted, failed []string, err error) {
	nodes, err := v.kube.CoreV1().Nodes().List(ctx, metav1.ListOptions{})
	if err != nil {
		return nil, nil, err
	}
	if out, err = v.released(ctx, namespace); err != nil {
		return nil, nil, err
	}
	for i := range nodes.Items {
		name := nodes.Items[i].Name
		short, cancel := context.WithTimeout(ctx, nodeTimeout)
		list, err := v.node(name).Deleted(short)
		cancel()
		if ctx.Err() != nil || apierrors.IsForbidden(err) {
			return nil, nil, err
		} else if err != nil {
			failed = append(failed, name)
			fmt.Fprintf(v.errOut, "deleted volumes on node %s are missing here: %v\n", name, err)
		}
		for _, pv := range list {
			d := deleted{PersistentVolume: pv, node: name}
			if ns, _ := d.claim(); namespace != "" && ns != "" && ns != namespace {
				continue
			}
			if moving, err := v.moving(ctx, d); err != nil {
				return nil, nil, err
			} else if !moving {
				out = append(out, d)
			}
		}
	}
	return out, failed, nil
}

// released returns the local volumes that outlive their claims because of their reclaim policy.
func (v *volumes) released(ctx context.Context, namespace string) (out []deleted, err error) {
	pvs, err := v.kube.CoreV1().PersistentVolumes().List(ctx, metav1.ListOptions{})
	if err != nil {
		return nil, err
	}
	for _, pv := range pvs.Items {
		d := deleted{PersistentVolume: pv, node: claims.Home(&pv), released: true}
		if ns, _ := d.claim(); isReleased(&pv) && claims.LocalNode(&pv) != "" && (namespace == "" || ns == namespace) {
			out = append(out, d)
		}
	}
	return out, nil
}

// isReleased reports whether a volume has lost its claim, and is not about to be deleted.
func isReleased(pv *corev1.PersistentVolume) bool {
	return (pv.Status.Phase == corev1.VolumeReleased || pv.Status.Phase == corev1.VolumeFailed) && pv.DeletionTimestamp == nil &&
		pv.Spec.PersistentVolumeReclaimPolicy != corev1.PersistentVolumeReclaimDelete
}

// notFound returns the error for data that no node has listed; failed are the nodes without a list.
func notFound(what string, failed []string) error {
	if len(failed) > 0 {
		return fmt.Errorf("%s may be on node %s, whose deleted volumes cannot be listed: fix the error above, and try again",
			what, strings.Join(failed, " or "))
	}
	return fmt.Errorf("no node has %s: `wherry volume list` shows the data of deleted claims", what)
}

// moving reports whether data are a copy that a move still works with.
func (v *volumes) moving(ctx context.Context, d deleted) (bool, error) {
	if !d.retained() {
		return false, nil
	}
	pv, err := v.kube.CoreV1().PersistentVolumes().Get(ctx, d.Name, metav1.GetOptions{})
	if apierrors.IsNotFound(err) {
		return false, nil
	}
	return err == nil && slices.Contains(claims.CopiesOf(pv), d.node), err
}

func (c *volumeCommands) volumeUndelete() *cobra.Command {
	return &cobra.Command{
		Use: "undelete CLAIM", Short: "Bring back a deleted claim with its data", Args: cobra.ExactArgs(1),
		Long: "Create a deleted claim again, with the data that it had. The node keeps the data of a deleted claim for seven days, " +
			"unless their space is needed before. `wherry volume list` shows what can be brought back. " +
			"Of several claims with the same name, the one that was deleted last comes back. " +
			"Retained data come back in the same way, with or without their PersistentVolume.",
		RunE: run(func(ctx context.Context, args []string) error {
			v, err := c.volumes()
			if err != nil {
				return err
			}
			node, err := v.undelete(ctx, args[0])
			if err != nil {
				return err
			}
			_, err = fmt.Fprintf(c.Out, "claim %s/%s is back on node %s\n", v.namespace, args[0], node)
			return err
		}),
	}
}

// undelete brings a claim of the own namespace back, and returns its node.
func (v *volumes) undelete(ctx context.Context, name string) (string, error) {
	all, unlisted, err := v.deleted(ctx, v.namespace)
	if err != nil {
		return "", err
	}
	last := lastOf(all, name)
	if last == nil {
		return "", notFound("data of a deleted claim "+v.namespace+"/"+name, unlisted)
	}
	return v.adopt(ctx, last, name)
}

func (c *volumeCommands) volumeAdopt() *cobra.Command {
	return &cobra.Command{
		Use: "adopt VOLUME CLAIM", Short: "Create a claim for data that no claim names", Args: cobra.ExactArgs(2),
		Long: "Create a claim for a volume that `wherry volume list -A` shows without one: data from a former cluster, retained data, " +
			"or data in the trash. The claim may have any name and namespace. Nothing is copied.",
		Example: "  wherry volume adopt pvc-0b1c2d3e-… photos -n immich",
		RunE: run(func(ctx context.Context, args []string) error {
			v, err := c.volumes()
			if err != nil {
				return err
			}
			all, unlisted, err := v.deleted(ctx, "")
			if err != nil {
				return err
			}
			i := slices.IndexFunc(all, func(d deleted) bool { return d.Name == args[0] })
			if i < 0 {
				return notFound("a volume "+args[0]+" without a claim", unlisted)
			}
			if pv, err := v.kube.CoreV1().PersistentVolumes().Get(ctx, args[0], metav1.GetOptions{}); err == nil && !isReleased(pv) {
				return fmt.Errorf("the name %s is in use on node %s: `wherry volume purge -n NAMESPACE %[1]s` moves the data of node %[3]s "+
					"to the trash, where they get a name of their own", args[0], claims.Home(pv), all[i].node)
			}
			node, err := v.adopt(ctx, &all[i], args[1])
			if err == nil {
				fmt.Fprintf(c.Out, "claim %s/%s has volume %s on node %s\n", v.namespace, args[1], args[0], node)
			}
			return err
		}),
	}
}

// adopt creates a claim of the own namespace for data without a claim, and returns their node.
func (v *volumes) adopt(ctx context.Context, last *deleted, name string) (_ string, err error) {
	if len(last.Spec.AccessModes) == 0 { // the description on the disk is lost
		last.Spec.AccessModes, last.Spec.StorageClassName = []corev1.PersistentVolumeAccessMode{corev1.ReadWriteOnce}, claims.LocalClass
	}
	fill := func(*corev1.PersistentVolume) error {
		if last.retained() {
			return nil
		}
		return v.node(last.node).Undelete(ctx, last.Name)
	}
	// A cluster that was restored from a backup may still have the claim.
	if _, pv, err := v.local(ctx, v.namespace, name); err == nil && pv.Name == last.Name && claims.Home(pv) == last.node {
		return last.node, fill(pv)
	}
	claim := &corev1.PersistentVolumeClaim{
		ObjectMeta: metav1.ObjectMeta{Namespace: v.namespace, Name: name},
		Spec: corev1.PersistentVolumeClaimSpec{
			AccessModes: last.Spec.AccessModes, StorageClassName: &last.Spec.StorageClassName, VolumeMode: last.Spec.VolumeMode,
			VolumeName: last.Name, Resources: corev1.VolumeResourceRequirements{Requests: last.Spec.Capacity},
		},
	}
	var noRoom error
	if !last.retained() { // the trash has released the volume's unused space
		_, noRoom = v.place(ctx, last.node, "", last.Spec.Capacity.Storage().Value())
	}
	if last.released {
		err = v.rebind(ctx, claim, &last.PersistentVolume)
	} else {
		err = v.bind(ctx, claim, last.node, last.Spec.PersistentVolumeReclaimPolicy == corev1.PersistentVolumeReclaimRetain, fill)
	}
	if apierrors.IsAlreadyExists(err) {
		return "", fmt.Errorf("claim %s exists: stop its pods and delete it first, and its data can be brought back as well", name)
	}
	if err == nil && noRoom != nil { // no reason to refuse: the data are safer outside the trash
		fmt.Fprintf(v.errOut, "Warning: pods may be unable to mount the claim: %v; free space there, or use `wherry volume move %s NODE`\n",
			noRoom, name)
	}
	return last.node, err
}

// rebind creates a claim, and gives it a released volume. If the volume has changed meanwhile, the claim is deleted again.
func (v *volumes) rebind(ctx context.Context, claim *corev1.PersistentVolumeClaim, pv *corev1.PersistentVolume) error {
	client := v.kube.CoreV1().PersistentVolumeClaims(claim.Namespace)
	claim, err := client.Create(ctx, claim, metav1.CreateOptions{})
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), 30*time.Second) // an interrupt must not leave the claim unbound
	defer cancel()
	pv.Spec.ClaimRef.UID, pv.Spec.ClaimRef.ResourceVersion = claim.UID, ""
	pv.Spec.ClaimRef.Namespace, pv.Spec.ClaimRef.Name = claim.Namespace, claim.Name
	if _, err := v.kube.CoreV1().PersistentVolumes().Update(ctx, pv, metav1.UpdateOptions{}); err != nil {
		return errors.Join(err, client.Delete(ctx, claim.Name, *metav1.NewPreconditionDeleteOptions(string(claim.UID))))
	}
	return nil
}

func (c *volumeCommands) volumePurge() *cobra.Command {
	var all bool
	cmd := &cobra.Command{
		Use: "purge [CLAIM|VOLUME…]", Short: "Remove the data of deleted claims for good",
		Long: "Remove the data of deleted claims now, instead of seven days after their deletion: " +
			"those of the given claims, or of all deleted claims of the namespace. The data cannot be brought back afterwards.\n\n" +
			"Retained data are never included. The name of their volume, which `wherry volume list` shows, moves them to the trash.",
		RunE: run(func(ctx context.Context, args []string) error {
			if all && len(args) > 0 {
				return errors.New("claims cannot be given by name with --all-namespaces")
			}
			v, err := c.volumes()
			if err != nil {
				return err
			}
			if all {
				v.namespace = ""
			}
			return v.purge(ctx, args)
		}),
	}
	cmd.Flags().BoolVarP(&all, "all-namespaces", "A", false, "remove the data of deleted claims of all namespaces")
	return cmd
}

// purge removes the data of the named deleted claims, or of all deleted claims if names is empty.
func (v *volumes) purge(ctx context.Context, names []string) error {
	all, unlisted, err := v.deleted(ctx, v.namespace)
	if err != nil {
		return err
	}
	missing := map[string]bool{}
	for _, name := range names {
		missing[name] = true
	}
	var failed error
	for _, d := range all {
		namespace, name := d.claim()
		if slices.Contains(names, d.Name) && d.retained() {
			missing[d.Name] = false
			if d.released {
				failed = errors.Join(failed, fmt.Errorf("volume %s still exists: run `wherry delete pv %[1]s` first", d.Name))
				continue
			}
			err := v.node(d.node).Discard(ctx, &d.PersistentVolume)
			if failed = errors.Join(failed, err); err == nil {
				fmt.Fprintf(v.out, "volume %s moved to the trash of node %s\n", d.Name, d.node)
			}
		}
		named := slices.Contains(names, name) || slices.Contains(names, d.Name)
		if d.retained() || !named && (len(names) > 0 || v.namespace != "" && namespace != v.namespace) {
			continue
		}
		missing[name], missing[d.Name] = false, false
		if err := v.node(d.node).Purge(ctx, d.Name); err != nil {
			failed = errors.Join(failed, err)
			continue
		}
		fmt.Fprintf(v.out, "claim %s/%s: %s removed from node %s\n", namespace, name, d.Spec.Capacity.Storage(), d.node)
	}
	for _, name := range names {
		if missing[name] {
			failed = errors.Join(failed, notFound("data of a deleted claim "+v.namespace+"/"+name+" in the trash", unlisted))
		}
	}
	return failed
}
