package restorer

import (
	"cmp"
	"context"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/podspec"
	"github.com/wherry-project/wherry/internal/cluster/restorerecord"
	"github.com/wherry-project/wherry/internal/volumestate/rollback"
)

// request asks the engine of automatic rollbacks for a step.
func (a *attempt) request(ctx context.Context, w rollback.Workload, verb rollback.Verb, subject string) error {
	next := w.DeepCopyObject().(api.Object)
	next.GetAnnotations()[rollback.RequestAnnotation] = rollback.Request(verb, subject) // the record is an annotation too
	_, err := a.write.Update(ctx, next)
	return err
}

func hasRequest(w rollback.Workload) bool {
	return w.GetAnnotations()[rollback.RequestAnnotation] != ""
}

// proceed lets a restored template run, which the engine would take for a downgrade, or for a version that has failed.
func (a *attempt) proceed(ctx context.Context, w rollback.Workload, subject string) error {
	if subject == "" || hasRequest(w) {
		return nil
	}
	if rollback.RecordOf(w).Data {
		return a.request(ctx, w, rollback.Proceed, subject)
	}
	next := w.DeepCopyObject().(api.Object)
	delete(next.GetAnnotations(), podspec.RolledBack)
	_, err := a.write.Update(ctx, next)
	return err
}

// undone returns the workload of Plan.Undo, and its update unless that has ended. It reports whether the workload exists.
func (a *attempt) undone() (rollback.Workload, *rollback.Update, bool) {
	w, exists := rollback.Of(a.snap.Lookup(a.Plan.Update[0].Key))
	if !exists {
		return w, nil, false
	}
	if u := rollback.RecordOf(w).Undoable(); u != nil && u.ID == a.Plan.Undo {
		return w, u, true
	}
	return w, nil, true
}

// requestUndo hands the restore to the engine.
func (a *attempt) requestUndo(ctx context.Context) error {
	if w, update, _ := a.undone(); update != nil && !update.Undoing() {
		if err := restorerecord.KeepReplaced(ctx, a.Store, a.ID, w.Key(), w.Object); err != nil {
			return err
		}
		if err := a.request(ctx, w, rollback.Revert, update.ID); err != nil {
			if isFinal(err) {
				a.end(restorerecord.Failed, err.Error())
			}
			return err
		}
	}
	a.enter(restorerecord.Undoing)
	return nil
}

// awaitUndo follows the engine.
func (a *attempt) awaitUndo() error {
	w, update, exists := a.undone()
	if !exists {
		a.end(restorerecord.Dismissed, a.Plan.Update[0].Name+" was deleted")
		return nil
	}
	record := rollback.RecordOf(w)
	switch {
	case hasRequest(w):
	case update != nil && update.Problem != "": // the engine keeps trying, and status reports that
		a.end(restorerecord.Dismissed,
			"the rollback is stuck, and its pods are stopped: "+update.Problem+". `wherry status` has the remedy")
	case update != nil && update.Undoing():
	case update != nil || record.Current != a.Plan.Revision:
		a.end(restorerecord.Failed, "nothing was rolled back: "+cmp.Or(record.Refusal, "`wherry events` says why"))
	default:
		a.enter(restorerecord.Done)
	}
	return nil
}
