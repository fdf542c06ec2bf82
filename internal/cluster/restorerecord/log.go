package restorerecord

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/cluster/backupcatalog"
	"github.com/wherry-project/wherry/internal/cluster/record"
	"github.com/wherry-project/wherry/internal/store"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
	"github.com/wherry-project/wherry/internal/volumestate/hostdirs"
	"github.com/wherry-project/wherry/internal/volumestate/points"
	"github.com/wherry-project/wherry/internal/volumestate/transfers"
)

const (
	// maxOpen and maxClosed limit the restores of a namespace.
	maxOpen   = 16
	maxClosed = 32
	// maxBytes limits a record to which a restore is added.
	maxBytes = 2 << 20
)

// Log has the restores of a namespace, the oldest first.
type Log struct {
	Namespace string
	Restores  []*Restore

	revision uint64
}

// Load returns a private copy of a namespace's log.
func Load(snap *store.Snapshot, namespace string) (*Log, error) {
	restores, revision, err := record.Read[[]*Restore](snap, api.Key{Resource: Resource, Name: namespace})
	return &Log{Namespace: namespace, Restores: restores, revision: revision}, err
}

// Save stores the log, together with further changes. It fails with ErrConflict if the log has changed since Load.
func (l *Log) Save(ctx context.Context, st store.Store, more ...store.Change) error {
	key := api.Key{Resource: Resource, Name: l.Namespace}
	unchanged := store.Cond{Absent: l.revision == 0, Revision: l.revision}
	change, err := record.Put(key, l.Restores, unchanged)
	if err != nil {
		return err
	}
	if len(l.Restores) == 0 {
		change = store.Change{Op: store.Delete, Key: key, If: unchanged}
	}
	_, err = st.Commit(ctx, store.Command{Changes: append(more, change)})
	if _, conflict := errors.AsType[*store.CompareError](err); conflict {
		return apierr.Conflict("restores", l.Namespace, err)
	}
	return err
}

// Find returns the newest restore that matches, or nil.
func (l *Log) Find(match func(*Restore) bool) *Restore {
	for _, r := range slices.Backward(l.Restores) {
		if match(r) {
			return r
		}
	}
	return nil
}

// Predecessor returns the lost namespace whose objects a restore has given to the present namespace, or "". It reports whether
// that restore has succeeded.
func (l *Log) Predecessor(present types.UID) (types.UID, bool) {
	r := l.Find(func(r *Restore) bool { return r.Plan.Predecessor != "" && r.Plan.NamespaceUID == present })
	if r == nil || present == "" {
		return "", false
	}
	return r.Plan.Predecessor, r.Phase == Done
}

// Destination returns the node on which a directory has last been restored under its own path, or "".
func (l *Log) Destination(d hostdirs.Directory) string {
	for _, r := range slices.Backward(l.Restores) {
		for _, step := range r.Plan.Steps {
			if step.Done && step.Copy.Name() == d.String() && step.Directory.Path == d.Path {
				return step.Target.Node
			}
		}
	}
	return ""
}

// Place returns a copy of replaced data with the batch and the time of their restore, if the log has that restore. So the data
// that a restore has replaced are one point, however long it took.
func (l *Log) Place(c points.Copy) points.Copy {
	for _, r := range slices.Backward(l.Restores) {
		i := slices.IndexFunc(r.Plan.Steps, func(step Step) bool { return step.Replaced == c.Stamp })
		if i < 0 {
			continue
		}
		c.Batch = r.Point()
		c.Time = r.Began
		if interim := r.Plan.Steps[i].Interim; !interim.IsZero() {
			c.Batch = r.ID
			c.Time = interim
		}
		break
	}
	return c
}

// Fences reports whether a restore keeps pods from starting on a volume.
func (l *Log) Fences(v *corev1.PersistentVolume) bool {
	return l.Find(func(r *Restore) bool { return slices.Contains(r.Fences(), v.Spec.ClaimRef.Name) }) != nil
}

// Misfenced returns the local volumes and the namespace whose fences are missing or obsolete, as copies with the right fences.
func (l *Log) Misfenced(snap *store.Snapshot) ([]api.Object, error) {
	all, err := store.List[*corev1.PersistentVolume](snap, "persistentvolumes", "")
	var corrected []api.Object
	for _, v := range all {
		ref := v.Spec.ClaimRef
		if ref != nil && ref.Namespace == l.Namespace && claims.LocalNode(v) != "" && claims.Fenced(v) != l.Fences(v) {
			corrected = append(corrected, claims.WithFence(v, l.Fences(v)))
		}
	}
	namespace, exists := snap.Lookup(api.Key{Resource: "namespaces", Name: l.Namespace}).(*corev1.Namespace)
	recovery, _, unreadable := record.Read[backupcatalog.Recovery](snap, backupcatalog.RecoveryKey)
	if !exists || unreadable != nil {
		return corrected, errors.Join(err, unreadable)
	}
	if next := hostdirs.WithFences(namespace, append(recovery.Fences(l.Namespace), l.fencedDirectories()...)); next != nil {
		corrected = append(corrected, next)
	}
	return corrected, err
}

func (l *Log) fencedDirectories() (fences []hostdirs.Directory) {
	for _, r := range l.Restores {
		for _, name := range r.Fences() {
			if d, isDirectory := hostdirs.Parse(name); isDirectory {
				fences = append(fences, d)
			}
		}
	}
	return fences
}

