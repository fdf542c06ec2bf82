// Package updatepoints makes the restore point before services of a Compose project get other images: snapshots of their claims,
// copies of their directories, and their objects. Package restorer returns to it as to any other point.
//
// Invariants: a point counts only once its record is complete, and every copy expires by itself, so a caller may die at any time.
package updatepoints

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"strings"
	"time"

	"k8s.io/apimachinery/pkg/types"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/projects"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/cluster/record"
	"github.com/wherry-project/wherry/internal/cluster/restorerecord"
	"github.com/wherry-project/wherry/internal/reconcile"
	"github.com/wherry-project/wherry/internal/store"
	"github.com/wherry-project/wherry/internal/volumestate/hostdirs"
	"github.com/wherry-project/wherry/internal/volumestate/points"
	"github.com/wherry-project/wherry/internal/volumestate/rollback"
)

// resource has the record of each namespace, under its name.
const resource = "updatepoints.internal.wherry"

// The names of a point's copies have its ID after these prefixes: in rollback.SnapshotOf, and on the node of a directory.
const (
	snapshotPrefix  = "point/"
	directoryPrefix = "update-"
)

// Log is the record of a namespace.
type Log struct {
	NamespaceUID types.UID `json:"namespaceUID"`
	// Points has the oldest point first.
	Points []point `json:"points,omitempty"`
	// Removed has the services that `down` has removed, by name.
	Removed map[string]removed `json:"removed,omitempty"`

	namespace string
	revision  uint64
}

type point struct {
	ID   string    `json:"id"`
	Time time.Time `json:"time"`
	// Updated has the names of the workloads that were to get other images.
	Updated     []string             `json:"updated"`
	Claims      []string             `json:"claims,omitempty"`
	Directories []hostdirs.Directory `json:"directories,omitempty"`
	Complete    bool                 `json:"complete,omitempty"`
}

// removed names the stored objects of the workload with a UID.
type removed struct {
	ID  string    `json:"id"`
	UID types.UID `json:"uid"`
}

func (p point) snapshotName(claim string) string { return claim + "-update-" + strings.ToLower(p.ID) }

func (p point) copyName(index int) string { return restorerecord.StepID(directoryPrefix+p.ID, index) }

// ProjectOf returns the project that an administrator has started in a namespace, or "".
func ProjectOf(snap *store.Snapshot, namespace string) string {
	obj := snap.Lookup(api.Key{Resource: "namespaces", Name: namespace})
	if obj == nil {
		return ""
	}
	return cmp.Or(obj.GetAnnotations()[projects.ProjectLabel], obj.GetLabels()[projects.ProjectLabel])
}

func read(snap *store.Snapshot, namespace string) (*Log, error) {
	l, revision, err := record.Read[Log](snap, api.Key{Resource: resource, Name: namespace})
	l.namespace = namespace
	l.revision = revision
	return &l, err
}

// Load returns a private copy of a namespace's record, without what is outdated.
func Load(snap *store.Snapshot, namespace string) (*Log, error) {
	l, err := read(snap, namespace)
	if err != nil {
		return nil, err
	}
	var uid types.UID
	if present, exists := snap.Get(api.Key{Resource: "namespaces", Name: namespace}); exists {
		uid = types.UID(present.UID)
	}
	if uid != l.NamespaceUID { // the name may have passed to another owner
		l = &Log{NamespaceUID: uid, namespace: namespace, revision: l.revision}
	}
	maps.DeleteFunc(l.Removed, func(name string, r removed) bool {
		return slices.ContainsFunc(workloadResources, func(resource string) bool {
			successor, exists := snap.Get(api.Key{Resource: resource, Namespace: namespace, Name: name})
			return exists && successor.UID != string(r.UID)
		})
	})
	_, err = l.drop(snap, func(p point) bool { return time.Since(p.Time) >= rollback.KeepSnapshots })
	return l, err
}

// drop removes and returns the matching points, unless a restore still needs them.
func (l *Log) drop(snap *store.Snapshot, match func(point) bool) (dropped []point, _ error) {
	restores, err := restorerecord.Load(snap, l.namespace)
	if err != nil {
		return nil, err
	}
	var retained []point
	for _, p := range l.Points {
		needed := restores.Find(func(r *restorerecord.Restore) bool { return !r.Closed() && r.Plan.Source.Restore == p.ID }) != nil
		if match(p) && !needed {
			dropped = append(dropped, p)
		} else {
			retained = append(retained, p)
		}
	}
	l.Points = retained
	return dropped, nil
}

