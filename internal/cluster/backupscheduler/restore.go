package backupscheduler

import (
	"context"
	"errors"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/backup/job"
	"github.com/wherry-project/wherry/internal/backup/restic"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/cluster/backupcatalog"
	"github.com/wherry-project/wherry/internal/store"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
)

// planRestores returns a task for each transfer that is in the state Restoring. Package volumetransfer
// takes the steps before it.
func (v view) planRestores() (tasks []task) {
	if v.Recovery != nil {
		tasks = append(tasks, task{id: "recovery", needs: []string{"recovery"}, urgent: true, run: v.recover})
	}
	for _, e := range v.Entries {
		if e.Volume == nil {
			continue
		}
		request := claims.TransferOf(e.Volume)
		if request.State != claims.Restoring {
			continue
		}
		tasks = append(tasks, task{
			id:     "restore " + request.ID,
			needs:  []string{"restore on " + e.Node, request.Series, e.Name},
			urgent: true,
			run:    func(ctx context.Context) error { return v.restore(ctx, e, request) },
			obsolete: func(later view) bool {
				volume, err := getVolume(later.snap, e.Volume.Name)
				return err != nil || !sameAttempt(volume, e)
			},
		})
	}
	return append(tasks, planDirectoryRestores(v)...)
}

// sameAttempt reports whether a volume still waits for the restore that was planned for e. After a failover, the data have to be
// restored on the new primary.
func sameAttempt(volume *corev1.PersistentVolume, e *backupcatalog.Entry) bool {
	return claims.TransferOf(volume).SameStep(claims.TransferOf(e.Volume)) && claims.Home(volume) == e.Node
}

func getVolume(s *store.Snapshot, name string) (*corev1.PersistentVolume, error) {
	return store.Get[*corev1.PersistentVolume](s, api.Key{Resource: "persistentvolumes", Name: name})
}

var errNoSuchBackup = errors.New("there is no such backup: `wherry history` shows the backups")

// restore gives a volume the data of a snapshot. After a failure it gives up if the volume still has other
// data, so that its pods can run. Otherwise the pods have to wait anyway, and it tries again.
func (v view) restore(ctx context.Context, e *backupcatalog.Entry, request claims.Transfer) error {
	source := v.Find(request.Series)
	if source == nil || source.Claim == nil || !restic.IsSnapshotID(request.Snapshot) {
		return v.failRestore(ctx, e, claims.GiveUp, errNoSuchBackup)
	}
	if source.KeyID == "" { // the state is older than the series
		prepared, err := v.prepare(ctx, source)
		if err != nil {
			return errors.Join(err, v.failRestore(ctx, e, claims.Delay, err))
		}
		source = prepared
	}
	volumes := []job.Volume{v.volume(e.Volume, source, request.Snapshot)}
	result := v.send(ctx, e.Node, job.Job{Kind: job.Restore, Volumes: volumes})[0]
	err := failure(e.Node, result)
	switch {
	case result.Busy:
		return errWaiting
	case err == nil:
		v.Event(e.Claim, corev1.EventTypeNormal, "Restored",
			"restored backup "+request.Snapshot+" of "+source.Subject())
		return v.recordRestore(ctx, e, claims.Advance)
	case result.HasData:
		return errors.Join(err, v.failRestore(ctx, e, claims.GiveUp, err))
	default:
		return errors.Join(err, v.failRestore(ctx, e, claims.Delay, err))
	}
}

// failRestore records a failed attempt. outcome is claims.Delay or claims.GiveUp.
func (v view) failRestore(
	ctx context.Context, e *backupcatalog.Entry,
	outcome func(*corev1.PersistentVolume, string) *corev1.PersistentVolume, failed error,
) error {
	return v.recordRestore(ctx, e, func(volume *corev1.PersistentVolume) *corev1.PersistentVolume {
		v.Event(e.Claim, corev1.EventTypeWarning, "RestoreFailed", failed.Error())
		return outcome(volume, failed.Error())
	})
}

// recordRestore records the result of an attempt, unless the attempt was cut off or the request has changed.
func (v view) recordRestore(
	ctx context.Context, e *backupcatalog.Entry, change func(*corev1.PersistentVolume) *corev1.PersistentVolume,
) error {
	if ctx.Err() != nil {
		return ctx.Err()
	}
	snap, err := v.Store.Snapshot(ctx, store.At{Level: store.Linearizable})
	if err != nil {
		return err
	}
	volume, err := getVolume(snap, e.Volume.Name)
	if err != nil {
		return apierr.IgnoreNotFound(err)
	}
	if !sameAttempt(volume, e) {
		return nil
	}
	_, err = v.Writer.Update(ctx, change(volume))
	return err
}
