package cli

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/spf13/cobra"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// nodeTimeout is how long a node has to list its deleted volumes.
const nodeTimeout = 15 * time.Second

// deleted is the deleted volume of a claim, whose data a node still has.
type deleted struct {
	corev1.PersistentVolume
	node string
}

func (d *deleted) claim() (namespace, name string) {
	if d.Spec.ClaimRef == nil {
		return "", ""
	}
	return d.Spec.ClaimRef.Namespace, d.Spec.ClaimRef.Name
}

// deleted returns the deleted volumes of a namespace, or of all namespaces if namespace is empty, the oldest of each
// node first. Nodes that do not answer are reported and left out.
func (v *volumes) deleted(ctx context.Context, namespace string) ([]deleted, error) {
	nodes, err := v.kube.CoreV1().Nodes().List(ctx, metav1.ListOptions{})
	if err != nil {
		return nil, err
	}
	var out []deleted
	for i := range nodes.Items {
		name := nodes.Items[i].Name
		short, cancel := context.WithTimeout(ctx, nodeTimeout)
		list, err := v.node(name).Deleted(short)
		cancel()
		if ctx.Err() != nil || apierrors.IsForbidden(err) {
			return nil, err
		} else if err != nil {
			fmt.Fprintf(v.errOut, "deleted volumes on node %s are missing here: %v\n", name, err)
		}
		for _, pv := range list {
			d := deleted{pv, name}
			if ns, _ := d.claim(); namespace == "" || ns == namespace {
				out = append(out, d)
			}
		}
	}
	return out, nil
}

func (c *command) volumeUndelete() *cobra.Command {
	return &cobra.Command{
		Use: "undelete CLAIM", Short: "Bring back a deleted claim with its data", Args: cobra.ExactArgs(1),
		Long: "Create a deleted claim again, with the data that it had. The node keeps the data of a deleted claim for seven days, " +
			"unless their space is needed before. `wherry volume list` shows what can be brought back. " +
			"Of several claims with the same name, the one that was deleted last comes back.",
		RunE: run(func(ctx context.Context, args []string) error {
			v, err := c.volumes()
			if err != nil {
				return err
			}
			all, err := v.deleted(ctx, v.namespace)
			if err != nil {
				return err
			}
			var last *deleted
			for i := range all {
				if _, name := all[i].claim(); name == args[0] && (last == nil || last.DeletionTimestamp.Before(all[i].DeletionTimestamp)) {
					last = &all[i]
				}
			}
			if last == nil {
				return fmt.Errorf("no node has data of a deleted claim %s/%s: `wherry volume list` shows what can be brought back",
					v.namespace, args[0])
			}
			claim := &corev1.PersistentVolumeClaim{
				ObjectMeta: metav1.ObjectMeta{Namespace: v.namespace, Name: args[0]},
				Spec: corev1.PersistentVolumeClaimSpec{
					AccessModes: last.Spec.AccessModes, StorageClassName: &last.Spec.StorageClassName, VolumeMode: last.Spec.VolumeMode,
					VolumeName: last.Name, Resources: corev1.VolumeResourceRequirements{Requests: last.Spec.Capacity},
				},
			}
			err = v.bind(ctx, claim, last.node, func(*corev1.PersistentVolume) error { return v.node(last.node).Undelete(ctx, last.Name) })
			if apierrors.IsAlreadyExists(err) {
				return fmt.Errorf("claim %s exists: stop its pods and delete it first, and its data can be brought back as well", args[0])
			} else if err != nil {
				return err
			}
			_, err = fmt.Fprintf(c.Out, "claim %s/%s is back on node %s\n", v.namespace, args[0], last.node)
			return err
		}),
	}
}

func (c *command) volumePurge() *cobra.Command {
	var all bool
	cmd := &cobra.Command{
		Use: "purge [CLAIM…]", Short: "Remove the data of deleted claims for good",
		Long: "Remove the data of deleted claims now, instead of seven days after their deletion: " +
			"those of the given claims, or of all deleted claims of the namespace. The data cannot be brought back afterwards.",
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
	all, err := v.deleted(ctx, v.namespace)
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
		if _, given := missing[name]; len(names) > 0 && !given {
			continue
		}
		missing[name] = false
		if err := v.node(d.node).Purge(ctx, d.Name); err != nil {
			failed = errors.Join(failed, err)
			continue
		}
		fmt.Fprintf(v.out, "claim %s/%s: %s removed from node %s\n", namespace, name, d.Spec.Capacity.Storage(), d.node)
	}
	for _, name := range names {
		if missing[name] {
			failed = errors.Join(failed, fmt.Errorf("no node has data of a deleted claim %s/%s", v.namespace, name))
		}
	}
	return failed
}
