// Package history has the catalog of restore points, and serves wherry.v1.History. The catalog is derived: backups and snapshots are
// recorded in the state, and the nodes describe the rest. So it is never written, and a restored state has it at once.
package history

import (
	"cmp"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/cluster"
	"github.com/wherry-project/wherry/internal/cluster/backupcatalog"
	"github.com/wherry-project/wherry/internal/cluster/record"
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
}

// isFormer reports whether a namespace is not the present one. The points of a deleted namespace are all former.
func (c catalog) isFormer(uid types.UID) bool { return c.present == nil || c.present.GetUID() != uid }

// points returns the points that have data, the newest first.
func (c catalog) points() ([]points.Point, error) {
	copies, err := c.snapshots()
	if err != nil {
		return nil, err
	}
	known := byID(copies)
	for _, found := range c.onNodes {
		if _, repeated := known[found.ID]; !repeated && !c.isInUse(found) {
			known[found.ID] = found
			copies = append(copies, found)
		}
	}
	return points.Group(append(copies, c.backedUp()...), c.states()), nil
}

// byID returns the first copy with each ID.
func byID(copies []points.Copy) map[string]points.Copy {
	found := map[string]points.Copy{}
	for _, c := range slices.Backward(copies) {
		found[c.ID] = c
	}
	return found
}

// isInUse reports whether a copy is the present data of a claim, or is about to be.
func (c catalog) isInUse(found points.Copy) bool {
	v, exists := c.snap.Lookup(api.Key{Resource: "persistentvolumes", Name: found.Handle}).(*corev1.PersistentVolume)
	if found.Form != points.Volume || !exists {
		return false
	}
	hasRole := claims.Home(v) == found.Node || slices.Contains(claims.CopiesOf(v), found.Node)
	claim := claims.ClaimOf(v, func(namespace, name string) *corev1.PersistentVolumeClaim {
		claim, _ := c.snap.Lookup(api.Key{Resource: claimsResource, Namespace: namespace, Name: name}).(*corev1.PersistentVolumeClaim)
		return claim
	})
	return hasRole && (claim != nil || claims.TransferOf(v).Active())
}

// snapshots returns the VolumeSnapshots that can be restored. The state vouches for them, so they need no stamp.
func (c catalog) snapshots() ([]points.Copy, error) {
	list, err := snapshots.List(c.snap, c.namespace)
	if err != nil || c.present == nil {
		return nil, err
	}
	onNodes := byID(c.onNodes)
	var copies []points.Copy
	for _, snapshot := range list {
		data, err := snapshots.Find(c.snap, c.namespace, snapshot.Name)
		if err != nil { // status reports a snapshot that has failed or is lost
			continue
		}
		id := points.IDOf(data.Node, points.Snapshot, data.ID)
		described := onNodes[id]
		next := points.Copy{
			ID:           id,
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

// backedUp returns the backups of the namespace's claims, as the leaders have recorded them.
func (c catalog) backedUp() []points.Copy {
	if c.backups == nil {
		return nil
	}
	var copies []points.Copy
	for _, e := range c.backups.Claims() {
		if e.Claim.Namespace != c.namespace {
			continue
		}
		for _, g := range e.Generations {
			next := points.Copy{
				ID:           g.ID,
				Namespace:    c.namespace,
				NamespaceUID: e.NamespaceUID,
				Claim:        e.Claim.Name,
				Form:         points.Backup,
				Reason:       reasonOf(g),
				Node:         e.Node,
				Handle:       e.Name,
				Time:         g.Time,
				Descent:      claims.Descent{Generation: g.Stamp},
				Images:       g.Images,
				Bytes:        g.Bytes,
				Capacity:     claims.Bytes(e.Claim.Spec.Resources.Requests.Storage()),
				Inconsistent: !g.Consistent,
			}
			if !g.Due.IsZero() {
				next.Batch = g.Due.UTC().Format(time.RFC3339)
			}
			copies = append(copies, next)
		}
	}
	return copies
}

func reasonOf(g backupcatalog.Generation) points.Reason {
	if g.Requested {
		return points.Requested
	}
	return points.Scheduled
}

// states returns the backups of the state, the oldest first.
func (c catalog) states() []points.State {
	if c.backups == nil {
		return nil
	}
	var states []points.State
	for _, g := range c.backups.State().Generations {
		states = append(states, points.State{ID: g.ID, Time: g.Time, Reason: reasonOf(g)})
	}
	return states
}

// withObjectsAlone adds a point for each backup of the state that has the present namespace, and belongs to none of the points.
func (c catalog) withObjectsAlone(all []points.Point) []points.Point {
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
