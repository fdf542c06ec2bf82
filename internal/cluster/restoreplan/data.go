package restoreplan

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/projects"
	"github.com/wherry-project/wherry/internal/base/filter"
	"github.com/wherry-project/wherry/internal/cluster/backupcatalog"
	"github.com/wherry-project/wherry/internal/cluster/restorerecord"
	"github.com/wherry-project/wherry/internal/cluster/savedobjects"
	"github.com/wherry-project/wherry/internal/store"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
	"github.com/wherry-project/wherry/internal/volumestate/hostdirs"
	"github.com/wherry-project/wherry/internal/volumestate/points"
	"github.com/wherry-project/wherry/internal/volumestate/rollback"
	"github.com/wherry-project/wherry/internal/volumestate/snapshots"
	"github.com/wherry-project/wherry/internal/volumestate/transfers"
)

// planData adds a step for each claim. Copies on nodes come first, because they decide where the other claims of their pods go.
func planData(ctx context.Context, p *planner) error {
	var onNodes, backups []points.Copy
	p.ops.Planned = map[string]int64{}
	for _, c := range p.copies {
		if c.Directory != "" {
			continue
		}
		if c.Form == points.Backup {
			backups = append(backups, c)
			p.ops.Planned[cmp.Or(p.As, c.Claim)] = c.Capacity
		} else {
			onNodes = append(onNodes, c)
		}
	}
	for _, c := range append(onNodes, backups...) {
		step := restorerecord.Step{Claim: cmp.Or(p.As, c.Claim), Copy: c}
		if err := planStep(ctx, p, &step); err != nil {
			return err
		}
		step.Copy.Stamp = "" // planUndelete has needed it, but the stored plan does not
		if err := checkStep(ctx, p, step); err != nil {
			return err
		}
		p.future.bind(step.Target)
		p.plan.Steps = append(p.plan.Steps, step)
	}
	return checkRoom(ctx, p)
}

func planStep(ctx context.Context, p *planner, step *restorerecord.Step) error {
	switch step.Copy.Form {
	case points.Backup:
		return planBackup(ctx, p, step)
	case points.Snapshot:
		return planSnapshot(ctx, p, step)
	default:
		if err := planUndelete(ctx, p, step); err != nil {
			return err
		}
		return checkUndeleteNode(ctx, p, step.Target)
	}
}

// checkUndeleteNode refuses to bring a claim back on a node that its class keeps out, unless a person has named that node. The claim's
// pods would follow it with their Secrets.
func checkUndeleteNode(ctx context.Context, p *planner, t transfers.Target) error {
	_, present, err := p.ops.Local(ctx, t.Claim.Name)
	isThereAlready := err == nil && claims.Home(present) == t.Node
	if p.Node == t.Node || isThereAlready {
		return nil
	}
	err = transfers.CheckClass(ctx, p.ops, t)
	if _, refused := errors.AsType[*transfers.Refusal](err); refused {
		return transfers.Refuse(transfers.WrongNode, "the data of claim %s are on node %s, which is not in the allowedTopologies of its "+
			"class: choose another point, or accept that node by restoring pvc/%[1]s alone with --node %[2]s", t.Claim.Name, t.Node)
	}
	return err
}

// findBackup checks that the repository has a backup, and adds its warnings to the plan.
func findBackup(ctx context.Context, p *planner, c points.Copy) (backupcatalog.Found, error) {
	found, err := p.Repository.FindBackup(ctx, p.Namespace, c.Name(), c.ID)
	if err != nil {
		return found, fmt.Errorf("backup %s of %s: %w", c.ID, hostdirs.Describe(c.Name()), err)
	}
	for _, warning := range found.Warnings {
		p.ops.Warn("%s", warning)
	}
	return found, nil
}

// planBackup completes the step for a backup.
func planBackup(ctx context.Context, p *planner, step *restorerecord.Step) error {
	c := step.Copy
	found, err := findBackup(ctx, p, c)
	if err != nil {
		return err
	}
	want := found.Series.Claim.DeepCopy()
	if step.Claim != c.Claim { // the second claim does not belong to the application, which may delete its claims by their labels
		want.ObjectMeta = metav1.ObjectMeta{Name: step.Claim}
	}
	preferred := successorOf(ctx, p, c)
	for _, earlier := range p.plan.Steps { // pods that no template describes may need the claims of one node together
		if earlier.Copy.Node == c.Node && !isShunned(p, earlier.Target.Node) { // only the other claim's pods may tolerate the taint
			preferred = earlier.Target.Node
		}
	}
	if step.Target, err = p.ops.Target(ctx, want, p.Node, preferred); err != nil {
		return err
	}
	step.Request = restoreRequest(found.Series.Copy(found.Generation))
	return step.Target.Fit(c.Bytes)
}

