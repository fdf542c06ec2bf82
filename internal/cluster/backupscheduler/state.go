package backupscheduler

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/backup/job"
	"github.com/wherry-project/wherry/internal/backup/restic"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/cluster/backupcatalog"
	"github.com/wherry-project/wherry/internal/cluster/statefile"
	"github.com/wherry-project/wherry/internal/store"
)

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
