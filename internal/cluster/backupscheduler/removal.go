package backupscheduler

import (
	"context"
	"errors"
	"time"

	"github.com/wherry-project/wherry/internal/backup/restic"
	"github.com/wherry-project/wherry/internal/cluster/backupcatalog"
	"github.com/wherry-project/wherry/internal/cluster/record"
)

// errGone means that the location is in order, but lacks the repository of a series.
var errGone = errors.New("its repository was deleted")

// selection divides the generations of a series into those that stay, and the IDs of those to remove.
type selection func(all []backupcatalog.Generation) (retained []backupcatalog.Generation, expired []string)

// retain removes the generations that have expired, and the remains of failed backups.
func (v view) retain(ctx context.Context, e *backupcatalog.Entry) error {
	err := v.remove(ctx, e, func(all []backupcatalog.Generation) ([]backupcatalog.Generation, []string) {
		if !e.MayExpire() {
			return all, nil
		}
		return e.Retain(all, v.Settings)
	})
	return v.update(ctx, e, func(s *backupcatalog.Series) {
		s.Retention.Finish(e.Retention, v.now, "", err)
		if err == nil {
			s.Full = false
		}
	})
}

// forget removes all backups of a series, and then its record.
func (v view) forget(ctx context.Context, e *backupcatalog.Entry) error {
	if e.KeyID != "" {
		err := v.remove(ctx, e, expireAll)
		if err != nil && !errors.Is(err, errGone) {
			return v.update(ctx, e, func(s *backupcatalog.Series) {
				s.Forget.Finish(e.Forget, v.now, "", err)
			})
		}
	}
	return record.Delete(ctx, v.Store, v.Key(e.Name))
}

func expireAll(all []backupcatalog.Generation) (retained []backupcatalog.Generation, expired []string) {
	for _, g := range all {
		expired = append(expired, g.ID)
	}
	return nil, expired
}

// remove removes the generations that choose names, and all data that no backup needs. It chooses among the
// generations that the repository really has, so a lost backup never displaces an existing one.
func (v view) remove(ctx context.Context, e *backupcatalog.Entry, choose selection) error {
	if err := v.verify(ctx); err != nil {
		return err
	}
	repo := v.withOwnKey(e)
	list, err := repo.Snapshots(ctx)
	if errors.Is(err, restic.ErrMissing) {
		return errGone
	} else if err != nil {
		return err
	}
	if _, err := v.prepare(ctx, e); err != nil {
		return err
	}
	all, superseded := backupcatalog.Merge(e.Generations, list, v.now)
	retained, expired := choose(all)
	expired = append(expired, superseded...)
	// The record of the newest backup stays, because only that lets drills and restores notice its loss.
	if lost, ok := backupcatalog.Lost(e.Generations, all, time.Time{}); ok {
		all = backupcatalog.Insert(all, lost)
		retained = backupcatalog.Insert(retained, lost)
	}
	mayHaveRemains := e.Locked || e.Full || e.Retention.Failures > 0 || e.Forget.Pending()
	if len(expired) == 0 && !mayHaveRemains {
		return v.setGenerations(ctx, e, all, false)
	}

	// Locked is recorded first, so that the next leader removes the lock if this one dies. The write also
	// stops a member that has lost the lead.
	if err := v.setGenerations(ctx, e, all, true); err != nil {
		return err
	}
	if err := repo.Forget(ctx, expired); err != nil {
		return errors.Join(err, v.setGenerations(ctx, e, all, mayHaveLeftLock(err)))
	}
	err = repo.Prune(ctx)
	return errors.Join(err, v.setGenerations(ctx, e, retained, mayHaveLeftLock(err)))
}

// mayHaveLeftLock reports whether the restic that returned err may have died with a lock of its own.
func mayHaveLeftLock(err error) bool {
	return err != nil && !errors.Is(err, restic.ErrLocked)
}

func (v view) setGenerations(
	ctx context.Context, e *backupcatalog.Entry, list []backupcatalog.Generation, locked bool,
) error {
	return v.update(ctx, e, func(s *backupcatalog.Series) {
		s.Generations = list
		s.Locked = locked
	})
}
