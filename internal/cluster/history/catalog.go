// Package history has the catalog of restore points, and serves wherry.v1.History. The catalog is derived: backups and snapshots are
// recorded in the state, and the nodes describe the rest. So it is never written, and a restored state has it at once.
package history

import (
	"cmp"
	"slices"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/cluster"
	"github.com/wherry-project/wherry/internal/cluster/backupcatalog"
	"github.com/wherry-project/wherry/internal/cluster/record"
	"github.com/wherry-project/wherry/internal/cluster/restorerecord"
	"github.com/wherry-project/wherry/internal/cluster/updatepoints"
	"github.com/wherry-project/wherry/internal/store"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
	"github.com/wherry-project/wherry/internal/volumestate/points"
	"github.com/wherry-project/wherry/internal/volumestate/rollback"
	"github.com/wherry-project/wherry/internal/volumestate/snapshots"
)

// Lineage is cluster.Lineage, and also says whether a person has chosen the time of the recovery.
func Lineage(snap *store.Snapshot) (points.Lineage, error) {
	lineage, err := cluster.Lineage(snap)
	if err != nil {
		return points.Lineage{}, err
	}
	recovery, _, err := record.Read[backupcatalog.Recovery](snap, backupcatalog.RecoveryKey)
	lineage.Dated = !recovery.At.IsZero()
	return lineage, err
}

// catalog has what is known about the copies in one namespace, and in the former namespaces with its name.
type catalog struct {
	snap      *store.Snapshot
	namespace string
	// present is nil if no namespace has the name now.
	present api.Object
	// backups is nil if backups are not configured.
	backups *backupcatalog.Catalog
	// onNodes has the verified copies of the namespace.
	onNodes []points.Copy
	// key verifies the stamps.
	key      []byte
	restores *restorerecord.Log
	updates  *updatepoints.Log
}

// newCatalog returns the catalog of a namespace, without the copies on the nodes.
func newCatalog(snap *store.Snapshot, namespace string) (catalog, error) {
	c := catalog{snap: snap, namespace: namespace, present: snap.Lookup(api.Key{Resource: "namespaces", Name: namespace})}
	lineage, err := cluster.Lineage(snap)
	if err != nil {
		return c, err
	}
	c.key = lineage.Key
	if c.restores, err = restorerecord.Load(snap, namespace); err != nil {
		return c, err
	}
	if c.updates, err = updatepoints.Load(snap, namespace); err != nil {
		return c, err
	}
	c.backups, err = backupcatalog.Load(snap)
	return c, err
}

// nodes returns the names of all nodes.
func (c *catalog) nodes() []string {
	var names []string
	for r := range c.snap.Scan("nodes", "", api.Key{}) {
		names = append(names, r.Name)
	}
	return names
}

// add adds a node's verified copies, as far as they belong to the namespace.
func (c *catalog) add(copies []points.Copy) {
	for _, found := range copies {
		if found.Namespace != c.namespace {
			continue
		}
		if found.Reason == points.BeforeRestore {
			found = c.restores.Place(found)
		}
		c.onNodes = append(c.onNodes, found)
	}
}

// history returns all points, for a request about a subject.
func (c *catalog) history(subject api.Key) (points.History, error) {
	all, err := c.points()
	if err != nil {
		return points.History{}, err
	}
	h := points.History{Points: c.withObjectsAlone(c.withReplacedObjects(all)), Present: map[string]types.UID{}}
	if c.present != nil {
		h.Namespace = c.present.GetUID()
		h.Predecessor, _ = c.restores.Predecessor(h.Namespace)
	}
	present, err := store.List[*corev1.PersistentVolumeClaim](c.snap, claimsResource, c.namespace)
	if err != nil {
		return points.History{}, err
	}
	for _, claim := range present {
		h.Present[claim.Name] = claim.UID
	}
	if c.backups != nil {
		for _, e := range c.backups.Directories() {
			if e.Current() && e.Namespace() == c.namespace {
				h.Present[e.DataName()] = ""
			}
		}
	}
	h.Wanted, err = claimsOf(c.snap, subject)
	return h, err
}

// withReplacedObjects adds the objects that restores have replaced to the points of their data, or as points of their own.
func (c *catalog) withReplacedObjects(all []points.Point) []points.Point {
	for _, r := range c.restores.Restores {
		if !restorerecord.HasReplaced(c.snap, r.ID) {
			continue
		}
		objects := points.State{ID: r.ID, Time: r.Began, Reason: points.BeforeRestore}
		if i := slices.IndexFunc(all, func(p points.Point) bool { return len(p.Copies) > 0 && p.Copies[0].Batch == r.ID }); i >= 0 {
			all[i].Objects = objects
		} else if !slices.ContainsFunc(r.Plan.Steps, func(step restorerecord.Step) bool { return step.Target.Replaces }) {
			all = append(all, points.Point{Reason: points.BeforeRestore, NamespaceUID: r.Plan.NamespaceUID, Objects: objects})
		}
	}
	points.Sort(all)
	return all
}

// isFormer reports whether a namespace is not the present one. The points of a deleted namespace are all former.
func (c *catalog) isFormer(uid types.UID) bool { return c.present == nil || c.present.GetUID() != uid }

