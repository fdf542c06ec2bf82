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

// retained reports whether the data are outside the trash, and so stay until they are purged by the
// volume's name.
func (d *deleted) retained() bool { return d.DeletionTimestamp == nil }

// lastOf returns the data of a claim that were deleted last, otherwise its retained data, otherwise nil.
func lastOf(all []deleted, claim string) *deleted {
	var last *deleted
	for i := range all {
		d := &all[i]
		if _, name := d.claim(); name == claim && (last == nil || d.preferredTo(last)) {
			last = d
		}
	}
	return last
}

// preferredTo reports whether undelete takes d rather than other.
func (d *deleted) preferredTo(other *deleted) bool {
	if d.retained() {
		return false
	}
	return other.retained() || other.DeletionTimestamp.Before(d.DeletionTimestamp)
}

// deleted returns the deleted volumes of a namespace, or of all namespaces if namespace is empty, the
// oldest of each node first. Nodes that fail to list their volumes are reported, and returned as failed.
func (v *volumes) deleted(ctx context.Context, namespace string) (out []deleted, failed []string, err error) {
	nodes, err := v.kube.CoreV1().Nodes().List(ctx, metav1.ListOptions{})
	if err != nil {
		return nil, nil, err
	}
	out, err = v.released(ctx, namespace)
	if err != nil {
		return nil, nil, err
	}
	for i := range nodes.Items {
		node := nodes.Items[i].Name
		list, err := v.deletedOn(ctx, node)
		if err != nil && (ctx.Err() != nil || apierrors.IsForbidden(err)) {
			return nil, nil, err
		}
		if err != nil {
			failed = append(failed, node)
			fmt.Fprintf(v.errOut, "deleted volumes on node %s are missing here: %v\n", node, err)
		}
		for _, pv := range list {
			d := deleted{PersistentVolume: pv, node: node}
			if ns, _ := d.claim(); namespace != "" && ns != "" && ns != namespace {
				continue
			}
			moving, err := v.moving(ctx, d)
			if err != nil {
				return nil, nil, err
			}
			if !moving {
				out = append(out, d)
			}
		}
	}
	return out, failed, nil
}

func (v *volumes) deletedOn(ctx context.Context, node string) ([]corev1.PersistentVolume, error) {
	ctx, cancel := context.WithTimeout(ctx, nodeTimeout)
	defer cancel()
	return v.node(node).Deleted(ctx)
}

// released returns the local volumes that outlive their claims because of their reclaim policy.
func (v *volumes) released(ctx context.Context, namespace string) (out []deleted, err error) {
	pvs, err := v.kube.CoreV1().PersistentVolumes().List(ctx, metav1.ListOptions{})
	if err != nil {
		return nil, err
	}
	for _, pv := range pvs.Items {
		d := deleted{PersistentVolume: pv, node: claims.Home(&pv), released: true}
		ns, _ := d.claim()
		if isReleased(&pv) && claims.LocalNode(&pv) != "" && (namespace == "" || ns == namespace) {
			out = append(out, d)
		}
	}
	return out, nil
}

// isReleased reports whether a volume has lost its claim, and is not about to be deleted.
func isReleased(pv *corev1.PersistentVolume) bool {
	unclaimed := pv.Status.Phase == corev1.VolumeReleased || pv.Status.Phase == corev1.VolumeFailed
	return unclaimed && pv.DeletionTimestamp == nil &&
		pv.Spec.PersistentVolumeReclaimPolicy != corev1.PersistentVolumeReclaimDelete
}

// notFound returns the error for data that no node has listed; failed are the nodes without a list.
func notFound(what string, failed []string) error {
	if len(failed) > 0 {
		return fmt.Errorf("%s may be on node %s, whose deleted volumes cannot be listed: fix the error "+
			"above, and try again",
			what, strings.Join(failed, " or "))
	}
	return fmt.Errorf("no node has %s: `wherry volume list` shows the data of deleted claims", what)
}

