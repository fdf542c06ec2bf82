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

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
	"github.com/wherry-project/wherry/internal/volumestate/transfers"
)

func (c *volumeCommands) volumeUndelete() *cobra.Command {
	var f restoreFlags
	cmd := &cobra.Command{
		Use:   "undelete CLAIM",
		Short: "Bring back a deleted claim with its data",
		Args:  cobra.ExactArgs(1),
		Long: "Create a deleted claim again, with the data that it had. The node keeps the data of a " +
			"deleted claim for seven days, unless their space is needed before. Retained data come back " +
			"in the same way, with or without their PersistentVolume.\n\n" +
			"If the claim has been created again meanwhile, for example by a GitOps tool, it gets the " +
			"deleted data, and its present data go to the trash. A replicated claim gets the copy of its last " +
			"primary, and is replicated again.\n\n" + aboutRecoveryPoints,
		Example: "  wherry volume undelete photos --evict",
		RunE: run(func(ctx context.Context, args []string) error {
			return c.withRestorer(f, func(r *restorer) error {
				r.command = "volume undelete " + args[0]
				return r.restoreClaim(ctx, args[0])
			})
		}),
	}
	f.addFrom(cmd)
	f.addEvict(cmd)
	return cmd
}

// withRestorer calls do with a restorer that prefers the trash.
func (c *volumeCommands) withRestorer(f restoreFlags, do func(*restorer) error) error {
	v, err := c.volumes()
	if err != nil {
		return err
	}
	conn, err := c.connect("")
	if err != nil {
		return err
	}
	defer conn.Close()
	r := newRestorer(v, wherryv1.NewBackupsClient(conn), f)
	r.prefers = fromTrash
	r.ask = c.asker()
	return do(r)
}

func (c *volumeCommands) volumeAdopt() *cobra.Command {
	var f restoreFlags
	cmd := &cobra.Command{
		Use:   "adopt VOLUME CLAIM",
		Short: "Create a claim for data that no claim names",
		Args:  cobra.ExactArgs(2),
		Long: "Create a claim for a volume that `wherry volume list -A` shows without one: data from a " +
			"former cluster, retained data, or data in the trash. The claim may have any name and " +
			"namespace. Nothing is copied. If the claim exists, its present data go to the trash.",
		Example: "  wherry volume adopt pvc-0b1c2d3e-… photos -n immich",
		RunE: run(func(ctx context.Context, args []string) error {
			return c.withRestorer(f, func(r *restorer) error { return r.adopt(ctx, args[0], args[1]) })
		}),
	}
	f.addEvict(cmd)
	return cmd
}

// adopt gives a claim of the own namespace the data of a volume of any namespace.
func (r *restorer) adopt(ctx context.Context, volume, claim string) error {
	v := r.volumes
	if err := r.takeInventory(ctx); err != nil {
		return err
	}
	if _, err := r.listPoints(ctx, claim, false); err != nil {
		return err
	}
	all, unlisted, err := v.deleted(ctx, "")
	if err != nil {
		return err
	}
	volume, node, _ := strings.Cut(volume, "@")
	if nodes := nodesWith(all, volume); node == "" && len(nodes) > 1 {
		return fmt.Errorf("the nodes %s each have a volume %s: choose one as %[2]s@NODE", strings.Join(nodes, " and "), volume)
	}
	i := slices.IndexFunc(all, func(d deleted) bool { return d.Name == volume && (node == "" || d.Node == node) })
	if i < 0 {
		return transfers.NotListed("a volume "+volume+" without a claim", unlisted)
	}
	if pv, err := v.ops().Volume(ctx, volume); err == nil && !transfers.IsReleased(pv) && !isHeldFor(pv, v.namespace, claim) {
		return fmt.Errorf("the name %s is in use on node %s: `wherry volume purge -n NAMESPACE %[1]s` "+
			"moves the data of node %[3]s to the trash, where they get a name of their own",
			volume, claims.Home(pv), all[i].Node)
	}
	planned, err := r.planUndelete(ctx, pointOfDeleted(&all[i], ""), claim)
	if err != nil {
		return err
	}
	return r.carryOut(ctx, planned)
}