// points returns the points that have data, the newest first.
func (c *catalog) points() ([]points.Point, error) {
	copies, err := c.snapshots()
	if err != nil {
		return nil, err
	}
	recorded := len(copies)
	known := byLocation(copies)
	for _, found := range c.onNodes {
		if _, repeated := known[locationOf(found)]; !repeated && !c.isInUse(found) {
			known[locationOf(found)] = found
			copies = append(copies, found)
		}
	}
	for i := range copies {
		copies[i] = c.updates.Place(copies[i])
	}
	backups := c.backedUp()
	states := c.states()
	lengthenSharedIDs(copies[recorded:], slices.Concat(copies, backups), states)
	all := points.Group(append(copies, backups...), states)
	for i, p := range all {
		if p.Reason == points.BeforeUpdate {
			all[i].Objects = c.updates.Objects(p.Copies[0].Batch)
		}
	}
	return all, nil
}

// lengthenSharedIDs gives each reported copy its long ID if another copy or a state has the same short ID. Otherwise a node could
// make the ID of any point ambiguous. all includes reported.
func lengthenSharedIDs(reported, all []points.Copy, states []points.State) {
	uses := map[string]int{}
	for _, c := range all {
		uses[c.ID]++
	}
	for _, state := range states {
		uses[state.ID]++
	}
	for i, c := range reported {
		if uses[c.ID] > 1 {
			reported[i].ID = points.LongIDOf(c.Node, c.Form, c.Handle)
		}
	}
}

// location identifies a copy on a node. Unlike the copy's ID, no other node can take it.
type location struct {
	node   string
	form   points.Form
	handle string
}

func locationOf(c points.Copy) location {
	return location{node: c.Node, form: c.Form, handle: c.Handle}
}

// byLocation returns the first copy at each location.
func byLocation(copies []points.Copy) map[location]points.Copy {
	found := map[location]points.Copy{}
	for _, c := range slices.Backward(copies) {
		found[locationOf(c)] = c
	}
	return found
}

// isInUse reports whether a copy is the present data of a claim, or is about to be.
func (c *catalog) isInUse(found points.Copy) bool {
	v, exists := c.snap.Lookup(api.Key{Resource: "persistentvolumes", Name: found.Handle}).(*corev1.PersistentVolume)
	if found.Form != points.Volume || !exists {
		return false
	}
	hasRole := claims.Home(v) == found.Node || slices.Contains(claims.CopiesOf(v), found.Node)
	return hasRole && (claimOf(c.snap, v) != nil || claims.TransferOf(v).Active())
}

// claimOf returns the claim to which a volume is bound, or nil.
func claimOf(snap *store.Snapshot, v *corev1.PersistentVolume) *corev1.PersistentVolumeClaim {
	return claims.ClaimOf(v, func(namespace, name string) *corev1.PersistentVolumeClaim {
		claim, _ := snap.Lookup(api.Key{Resource: claimsResource, Namespace: namespace, Name: name}).(*corev1.PersistentVolumeClaim)
		return claim
	})
}

// snapshots returns the VolumeSnapshots that can be restored. The state vouches for them, so they need no stamp.
func (c *catalog) snapshots() ([]points.Copy, error) {
	list, err := snapshots.List(c.snap, c.namespace)
	if err != nil || c.present == nil {
		return nil, err
	}
	onNodes := byLocation(c.onNodes)
	var copies []points.Copy
	for _, snapshot := range list {
		data, err := snapshots.Find(c.snap, c.namespace, snapshot.Name)
		if err != nil { // status reports a snapshot that has failed or is lost
			continue
		}
		described := onNodes[location{node: data.Node, form: points.Snapshot, handle: data.ID}]
		next := points.Copy{
			ID:           points.IDOf(data.Node, points.Snapshot, data.ID),
			Namespace:    c.namespace,
			NamespaceUID: c.present.GetUID(),
			Claim:        cmp.Or(snapshots.ClaimOf(snapshot), described.Claim),
			Form:         points.Snapshot,
			Reason:       points.Requested,
			Node:         data.Node,
			Handle:       data.ID,
			Snapshot:     snapshot.Name,
			Time:         data.Time,
			Descent:      described.Descent,
			Images:       described.Images,
			Bytes:        described.Bytes,
			Capacity:     data.Size,
		}
		if workload := snapshot.Annotations[rollback.SnapshotOf]; workload != "" {
			next.Reason = points.BeforeUpdate
			next.Batch = workload
		}
		if next.Claim != "" {
			copies = append(copies, next)
		}
	}
	return copies, nil
}

// backedUp returns the backups of the namespace's claims and directories, as the leaders have recorded them.
func (c *catalog) backedUp() []points.Copy {
	if c.backups == nil {
		return nil
	}
	var copies []points.Copy
	for _, e := range c.backups.Data() {
		if e.Namespace() != c.namespace {
			continue
		}
		for _, g := range e.Generations {
			copies = append(copies, e.Copy(g))
		}
	}
	return copies
}

// states returns the backups of the state, the oldest first.
func (c *catalog) states() []points.State {
	if c.backups == nil {
		return nil
	}
	var states []points.State
	for _, g := range c.backups.State().Generations {
		states = append(states, points.State{ID: g.ID, Time: g.Time, Reason: g.Reason()})
	}
	return states
}

// withObjectsAlone adds a point for each backup of the state that has the present namespace, and belongs to none of the points.
func (c *catalog) withObjectsAlone(all []points.Point) []points.Point {
	if c.present == nil {
		return all
	}
	used := map[string]bool{}
	for _, p := range all {
		used[p.Objects.ID] = true
	}
	for _, state := range c.states() {
		if !used[state.ID] && state.Time.After(c.present.GetCreationTimestamp().Time) {
			all = append(all, points.Point{Reason: state.Reason, NamespaceUID: c.present.GetUID(), Objects: state})
		}
	}
	points.Sort(all)
	return all
}