// maxConflicts limits the attempts to change a log that the leader is changing.
const maxConflicts = 20

// Change changes the log of a namespace, and retries on conflict. It writes nothing if the log stays the same.
func Change(ctx context.Context, st store.Store, namespace string, dryRun bool, change func(*Log) error) error {
	for conflicts := 0; ; conflicts++ {
		snap, err := st.Snapshot(ctx, store.At{Level: store.Linearizable})
		if err != nil {
			return err
		}
		log, err := Load(snap, namespace)
		if err != nil {
			return err
		}
		if err := change(log); err != nil || dryRun {
			return err
		}
		if before, err := Load(snap, namespace); err != nil || reflect.DeepEqual(before, log) {
			return err
		}
		if err := log.Save(ctx, st); !errors.Is(err, apierr.ErrConflict) || conflicts == maxConflicts {
			return err
		}
	}
}

// Add adds a restore. It replaces the failed and stuck restores of the same claims or objects, and takes their fences over, so that
// no pod starts in between. After an error the log must not be saved.
func (l *Log) Add(next *Restore) error {
	open := 0
	for _, r := range l.Restores {
		switch {
		case r.Closed():
		case !r.overlaps(next.Plan):
			open++
		case r.Running() && r.Problem == "":
			return transfers.Refuse(transfers.Busy, "another restore of these claims or objects is running: wait for its end, or run %s",
				l.offerCancel())
		case next.settles(r):
			next.succeed(r)
		default:
			next.Plan.Warnings = append(next.Plan.Warnings, "the pods stay stopped, because this is only a part of an "+
				"unfinished restore: afterwards repeat that restore, or run "+l.offerCancel())
			r.Mixed = true
			open++
		}
	}
	text, err := json.Marshal(append(slices.Clone(l.Restores), next))
	switch {
	case err != nil:
		return err
	case open >= maxOpen:
		return transfers.Refuse(transfers.Busy, "namespace %s has %d unfinished restores: wait for their end, or run %s",
			l.Namespace, open, l.offerCancel())
	case len(text) > maxBytes:
		return transfers.Refuse(transfers.Busy, "the restore has too many claims: restore some of them by their names first")
	}
	l.Restores = append(l.Restores, next)
	return nil
}

// offerCancel returns the command that ends the namespace's unfinished restores, with its warning.
func (l *Log) offerCancel() string {
	return fmt.Sprintf("`wherry -n %s restore --cancel`%s", l.Namespace, points.MixtureWarning)
}

// undoes reports whether r returns to the point before another restore.
func (r *Restore) undoes(former *Restore) bool {
	if len(r.Plan.Steps) == 0 {
		return r.Plan.Source.Restore == former.Point()
	}
	return r.Plan.Steps[0].Copy.Batch == former.Point()
}

// settles reports whether the pods of an unfinished restore may start when r has ended.
func (r *Restore) settles(former *Restore) bool {
	if len(former.Fences()) == 0 {
		return true
	}
	undoes := r.undoes(former)
	for _, step := range former.Plan.Steps {
		needsData := !step.Done
		if undoes {
			changed := step.Failure == "" || !step.Interim.IsZero() // by that restore, or by the one that it continues
			needsData = changed && step.Target.Replaces
		}
		if needsData && !slices.Contains(r.Plan.Names(), step.Name()) {
			return false
		}
	}
	// Without objects of its own, r would leave the newer version on the data that have returned.
	return undoes || len(former.Plan.Update) == 0 || len(r.Plan.Returning()) > 0
}

// succeed makes r take the place of an unfinished restore.
func (r *Restore) succeed(former *Restore) {
	for _, claim := range former.Fences() {
		if !slices.Contains(r.Names(), claim) {
			r.Inherited = append(r.Inherited, claim)
			if !r.undoes(former) {
				r.Plan.Warnings = append(r.Plan.Warnings, hostdirs.Describe(claim)+" stays as an unfinished restore has left it")
			}
		}
	}
	if former.Mixed && !r.undoes(former) {
		r.Continues = former.Point()
		for _, step := range former.Plan.Steps {
			if i := slices.Index(r.Plan.Names(), step.Name()); i >= 0 && step.Done {
				r.Plan.Steps[i].Interim = step.Copy.Time
			} else if i >= 0 {
				r.Plan.Steps[i].Interim = step.Interim
			}
		}
	}
	r.Mixed = r.Mixed || former.Mixed
	former.Enter(Dismissed, r.Began)
	former.Problem = "another restore has replaced it"
}

// Expire removes the closed restores whose replaced data have left the trash, and the oldest beyond a limit. It returns the changes
// that remove their objects.
func (l *Log) Expire(snap *store.Snapshot, now time.Time) (changes []store.Change) {
	closed := 0
	for i, r := range slices.Backward(slices.Clone(l.Restores)) {
		isNeeded := l.Find(func(other *Restore) bool {
			return other.Continues == r.ID || other.Running() && other.Plan.Source.Restore == r.ID
		}) != nil
		if !r.Closed() || isNeeded {
			continue
		}
		closed++
		if closed <= maxClosed && now.Sub(r.Since) < claims.KeepDeleted {
			continue
		}
		l.Restores = slices.Delete(l.Restores, i, i+1)
		changes = append(changes, DropReplaced(snap, r.ID)...)
	}
	return changes
}