// isHeldFor reports whether a volume belongs to the claim with a name, and waits for a choice of its data.
func isHeldFor(pv *corev1.PersistentVolume, namespace, claim string) bool {
	ref := pv.Spec.ClaimRef
	return claims.HoldOf(pv).Unsettled() && ref != nil && ref.Namespace == namespace && ref.Name == claim
}

// planUndelete checks that a claim can get the data of a deleted volume, and changes nothing.
func (r *restorer) planUndelete(ctx context.Context, from recoveryPoint, name string) (*restoration, error) {
	v := r.volumes
	data := from.deleted
	planned := &restoration{
		request: claims.Transfer{Kind: claims.Undelete, Trash: !data.Retained()},
		result:  "brought back volume " + data.Name + " of " + from.time.Local().Format(time.DateTime),
	}
	if data.Released { // no node has listed the data
		if err := v.ops().Look(ctx, data.Node, data.Name); err != nil && !apierrors.IsConflict(err) && hasData(&data.PersistentVolume) {
			return nil, fmt.Errorf("the data of the retained volume %s are not available on node %s: %w; "+
				"--from selects another copy", data.Name, data.Node, err)
		}
	}
	present, pv, err := v.ops().Local(ctx, name)
	template := data.newClaim(v.namespace, name)
	switch {
	case err == nil && pv.Name == data.Name && claims.Home(pv) == data.Node:
		// A cluster that was restored from a backup may still have the claim.
		planned.Target = transfers.Target{Claim: present, Volume: pv, Node: data.Node}
		return planned, nil
	case err == nil && pv.Name == data.Name:
		return planned, r.planReturn(ctx, planned, present, pv, data.Node)
	case present == nil && apierrors.IsNotFound(err):
	case present != nil && err == nil, present != nil && lacksVolume(err):
		if err := r.planReplacement(ctx, planned, present, pv); err != nil {
			return nil, err
		}
		template = claims.Template(present)
		template.OwnerReferences = present.OwnerReferences
	default:
		return nil, err
	}
	template.Spec.VolumeName = data.Name
	planned.Claim = template
	planned.Node = data.Node
	planned.Volume, planned.Replicate, err = v.volumeFor(ctx, data, template)
	if pv != nil && claims.Replicated(pv) { // a replicated claim stays replicated with its new data
		planned.Replicate = true
	}
	if err != nil || data.Released { // a released volume has kept its space
		return planned, err
	}
	// The trash has released the volume's unused space. The data are safer outside it all the same.
	need := transfers.Demand{Bytes: planned.Volume.Spec.Capacity.Storage().Value(), Undeletes: data.Name}
	noRoom := v.ops().CheckNode(ctx, data.Node, need)
	switch {
	case noRoom == nil:
	case planned.Replaces && claims.Home(pv) == data.Node && !isRetained(pv): // the node protects them
		return nil, fmt.Errorf("the claim's pods could not start, because the node has no room for both volumes: %w; "+
			"free space there, or first use `wherry volume move %s NODE`", noRoom, name)
	case !data.Retained():
		r.warn(fmt.Sprintf("pods may be unable to mount the claim: %v; free space there, or use "+
			"`wherry volume move %s NODE`", noRoom, name))
	}
	return planned, nil
}

// planReturn checks that a volume can continue with the data that another node has under its name, as after a move that a restored
// state has forgotten. The data on its present node stay there, as retained data.
func (r *restorer) planReturn(
	ctx context.Context, planned *restoration, claim *corev1.PersistentVolumeClaim, pv *corev1.PersistentVolume, node string,
) (err error) {
	planned.Target = transfers.Target{Claim: claim, Volume: pv, Node: node}
	planned.request.Evict = true
	if planned.users, err = r.volumes.ops().Users(ctx, claim.Name); err != nil {
		return err
	}
	if err := transfers.Movable(claim.Name, planned.users, r.flags.evict); err != nil {
		return err
	}
	return r.checkEvictions(ctx, planned.users)
}

func hasData(pv *corev1.PersistentVolume) bool {
	return metav1.HasAnnotation(pv.ObjectMeta, claims.HasData)
}

func isRetained(pv *corev1.PersistentVolume) bool {
	return pv.Spec.PersistentVolumeReclaimPolicy == corev1.PersistentVolumeReclaimRetain
}