func restoreRequest(backup points.Copy) claims.Transfer {
	return claims.Transfer{Kind: claims.Restore, Series: backup.Handle, Snapshot: backup.ID}
}

// successorOf returns the node of a backup or, if that was removed, the node to which another claim of the backup's point has gone
// from there. A Compose project needs all its claims on one node, also if they are restored one by one.
func successorOf(ctx context.Context, p *planner, c points.Copy) string {
	if removed, err := p.ops.Lost(ctx, c.Node); err != nil || !removed {
		return c.Node
	}
	point, _ := points.History{Points: p.History.Points}.Named(c.ID) // an unrecorded backup is in no point
	for _, other := range point.Copies {
		_, pv, err := p.ops.Local(ctx, other.Claim)
		if err == nil && other.Node == c.Node && claims.Home(pv) != c.Node && !isShunned(p, claims.Home(pv)) {
			return claims.Home(pv)
		}
	}
	return c.Node
}

// planSnapshot completes the step for a snapshot.
func planSnapshot(ctx context.Context, p *planner, step *restorerecord.Step) error {
	c := step.Copy
	if c.Snapshot == "" {
		return transfers.Refuse(transfers.Missing, "only node %s knows snapshot %s: `wherry volume list -A` shows its "+
			"VolumeSnapshotContent; create a VolumeSnapshot for that content first", c.Node, c.ID)
	}
	data, err := snapshots.Find(p.State, p.Namespace, c.Snapshot)
	if err != nil {
		return err
	}
	if !rollback.NodeReady(data.Node, p.State.Lookup) {
		return transfers.Refuse(transfers.NoData, "snapshot %s is on node %s, which is not ready: start that node, or choose another point",
			c.Snapshot, data.Node)
	}
	size := corev1.ResourceList{corev1.ResourceStorage: *data.Quantity()}
	if step.Target, err = p.ops.Target(ctx, bareClaim(p.Namespace, step.Claim, size), p.Node, data.Node); err != nil {
		return err
	}
	t := &step.Target
	switch {
	case t.Volume.UID != "":
		step.Request = claims.Transfer{Kind: claims.Revert, Content: data.Content}
		t.Node = data.Node
		err = data.CheckRevert(t.Volume)
	case t.Replicate:
		err = fmt.Errorf("claim %s is replicated, and has no volume yet: delete it, or choose another name with --as", step.Claim)
	default:
		step.Request = claims.Transfer{Kind: claims.Clone, Content: data.Content}
		err = cmp.Or(data.Fits(t.Volume), checkLostClass(p, t, data.Node))
	}
	if err != nil {
		return transfers.Refuse(transfers.WrongNode, "%w", err)
	}
	return nil
}

// checkLostClass refuses to take a snapshot's data to a node that any class keeps out, unless a person has named that node. A snapshot
// does not record the class of its claim, so checkLostClass also warns that a new claim loses the class's restriction.
func checkLostClass(p *planner, t *transfers.Target, from string) error {
	classes, err := store.List[*storagev1.StorageClass](p.State, "storageclasses.storage.k8s.io", "")
	classes = filter.Slice(classes, func(c *storagev1.StorageClass) bool {
		return c.Provisioner == claims.LocalDriver && len(c.AllowedTopologies) > 0
	})
	if err != nil || len(classes) == 0 {
		return err
	}
	if !p.exists(t.Claim.Name) {
		p.ops.Warn("claim %s gets the class %s: for the allowedTopologies of another class, create it yourself from the snapshot",
			t.Claim.Name, claims.LocalClass)
	}
	n, exists := p.State.Lookup(api.Key{Resource: "nodes", Name: t.Node}).(*corev1.Node)
	if p.Node != "" || t.Node == from || !exists {
		return nil
	}
	for _, class := range classes {
		if !claims.InTopology(class.AllowedTopologies, n) {
			return fmt.Errorf("the data cannot stay on node %s, and the class %s does not allow node %s: choose a node with --node",
				from, class.Name, t.Node)
		}
	}
	return nil
}

