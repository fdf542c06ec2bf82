package backupscheduler

import (
	"cmp"
	"context"
	"errors"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/claims"
	"github.com/wherry-project/wherry/internal/backup/job"
	"github.com/wherry-project/wherry/internal/backup/restic"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/cluster/backupcatalog"
	"github.com/wherry-project/wherry/internal/store"
)

// restore gives a volume the data of a snapshot. After a failure it gives up if the volume still has other data, so that its pods
// can run. Otherwise the pods have to wait anyway, and it tries again.
func (v view) restore(ctx context.Context, e, source *backupcatalog.Entry, snapshot string) error {
	if source == nil || source.Claim == nil || len(snapshot) != restic.IDLength || strings.Trim(snapshot, "0123456789abcdef") != "" {
		return v.finishRestore(ctx, e, true, errors.New("there is no such backup: `wherry backup list` shows the backups"))
	}
	if source.KeyID == "" { // the state is older than the series
		var err error
		if source, err = v.prepare(ctx, source); err != nil {
			return errors.Join(err, v.finishRestore(ctx, e, false, err))
		}
	}
	r := v.send(ctx, e.Node, job.Job{Kind: job.Restore, Volumes: []job.Volume{v.volume(e.Volume, source, snapshot)}})[0]
	if r.Busy {
		return errWaiting
	}
	err := failure(e.Node, r)
	if err == nil {
		v.Event(e.Claim, corev1.EventTypeNormal, "Restored", "restored backup "+snapshot+" of "+source.Subject())
	}
	return errors.Join(err, v.finishRestore(ctx, e, err == nil || r.HasData, err))
}

// finishRestore records the result of an attempt, unless the request has changed meanwhile.
func (v view) finishRestore(ctx context.Context, e *backupcatalog.Entry, final bool, failed error) error {
	snap, err := v.Store.Snapshot(ctx, store.At{Level: store.Linearizable})
	if err = cmp.Or(ctx.Err(), err); err != nil {
		return err
	}
	volume, err := store.Get[*corev1.PersistentVolume](snap, api.Key{Resource: "persistentvolumes", Name: e.Volume.Name})
	if err != nil || volume.Annotations[claims.RestoreFrom] != e.Volume.Annotations[claims.RestoreFrom] {
		return apierr.IgnoreNotFound(err)
	}
	volume = volume.DeepCopy()
	if delete(volume.Annotations, claims.RestoreError); failed != nil {
		volume.Annotations[claims.RestoreError] = failed.Error()
		v.Event(e.Claim, corev1.EventTypeWarning, "RestoreFailed", failed.Error())
	}
	if final {
		delete(volume.Annotations, claims.RestoreFrom)
	}
	_, err = v.Writer.Update(ctx, volume)
	return err
}

func (v view) planRestores() (tasks []task) {
	if v.Recovery != nil {
		tasks = append(tasks, task{id: "recovery", needs: []string{"recovery"}, urgent: true, run: v.recover})
	}
	for _, e := range v.Entries {
		if e.Volume == nil || e.Volume.Annotations[claims.RestoreFrom] == "" {
			continue
		}
		request := e.Volume.Annotations[claims.RestoreFrom]
		source, rest, _ := strings.Cut(request, "/")
		snapshot, _, _ := strings.Cut(rest, "/")
		tasks = append(tasks, task{id: "restore " + request, needs: []string{"restore on " + e.Node, source, e.Name}, urgent: true,
			run: func(ctx context.Context) error { return v.restore(ctx, e, v.Find(source), snapshot) }})
	}
	return tasks
}
