package restoreplan

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/cluster/restorerecord"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
	"github.com/wherry-project/wherry/internal/volumestate/points"
	"github.com/wherry-project/wherry/internal/volumestate/transfers"
)

// planUndelete completes the step for a volume that a node has in its trash, or retains.
func planUndelete(ctx context.Context, p *planner, step *restorerecord.Step) error {
	data, err := deletedData(ctx, p, step.Copy)
	if err != nil {
		return err
	}
	owner, _ := data.Claim()
	if owner != "" && owner != p.Namespace {
		p.ops.Warn("volume %s on node %s belonged to namespace %s", data.Name, data.Node, owner)
	}
	if p.Node != "" && p.Node != data.Node {
		p.ops.Warn("claim %s goes to node %s, which has its data: `wherry volume move` can move it afterwards", step.Claim, data.Node)
	}
	step.Request = claims.Transfer{Kind: claims.Undelete, Trash: !data.Retained()}
	present, pv, err := p.ops.Local(ctx, step.Claim)
	if err != nil && !lacksVolume(err) {
		return err
	}
	if pv != nil && pv.Name == data.Name {
		// A restored state may still have the claim, or may have forgotten its move. Data on its present node are then retained.
		step.Target = transfers.Target{Claim: present, Volume: pv, Node: data.Node}
		step.Request.Evict = claims.Home(pv) != data.Node
		return nil
	}
	if other, err := p.ops.Volume(ctx, data.Name); err == nil && !data.Released && !transfers.AwaitsOnlyReplicas(other) {
		return transfers.Refuse(transfers.Busy, "the name %s is in use on node %s: `wherry volume purge -n %[4]s %[1]s@%[3]s` "+
			"moves retained data to the trash, where they get a name of their own, and stay for up to seven days. "+
			"Then restore them at once under the name that `wherry volume list -A` shows",
			data.Name, claims.Home(other), data.Node, cmp.Or(owner, p.Namespace))
	}
	step.Target = transfers.Target{Node: data.Node}
	stamp := claims.ParseStamp(step.Copy.Stamp) // verified with its copy; zero if a person has named the volume
	if present == nil {
		step.Target.Claim = claimFor(p, data, stamp, step.Claim)
	} else if err := planReplacement(ctx, p, step, present); err != nil {
		return err
	}
	t := &step.Target
	t.Claim.Spec.VolumeName = data.Name
	t.Replicate = pv != nil && claims.Replicated(pv) // a replicated claim stays replicated with its new data
	if data.Released {
		t.Volume = &data.PersistentVolume
		return nil
	}
	if err := planVolume(ctx, p, t, data, stamp); err != nil {
		return err
	}
	return checkUndeletedRoom(ctx, p, *t, data, pv)
}

// deletedData returns the node's description of a copy.
func deletedData(ctx context.Context, p *planner, c points.Copy) (*transfers.Deleted, error) {
	all, err := p.deleted()
	if err != nil {
		return nil, err
	}
	i := slices.IndexFunc(all, func(d transfers.Deleted) bool {
		return d.Name == c.Handle && d.Node == c.Node && d.Retained() == (c.Form == points.Volume)
	})
	if i < 0 {
		return nil, transfers.Refuse(transfers.NoData,
			"node %s does not offer volume %s of claim %s now: try again, or choose another point", c.Node, c.Handle, c.Claim)
	}
	data := &all[i]
	if !data.Released || !metav1.HasAnnotation(data.ObjectMeta, claims.HasData) {
		return data, nil
	}
	if err := p.ops.Look(ctx, data.Node, data.Name); err != nil && !apierrors.IsConflict(err) { // no node has listed these data
		return nil, transfers.Refuse(transfers.NoData, "the data of the retained volume %s are not available: %w; choose another point",
			data.Name, err)
	}
	return data, nil
}

