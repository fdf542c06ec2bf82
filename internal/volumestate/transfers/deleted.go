package transfers

import (
	"context"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
)

// Deleted is the deleted volume of a claim, whose data a node still has: in its trash, or retained.
type Deleted struct {
	corev1.PersistentVolume
	Node string
	// Released means that the PersistentVolume still exists.
	Released bool
}

// Claim returns the claim under which the data are listed, or empty strings if it is unknown.
func (d *Deleted) Claim() (namespace, name string) {
	if d.Spec.ClaimRef == nil {
		return "", ""
	}
	name = d.Spec.ClaimRef.Name
	if metav1.HasAnnotation(d.ObjectMeta, claims.Replaced) {
		name += claims.ReplacedSuffix
	}
	return d.Spec.ClaimRef.Namespace, name
}

// Retained reports whether the data are outside the trash, and so stay until they are purged by the volume's name.
func (d *Deleted) Retained() bool { return d.DeletionTimestamp == nil }

// Unlisted is a node that has failed to list its deleted volumes.
type Unlisted struct {
	Node string
	Err  error
}

// Deleted returns the deleted volumes of a namespace on a node, the oldest of each node first. An empty namespace or node
// stands for all.
func (c *Client) Deleted(ctx context.Context, namespace, node string) (out []Deleted, failed []Unlisted, err error) {
	nodes, err := list[*corev1.Node](ctx, c, core("nodes", "", ""))
	if err != nil {
		return nil, nil, err
	}
	out, err = c.released(ctx, namespace)
	if err != nil {
		return nil, nil, err
	}
	if node != "" {
		nodes = slices.DeleteFunc(nodes, func(n *corev1.Node) bool { return n.Name != node })
		out = slices.DeleteFunc(out, func(d Deleted) bool { return d.Node != node })
	}
	for _, n := range nodes {
		listed, err := c.deletedOn(ctx, n.Name)
		if err != nil {
			if ctx.Err() != nil || apierrors.IsForbidden(err) { // no other node would answer either
				return nil, nil, err
			}
			failed = append(failed, Unlisted{Node: n.Name, Err: err})
		}
		for _, pv := range listed {
			d := Deleted{PersistentVolume: pv, Node: n.Name}
			if ns, _ := d.Claim(); namespace != "" && ns != "" && ns != namespace {
				continue
			}
			moving, err := c.moving(ctx, d)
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

func (c *Client) deletedOn(ctx context.Context, node string) ([]corev1.PersistentVolume, error) {
	ctx, cancel := context.WithTimeout(ctx, NodeTimeout)
	defer cancel()
	return c.Nodes.Deleted(ctx, node)
}

// released returns the local volumes that outlive their claims because of their reclaim policy.
func (c *Client) released(ctx context.Context, namespace string) (out []Deleted, err error) {
	pvs, err := c.Volumes(ctx)
	if err != nil {
		return nil, err
	}
	for _, pv := range pvs {
		d := Deleted{PersistentVolume: *pv.DeepCopy(), Node: claims.Home(pv), Released: true}
		ns, _ := d.Claim()
		selected := namespace == "" || ns == namespace
		if selected && IsReleased(pv) && claims.LocalNode(pv) != "" {
			out = append(out, d)
		}
	}
	return out, nil
}

// IsReleased reports whether a volume has lost its claim, and is not about to be deleted.
func IsReleased(pv *corev1.PersistentVolume) bool {
	unclaimed := pv.Status.Phase == corev1.VolumeReleased || pv.Status.Phase == corev1.VolumeFailed
	return unclaimed && pv.DeletionTimestamp == nil &&
		pv.Spec.PersistentVolumeReclaimPolicy != corev1.PersistentVolumeReclaimDelete
}

// NotListed returns the error for data that no node has listed; failed are the nodes without a list.
func NotListed(what string, failed []string) error {
	if len(failed) > 0 {
		return Refuse(NoData, "%s may be on node %s, whose deleted volumes cannot be listed: fix the error "+
			"above, and try again",
			what, strings.Join(failed, " or "))
	}
	return apierr.New(apierr.ErrNotFound, "no node has %s: `wherry volume list` shows the data of deleted claims", what)
}

// moving reports whether a move or a replicated volume still works with the data.
func (c *Client) moving(ctx context.Context, d Deleted) (bool, error) {
	if !d.Retained() {
		return false, nil
	}
	pv, err := c.Volume(ctx, d.Name)
	if apierrors.IsNotFound(err) {
		return false, nil
	}
	return err == nil && slices.Contains(claims.CopiesOf(pv), d.Node), err
}