// bareClaim returns a claim for data whose former claim is unknown.
func bareClaim(namespace, name string, size corev1.ResourceList) *corev1.PersistentVolumeClaim {
	return &corev1.PersistentVolumeClaim{
		ObjectMeta: metav1.ObjectMeta{Namespace: namespace, Name: name},
		Spec: corev1.PersistentVolumeClaimSpec{
			AccessModes:      []corev1.PersistentVolumeAccessMode{corev1.ReadWriteOnce},
			StorageClassName: new(claims.LocalClass),
			Resources:        corev1.VolumeResourceRequirements{Requests: size},
		},
	}
}

// checkStep checks what all kinds of steps have in common.
func checkStep(ctx context.Context, p *planner, step restorerecord.Step) error {
	if err := cmp.Or(checkDatabaseGone(p, step.Target.Claim), checkUsers(ctx, p, step), checkTrash(ctx, p, step)); err != nil {
		return err
	}
	request := step.Request
	request.PartOf = "plan"
	if _, err := claims.Begin(step.Target.Volume, step.Target.Node, request); err != nil {
		return transfers.Refuse(transfers.Busy, "claim %s: %w", step.Claim, err)
	}
	if p.plan.Namespace != nil { // no quota or policy exists yet
		return nil
	}
	return p.ops.CheckClaim(ctx, step.Target, request)
}

// checkUsers notes the pods that a step stops, and refuses if one of them would not return.
func checkUsers(ctx context.Context, p *planner, step restorerecord.Step) error {
	if !step.Target.Replaces && !step.Request.Evict { // without data, pods are only waiting
		return nil
	}
	for _, workload := range p.workloads() {
		if u := rollback.RecordOf(workload).Update; u != nil && u.Undoing() && savedobjects.Uses(workload, step.Claim) {
			return transfers.Refuse(transfers.Busy,
				"%s is being rolled back: wait for the end, which `wherry status` reports if it is stuck", p.nameOf(workload))
		}
	}
	users, err := p.ops.Users(ctx, step.Claim)
	if err != nil {
		return err
	}
	users = slices.DeleteFunc(users, func(pod *corev1.Pod) bool { return pod.Spec.NodeName == "" || pod.DeletionTimestamp != nil })
	noteStops(p, users)
	return transfers.Movable(step.Claim, users, true)
}

func noteStops(p *planner, pods []*corev1.Pod) {
	for _, pod := range pods {
		if name := cmp.Or(pod.Labels[projects.ServiceLabel], pod.Name); !slices.Contains(p.plan.Stops, name) {
			p.plan.Stops = append(p.plan.Stops, name)
		}
	}
}

// checkTrash refuses a step that could not be undone.
func checkTrash(ctx context.Context, p *planner, step restorerecord.Step) error {
	if !step.Target.Replaces {
		return nil
	}
	_, pv, err := p.ops.Local(ctx, step.Claim)
	if err != nil {
		return err
	}
	why, err := p.ops.WhyNoTrash(ctx, pv)
	if err != nil || why == "" {
		return err
	}
	return transfers.Refuse(transfers.NoRoom, "the present data of claim %s would be lost, because node %s does not keep "+
		"deleted data (%s): remove that cause, restore under another name with --as, or delete the claim and its data first",
		step.Claim, claims.Home(pv), why)
}

// checkRoom refuses a plan unless each node has room for all the data that move to its trash.
func checkRoom(ctx context.Context, p *planner) error {
	needs := map[string]int64{}
	for _, step := range p.plan.Steps {
		t := step.Target
		if !t.Replaces || step.Request.Kind == claims.Undelete { // the new volume has been checked as a whole
			continue
		}
		limited, cancel := context.WithTimeout(ctx, transfers.NodeTimeout)
		size, _, err := p.Nodes.Measure(limited, claims.Home(t.Volume), t.Volume.Name)
		cancel()
		if err != nil {
			return fmt.Errorf("measure claim %s: %w", step.Claim, err)
		}
		needs[t.Node] += min(size, claims.Bytes(t.Volume.Spec.Capacity.Storage()))
	}
	for _, node := range slices.Sorted(maps.Keys(needs)) {
		if err := p.ops.CheckNode(ctx, node, transfers.Demand{Bytes: needs[node]}); err != nil {
			return fmt.Errorf("the present data could not be kept beside the restored data: %w; free space there, or first use "+
				"`wherry volume move`", err)
		}
	}
	return nil
}