// ids returns the IDs under which the record has objects.
func (l *Log) ids() (ids []string) {
	for _, p := range l.Points {
		ids = append(ids, p.ID)
	}
	for _, r := range l.Removed {
		ids = append(ids, r.ID)
	}
	return ids
}

// save stores the record with further changes, and removes the objects that it no longer names.
func (l *Log) save(ctx context.Context, st store.Store, snap *store.Snapshot, changes ...store.Change) error {
	stored, err := read(snap, l.namespace)
	if err != nil || len(stored.ids())+len(l.ids()) == 0 {
		return err
	}
	for _, id := range stored.ids() {
		if !slices.Contains(l.ids(), id) {
			changes = append(changes, restorerecord.DropReplaced(snap, id)...)
		}
	}
	write, err := record.Put(api.Key{Resource: resource, Name: l.namespace}, l, store.Cond{Absent: l.revision == 0, Revision: l.revision})
	if err != nil {
		return err
	}
	if len(l.ids()) == 0 {
		write = store.Change{Op: store.Delete, Key: write.Key, If: write.If}
	}
	_, err = st.Commit(ctx, store.Command{Changes: append(changes, write)})
	if _, conflict := errors.AsType[*store.CompareError](err); conflict {
		return apierr.Conflict("restore points", l.namespace, err)
	}
	return err
}

// change edits the record of a namespace, and retries on conflict. edit returns further changes.
func change(ctx context.Context, st store.Store, namespace string, edit func(*store.Snapshot, *Log) ([]store.Change, error)) error {
	const maxConflicts = 20
	for conflicts := 0; ; conflicts++ {
		snap, err := st.Snapshot(ctx, store.At{Level: store.Linearizable})
		if err != nil {
			return err
		}
		l, err := Load(snap, namespace)
		if err != nil {
			return err
		}
		changes, err := edit(snap, l)
		if err != nil {
			return err
		}
		if err := l.save(ctx, st, snap, changes...); !errors.Is(err, apierr.ErrConflict) || conflicts == maxConflicts {
			return err
		}
	}
}

// Place returns a copy with the reason, the batch and the time of its point. The copies of an incomplete or expired point are mere
// data. Other copies stay as they are.
func (l *Log) Place(c points.Copy) points.Copy {
	id, isOurs := strings.CutPrefix(c.Batch, snapshotPrefix)
	if c.Directory != "" {
		id, isOurs = strings.CutPrefix(c.Handle, directoryPrefix)
		id, _, _ = strings.Cut(id, "-")
	}
	if !isOurs {
		return c
	}
	c.Batch = id
	c.Reason = points.Unclaimed
	if objects := l.Objects(id); objects.ID != "" {
		c.Reason = points.BeforeUpdate
		c.Time = objects.Time
	}
	return c
}

// Objects returns the objects of the complete point with an ID, or the zero value.
func (l *Log) Objects(id string) points.State {
	for _, p := range l.Points {
		if p.ID == id && p.Complete {
			return points.State{ID: id, Time: p.Time, Reason: points.BeforeUpdate}
		}
	}
	return points.State{}
}

// Latest returns the ID of the point before a workload's last update, or "".
func (l *Log) Latest(workload string) string {
	for _, p := range slices.Backward(l.Points) {
		if p.Complete && slices.Contains(p.Updated, workload) {
			return p.ID
		}
	}
	return ""
}

// Controller returns the controller that removes from the records what Load leaves out.
func Controller(st store.Store) reconcile.Controller {
	recorded := func(e store.Event, s *store.Snapshot) []reconcile.Key {
		namespace := cmp.Or(e.Key().Namespace, e.Key().Name)
		if _, exists := s.Get(api.Key{Resource: resource, Name: namespace}); !exists {
			return nil
		}
		return []reconcile.Key{{Name: namespace}}
	}
	c := reconcile.Controller{Name: "update-points", Workers: 1}
	for _, name := range append([]string{resource, "namespaces"}, workloadResources...) {
		c.Inputs = append(c.Inputs, reconcile.Input{Resource: name, Keys: recorded})
	}
	c.Reconcile = func(ctx context.Context, snap *store.Snapshot, key reconcile.Key) (time.Duration, error) {
		stored, err := read(snap, key.Name)
		if err != nil || stored.revision == 0 {
			return 0, err
		}
		l, err := Load(snap, key.Name)
		if err != nil || len(l.ids()) == len(stored.ids()) {
			return time.Hour, err
		}
		return time.Hour, l.save(ctx, st, snap)
	}
	return c
}