// moving reports whether data are a copy that a move still works with.
func (v *volumes) moving(ctx context.Context, d deleted) (bool, error) {
	if !d.retained() {
		return false, nil
	}
	pv, err := v.volume(ctx, d.Name)
	if apierrors.IsNotFound(err) {
		return false, nil
	}
	return err == nil && slices.Contains(claims.CopiesOf(pv), d.node), err
}

func (c *volumeCommands) volumeUndelete() *cobra.Command {
	return &cobra.Command{
		Use:   "undelete CLAIM",
		Short: "Bring back a deleted claim with its data",
		Args:  cobra.ExactArgs(1),
		Long: "Create a deleted claim again, with the data that it had. The node keeps the data of a " +
			"deleted claim for seven days, unless their space is needed before. `wherry volume list` " +
			"shows what can be brought back. Of several claims with the same name, the one that was " +
			"deleted last comes back. Retained data come back in the same way, with or without their " +
			"PersistentVolume.",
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
	return last.node, v.adopt(ctx, last, name)
}

func (c *volumeCommands) volumeAdopt() *cobra.Command {
	return &cobra.Command{
		Use:   "adopt VOLUME CLAIM",
		Short: "Create a claim for data that no claim names",
		Args:  cobra.ExactArgs(2),
		Long: "Create a claim for a volume that `wherry volume list -A` shows without one: data from a " +
			"former cluster, retained data, or data in the trash. The claim may have any name and " +
			"namespace. Nothing is copied.",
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
			if pv, err := v.volume(ctx, args[0]); err == nil && !isReleased(pv) {
				return fmt.Errorf("the name %s is in use on node %s: `wherry volume purge -n NAMESPACE %[1]s` "+
					"moves the data of node %[3]s to the trash, where they get a name of their own",
					args[0], claims.Home(pv), all[i].node)
			}
			if err := v.adopt(ctx, &all[i], args[1]); err != nil {
				return err
			}
			_, err = fmt.Fprintf(c.Out, "claim %s/%s has volume %s on node %s\n",
				v.namespace, args[1], args[0], all[i].node)
			return err
		}),
	}
}

// adopt gives data without a claim a claim of the own namespace.
func (v *volumes) adopt(ctx context.Context, data *deleted, name string) error {
	t, err := v.adoptionTarget(ctx, data, name)
	if err != nil {
		return err
	}
	var noRoom error
	if t.volume.UID == "" && !data.retained() { // the trash has released the volume's unused space
		_, noRoom = v.place(ctx, data.node, "", data.Spec.Capacity.Storage().Value())
	}
	r, err := v.submit(ctx, t, claims.Transfer{Kind: claims.Undelete, Trash: !data.retained()})
	if err != nil {
		return err
	}
	if err := v.await(ctx, r); err != nil {
		return transferError(ctx, "the return of claim "+name, err)
	}
	if noRoom != nil { // no reason to refuse: the data are safer outside the trash
		fmt.Fprintf(v.errOut,
			"Warning: pods may be unable to mount the claim: %v; free space there, or use `wherry volume "+
				"move %s NODE`\n",
			noRoom, name)
	}
	return nil
}

// adoptionTarget checks that a claim can get the data, and changes nothing.
func (v *volumes) adoptionTarget(ctx context.Context, data *deleted, name string) (target, error) {
	claim, pv, err := v.local(ctx, name)
	switch {
	case err == nil && pv.Name == data.Name && claims.Home(pv) == data.node:
		// A cluster that was restored from a backup may still have the claim.
		return target{claim: claim, volume: pv, node: data.node}, nil
	case claim != nil:
		return target{}, fmt.Errorf(
			"claim %s exists: stop its pods and delete it first, and its data can be brought back as well", name)
	case !apierrors.IsNotFound(err):
		return target{}, err
	}
	claim = data.newClaim(v.namespace, name)
	if data.released {
		return target{claim: claim, volume: &data.PersistentVolume, node: data.node}, nil
	}
	class, err := v.classOf(ctx, claim)
	if err != nil {
		return target{}, err
	}
	pv = claims.LocalVolume(data.Name, claim, class, data.node)
	if data.Spec.PersistentVolumeReclaimPolicy == corev1.PersistentVolumeReclaimRetain {
		pv.Spec.PersistentVolumeReclaimPolicy = corev1.PersistentVolumeReclaimRetain
	}
	return target{claim: claim, volume: pv, node: data.node}, nil
}

