package backupscheduler

import (
	"context"
	"errors"
	"time"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/base/wake"
	"github.com/wherry-project/wherry/internal/cluster/backupcatalog"
	"github.com/wherry-project/wherry/internal/cluster/record"
	"github.com/wherry-project/wherry/internal/store"
)

// view is the scheduler with the state at one time. A task works with the view in which it was planned.
type view struct {
	*Scheduler
	*backupcatalog.Catalog
	snap *store.Snapshot
	now  time.Time
	// awaited means that a restore waits for the work, so restic runs at a normal priority.
	awaited bool
}

var errNotConfigured = apierr.FailedPrecondition(
	errors.New("backups are not set up: run `wherry backup configure REPOSITORY`"),
	apierr.Violation{Type: "BACKUPS_NOT_CONFIGURED", Subject: "cluster"})

// errLocation returns the error for a location that does not work, or does not have what it should.
func errLocation(why error) error {
	return apierr.FailedPrecondition(errors.New(why.Error()), // the kinds in why concern other requests
		apierr.Violation{Type: "BACKUP_LOCATION_UNUSABLE", Subject: "cluster"})
}

// load returns a view, whose Catalog is nil if backups are not configured.
func (a *Scheduler) load(ctx context.Context, level store.Level) (view, error) {
	v := view{Scheduler: a, now: a.clock().Truncate(time.Second)}
	var err error
	v.snap, err = a.Store.Snapshot(ctx, store.At{Level: level})
	if err != nil {
		return view{}, err
	}
	v.Catalog, err = backupcatalog.Load(v.snap)
	return v, err
}

// current returns a view of the newest state, or errNotConfigured.
func (a *Scheduler) current(ctx context.Context) (view, error) {
	v, err := a.load(ctx, store.Linearizable)
	if err == nil && v.Catalog == nil {
		return view{}, errNotConfigured
	}
	return v, err
}

// await returns when a resource has changed since the view, or when ctx ends.
func (v view) await(ctx context.Context, resources ...string) {
	w, err := v.Store.Watch(ctx, store.AnyOf(resources...), v.snap.Revision())
	if err == nil {
		defer w.Stop()
		_, _, err = w.Next(ctx)
	}
	if err != nil {
		wake.Sleep(ctx, time.Second)
	}
}

// update changes the record of a series. It fails once ctx has ended, so a task that was cut off is repeated.
func (v view) update(ctx context.Context, e *backupcatalog.Entry, change func(*backupcatalog.Series)) error {
	if ctx.Err() != nil {
		return ctx.Err()
	}
	return record.Update(ctx, v.Store, v.Key(e.Name), e.Series, change)
}

func (v view) hasNode(name string) bool {
	_, exists := v.snap.Get(api.Key{Resource: "nodes", Name: name})
	return exists
}
