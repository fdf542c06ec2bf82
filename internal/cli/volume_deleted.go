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

	"github.com/wherry-project/wherry/internal/base/wake"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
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
	name = d.Spec.ClaimRef.Name
	if metav1.HasAnnotation(d.ObjectMeta, claims.Replaced) {
		name += claims.ReplacedSuffix
	}
	return d.Spec.ClaimRef.Namespace, name
}

// retained reports whether the data are outside the trash, and so stay until they are purged by the
// volume's name.
func (d *deleted) retained() bool { return d.DeletionTimestamp == nil }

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
		if err != nil {
			if ctx.Err() != nil || apierrors.IsForbidden(err) { // no other node would answer either
				return nil, nil, err
			}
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
		selected := namespace == "" || ns == namespace
		if selected && isReleased(&pv) && claims.LocalNode(&pv) != "" {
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

// moving reports whether a move or a replicated volume still works with the data.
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

// trashTimeout is how long a command waits for the data of deleted claims to arrive in the trash.
const trashTimeout = 30 * time.Second

// awaitTrash waits until the volumes of the namespace's deleted claims are in the trash or retained. Until
// then, nothing lists their data. It returns the nodes that are late.
func (v *volumes) awaitTrash(ctx context.Context) ([]string, error) {
	deadline := time.Now().Add(trashTimeout)
	for {
		late, err := v.leaving(ctx)
		if err != nil || len(late) == 0 || time.Now().After(deadline) {
			return late, err
		}
		wake.Sleep(ctx, followInterval)
	}
}

// leaving returns the nodes of the namespace's volumes that have lost their claims, and are not released yet.
func (v *volumes) leaving(ctx context.Context) ([]string, error) {
	pvs, err := v.kube.CoreV1().PersistentVolumes().List(ctx, metav1.ListOptions{})
	if err != nil {
		return nil, err
	}
	list, err := v.kube.CoreV1().PersistentVolumeClaims(v.namespace).List(ctx, metav1.ListOptions{})
	if err != nil {
		return nil, err
	}
	var nodes []string
	for i := range pvs.Items {
		pv := &pvs.Items[i]
		ref := pv.Spec.ClaimRef
		boundInNamespace := ref != nil && ref.Namespace == v.namespace && ref.UID != ""
		if !boundInNamespace || claims.LocalNode(pv) == "" || isReleased(pv) {
			continue
		}
		switch {
		case claimIn(list.Items, pv) != nil:
		case awaitsOnlyReplicas(pv):
			nodes = append(nodes, slices.DeleteFunc(claims.Holders(pv), func(node string) bool { return node == claims.Home(pv) })...)
		default:
			nodes = append(nodes, claims.Home(pv))
		}
	}
	return nodes, nil
}

// claimIn returns the claim of a list to which a volume is bound, or nil.
func claimIn(list []corev1.PersistentVolumeClaim, pv *corev1.PersistentVolume) *corev1.PersistentVolumeClaim {
	return claims.ClaimOf(pv, func(namespace, name string) *corev1.PersistentVolumeClaim {
		for i := range list {
			if list[i].Namespace == namespace && list[i].Name == name {
				return &list[i]
			}
		}
		return nil
	})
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
	described := d.DeepCopy() // the node gets only the spec
	if described.Spec.ClaimRef != nil {
		_, described.Spec.ClaimRef.Name = d.claim()
	}
	if err := v.node(d.node).Discard(ctx, described); err != nil {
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