// newClaim returns a claim that fits the data.
func (d *deleted) newClaim(namespace, name string) *corev1.PersistentVolumeClaim {
	claim := &corev1.PersistentVolumeClaim{
		ObjectMeta: metav1.ObjectMeta{Namespace: namespace, Name: name},
		Spec: corev1.PersistentVolumeClaimSpec{
			AccessModes:      d.Spec.AccessModes,
			StorageClassName: new(d.Spec.StorageClassName),
			VolumeMode:       d.Spec.VolumeMode,
			VolumeName:       d.Name,
			Resources:        corev1.VolumeResourceRequirements{Requests: d.Spec.Capacity},
		},
	}
	if len(d.Spec.AccessModes) == 0 { // the description on the disk is lost
		claim.Spec.AccessModes = []corev1.PersistentVolumeAccessMode{corev1.ReadWriteOnce}
		claim.Spec.StorageClassName = new(claims.LocalClass)
	}
	return claim
}

func (c *volumeCommands) volumePurge() *cobra.Command {
	var all bool
	cmd := &cobra.Command{
		Use:   "purge [CLAIM|VOLUME…]",
		Short: "Remove the data of deleted claims for good",
		Long: "Remove the data of deleted claims now, instead of seven days after their deletion: " +
			"those of the given claims, or of all deleted claims of the namespace. The data cannot be " +
			"brought back afterwards.\n\n" +
			"Retained data are never included. The name of their volume, which `wherry volume list` " +
			"shows, moves them to the trash.",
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
	var failed error
	var found []string
	for _, d := range all {
		_, claim := d.claim()
		switch {
		case d.retained() && slices.Contains(names, d.Name):
			found = append(found, d.Name)
			failed = errors.Join(failed, v.discard(ctx, d))
		case d.purgedBy(v.namespace, names):
			found = append(found, d.Name, claim)
			failed = errors.Join(failed, v.removeForGood(ctx, d))
		}
	}
	for _, name := range names {
		if !slices.Contains(found, name) {
			what := "data of a deleted claim " + v.namespace + "/" + name + " in the trash"
			failed = errors.Join(failed, notFound(what, unlisted))
		}
	}
	return failed
}

// purgedBy reports whether a purge removes the data for good. An empty namespace stands for all namespaces,
// and no names for all claims.
func (d *deleted) purgedBy(namespace string, names []string) bool {
	claimNamespace, claim := d.claim()
	switch {
	case d.retained():
		return false
	case len(names) > 0:
		return slices.Contains(names, claim) || slices.Contains(names, d.Name)
	default:
		return namespace == "" || namespace == claimNamespace
	}
}

// discard moves retained data to the trash.
func (v *volumes) discard(ctx context.Context, d deleted) error {
	if d.released {
		return fmt.Errorf("volume %s still exists: run `wherry delete pv %[1]s` first", d.Name)
	}
	if err := v.node(d.node).Discard(ctx, &d.PersistentVolume); err != nil {
		return err
	}
	fmt.Fprintf(v.out, "volume %s moved to the trash of node %s\n", d.Name, d.node)
	return nil
}

func (v *volumes) removeForGood(ctx context.Context, d deleted) error {
	if err := v.node(d.node).Purge(ctx, d.Name); err != nil {
		return err
	}
	namespace, claim := d.claim()
	fmt.Fprintf(v.out, "claim %s/%s: %s removed from node %s\n",
		namespace, claim, d.Spec.Capacity.Storage(), d.node)
	return nil
}
