package backupscheduler

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/claims"
	"github.com/wherry-project/wherry/internal/backup/job"
	"github.com/wherry-project/wherry/internal/backup/restic"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/cluster/backupcatalog"
	"github.com/wherry-project/wherry/internal/cluster/statefile"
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

// generations returns the generations that the repository of a series has now.
func (v view) generations(ctx context.Context, e *backupcatalog.Entry) ([]backupcatalog.Generation, error) {
	list, err := v.withPassphrase(e.Name).Snapshots(ctx)
	if errors.Is(err, restic.ErrMissing) { // only this series is missing, or the disk
		err = v.verify(ctx)
	}
	all, _ := backupcatalog.Merge(e.Generations, list, v.now)
	return all, err
}

// ReadState reads a backup of the state: the newest up to a time that accept, if not nil, accepts. A zero time means no limit.
func ReadState(
	ctx context.Context, r restic.Repository, kinds api.Catalog, at time.Time, accept func(*store.Snapshot) bool,
) (b *statefile.Backup, err error) {
	r.Name = job.StateRepository
	list, err := r.Snapshots(ctx)
	if err != nil {
		return nil, err
	}
	for _, s := range slices.Backward(list) {
		if !at.IsZero() && s.Time.Truncate(time.Second).After(at) {
			continue
		}
		if err := r.Dump(ctx, s.ID, "/"+stateFile, func(state io.Reader) (err error) {
			b, err = statefile.ReadStream(state, api.NewCodec(kinds, 0))
			return err
		}); err != nil {
			return nil, fmt.Errorf("read the state of %s (--at selects an earlier backup): %w", s.Time.Format(time.RFC3339), err)
		}
		if accept == nil || accept(b.State.Snapshot()) {
			return b, nil
		}
	}
	return nil, apierr.New(apierr.ErrNotFound, "%s has no such backup of the cluster's state", r.Location.Address)
}