// claimFor returns the claim that the data had, or a bare claim that fits them if the name is another. The node describes that claim,
// so claimFor accepts only a description that agrees with the data's stamp. Data without a stamp have been named by a person.
func claimFor(p *planner, data *transfers.Deleted, stamp claims.Stamp, name string) *corev1.PersistentVolumeClaim {
	isStamped := stamp.Template != ""
	former := claims.TemplateOf(&data.PersistentVolume)
	isSameName := former != nil && former.Namespace == p.Namespace && former.Name == name
	isConfirmed := data.Released || stamp.Template == claims.TemplateDigest(&data.PersistentVolume)
	switch {
	case isSameName && isConfirmed:
		return former
	case isSameName && !isStamped:
		p.ops.Warn("only node %s says which class, labels and annotations claim %s had: check them afterwards", data.Node, name)
		return former
	case !isConfirmed && stamp.Claim == name:
		p.ops.Warn("claim %s gets no labels or annotations, because node %s has lost or changed them: apply its manifest afterwards",
			name, data.Node)
	}
	claim := bareClaim(p.Namespace, name, capacityOf(data, stamp))
	claim.Spec.VolumeMode = data.Spec.VolumeMode
	if len(data.Spec.AccessModes) > 0 { // otherwise the description on the disk is lost
		claim.Spec.AccessModes = data.Spec.AccessModes
		claim.Spec.StorageClassName = new(data.Spec.StorageClassName)
	}
	if isStamped {
		claim.Spec.StorageClassName = new(stamp.Class)
	}
	return claim
}

// planReplacement lets an undelete replace a claim by a copy of that claim.
func planReplacement(ctx context.Context, p *planner, step *restorerecord.Step, present *corev1.PersistentVolumeClaim) (err error) {
	if claims.ForPod(present) {
		return transfers.Refuse(transfers.ClaimEnds, "claim %s ends with its pod: choose another name", present.Name)
	}
	step.Target.Claim = claims.Template(present)
	step.Target.Claim.OwnerReferences = present.OwnerReferences
	step.Request.Replaces = present.UID
	step.Request.Evict = true // also a pod that comes from now on must not stay with the replaced volume
	step.Target.Replaces, err = hasData(ctx, p, present.Name)
	return err
}

// planVolume gives a target a new volume for deleted data.
func planVolume(ctx context.Context, p *planner, t *transfers.Target, data *transfers.Deleted, stamp claims.Stamp) error {
	class, err := p.ops.LocalClass(ctx, t.Claim)
	if err != nil {
		return err
	}
	t.Volume = claims.LocalVolume(data.Name, t.Claim, class, data.Node)
	t.Volume.Spec.Capacity = capacityOf(data, stamp) // the claim may request more than its volume ever had
	if isRetained(&data.PersistentVolume) {
		t.Volume.Spec.PersistentVolumeReclaimPolicy = corev1.PersistentVolumeReclaimRetain
	}
	t.Replicate = t.Replicate || claims.Replicates(class) || stamp.Replicated
	_, name := data.Claim()
	wasReplicated := metav1.HasAnnotation(data.ObjectMeta, claims.WasReplicated) || strings.HasSuffix(name, claims.ReplicaSuffix)
	if wasReplicated && !t.Replicate && stamp.Node == "" {
		p.ops.Warn("claim %s becomes replicated, because node %s says that its volume was", t.Claim.Name, data.Node)
		t.Replicate = true
	}
	return nil
}

// capacityOf returns the size that a node reports for deleted data, but no more than their stamp allows.
func capacityOf(data *transfers.Deleted, stamp claims.Stamp) corev1.ResourceList {
	reported := claims.Bytes(data.Spec.Capacity.Storage())
	if allowed := stamp.LimitCapacity(reported); allowed < reported {
		return corev1.ResourceList{corev1.ResourceStorage: *resource.NewQuantity(allowed, resource.BinarySI)}
	}
	return data.Spec.Capacity
}

func isRetained(pv *corev1.PersistentVolume) bool {
	return pv.Spec.PersistentVolumeReclaimPolicy == corev1.PersistentVolumeReclaimRetain
}

// checkUndeletedRoom checks the space that the trash has released. Without that space, the data are still safer outside the trash,
// unless they replace a volume on which pods can run. former may be nil.
func checkUndeletedRoom(
	ctx context.Context, p *planner, t transfers.Target, data *transfers.Deleted, former *corev1.PersistentVolume,
) error {
	need := transfers.Demand{Bytes: t.Volume.Spec.Capacity.Storage().Value(), Undeletes: data.Name}
	noRoom := p.ops.CheckNode(ctx, data.Node, need)
	switch {
	case noRoom == nil:
	case t.Replaces && claims.Home(former) == data.Node && !isRetained(former): // the node protects them
		return fmt.Errorf("the claim's pods could not start, because the node has no room for both volumes: %w; "+
			"free space there, or first use `wherry volume move %s NODE`", noRoom, t.Claim.Name)
	case !data.Retained():
		p.ops.Warn("pods may be unable to mount the claim: %v; free space there, or use `wherry volume move %s NODE`", noRoom, t.Claim.Name)
	}
	return nil
}