// lacksVolume reports whether an error of volumes.local means that the claim has no data.
func lacksVolume(err error) bool {
	return errors.Is(err, claims.ErrNoVolume) || errors.Is(err, claims.ErrForeignVolume) || apierrors.IsNotFound(err)
}

// planReplacement checks that an undelete can replace a claim, whose volume pv may be nil.
func (r *restorer) planReplacement(
	ctx context.Context, planned *restoration, claim *corev1.PersistentVolumeClaim, pv *corev1.PersistentVolume,
) error {
	if claims.ForPod(claim) {
		return fmt.Errorf("claim %s ends with its pod: choose another name", claim.Name)
	}
	if pv != nil {
		if err := r.volumes.checkTrash(ctx, pv); err != nil {
			return err
		}
	}
	users, err := r.volumes.ops().Users(ctx, claim.Name)
	if err != nil {
		return err
	}
	planned.users = slices.DeleteFunc(users, func(p *corev1.Pod) bool { return p.Spec.NodeName == "" })
	if err := transfers.Movable(claim.Name, planned.users, r.flags.evict); err != nil {
		return err
	}
	lost, err := r.dataLost(ctx, pv)
	if err != nil {
		return err
	}
	planned.Replaces = pv != nil && hasData(pv) && !lost
	planned.request.Replaces = claim.UID
	planned.request.Evict = true // also a pod that starts from now on must not stay with the replaced data
	return r.checkEvictions(ctx, planned.users)
}

// checkTrash returns an error if the data of a volume would be lost with its claim.
func (v *volumes) checkTrash(ctx context.Context, pv *corev1.PersistentVolume) error {
	why, err := v.ops().WhyNoTrash(ctx, pv)
	if err != nil || why == "" {
		return err
	}
	return fmt.Errorf("the claim's present data would be lost, because node %s does not keep deleted data (%s): "+
		"use `wherry volume adopt` with another name, or delete the claim first", claims.Home(pv), why)
}

// volumeFor returns the volume that gives a new claim deleted data, and whether that volume must become replicated.
func (v *volumes) volumeFor(
	ctx context.Context, data *deleted, claim *corev1.PersistentVolumeClaim,
) (_ *corev1.PersistentVolume, replicate bool, err error) {
	if data.Released {
		return &data.PersistentVolume, false, nil
	}
	class, err := v.ops().LocalClass(ctx, claim)
	if err != nil {
		return nil, false, err
	}
	pv := claims.LocalVolume(data.Name, claim, class, data.Node)
	pv.Spec.Capacity = data.Spec.Capacity // the claim may request more than its volume ever had
	if data.Spec.PersistentVolumeReclaimPolicy == corev1.PersistentVolumeReclaimRetain {
		pv.Spec.PersistentVolumeReclaimPolicy = corev1.PersistentVolumeReclaimRetain
	}
	return pv, claims.Replicates(class) || data.wasReplicated(), nil
}

// wasReplicated reports whether the data are from a replicated volume. A second replica is recognized by its name.
func (d *deleted) wasReplicated() bool {
	_, name := d.Claim()
	return metav1.HasAnnotation(d.ObjectMeta, claims.WasReplicated) || strings.HasSuffix(name, claims.ReplicaSuffix)
}

// newClaim returns the claim that the data had, or a bare claim that fits them if the name is another.
func (d *deleted) newClaim(namespace, name string) *corev1.PersistentVolumeClaim {
	former := claims.TemplateOf(&d.PersistentVolume)
	if former != nil && former.Namespace == namespace && former.Name == name {
		return former
	}
	claim := &corev1.PersistentVolumeClaim{
		ObjectMeta: metav1.ObjectMeta{Namespace: namespace, Name: name},
		Spec: corev1.PersistentVolumeClaimSpec{
			AccessModes:      d.Spec.AccessModes,
			StorageClassName: new(d.Spec.StorageClassName),
			VolumeMode:       d.Spec.VolumeMode,
			Resources:        corev1.VolumeResourceRequirements{Requests: d.Spec.Capacity},
		},
	}
	if len(d.Spec.AccessModes) == 0 { // the description on the disk is lost
		claim.Spec.AccessModes = []corev1.PersistentVolumeAccessMode{corev1.ReadWriteOnce}
		claim.Spec.StorageClassName = new(claims.LocalClass)
	}
	return claim
}
