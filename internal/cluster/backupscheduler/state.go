package backupscheduler

import (
	"context"
	"fmt"
	"io"
	"slices"
	"sync"
	"time"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/backup/job"
	"github.com/wherry-project/wherry/internal/backup/restic"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/cluster/backupcatalog"
	"github.com/wherry-project/wherry/internal/cluster/statefile"
	"github.com/wherry-project/wherry/internal/store"
)

// stateFile is the name of the state in its snapshots.
const stateFile = "state.gz"

// backupState backs up the cluster's state, and records the result.
func (v view) backupState(ctx context.Context, e *backupcatalog.Entry) error {
	r, err := v.saveState(ctx, e)
	r.Fail(err)
	return v.finishBackup(ctx, e, r, backupcatalog.Generation{Time: v.clock(), Occasion: e.Occasion(v.now)}, err)
}

func (v view) saveState(ctx context.Context, e *backupcatalog.Entry) (job.Result, error) {
	if err := v.verify(ctx); err != nil {
		return job.Result{}, err
	}
	if _, err := v.prepare(ctx, e); err != nil {
		return job.Result{}, err
	}
	src, err := v.Source(ctx)
	if err != nil {
		return job.Result{}, err
	}
	from, to := io.Pipe()
	var writing sync.WaitGroup
	defer writing.Wait()
	defer from.Close()
	writing.Go(func() { to.CloseWithError(src.WriteStream(to)) })
	stream := restic.Source{Stream: from, File: stateFile, Tag: job.ClusterTag + v.Cluster}
	summary, err := v.withOwnKey(e).Backup(ctx, stream)
	return job.Result{
		Snapshot: summary,
		Used:     summary.Bytes,
		Note:     fmt.Sprint("revision ", src.State.Revision()),
	}, explainReplaced(err, e)
}

// StateBackup is a backup of the state.
type StateBackup struct {
	ID   string
	Time time.Time
	// Bytes is 0 if the size is unknown.
	Bytes int64
}

// ListStates lists the backups of the state, the oldest first. It accepts only a repository that a cluster
// with this passphrase has created.
func ListStates(ctx context.Context, location restic.Location, passphrase string) ([]StateBackup, error) {
	r := openStates(location, passphrase)
	snapshots, err := r.Snapshots(ctx)
	if err != nil {
		r.Password = passphrase
		return nil, explainRefusal(ctx, err, r)
	}
	sizes, _ := r.Sizes(ctx, "/"+stateFile) // one damaged backup must not prevent the restore of another
	var list []StateBackup
	for _, s := range snapshots {
		list = append(list, StateBackup{ID: s.ID, Time: s.Time.Truncate(time.Second), Bytes: sizes[s.ID]})
	}
	return list, nil
}

// ReadState reads a backup that ListStates has listed.
func ReadState(
	ctx context.Context, location restic.Location, passphrase string, kinds api.Catalog, id string,
) (*statefile.Backup, error) {
	return states{repository: openStates(location, passphrase), kinds: kinds}.read(ctx, id)
}

// openStates returns the state's repository, opened by its own key.
func openStates(location restic.Location, passphrase string) restic.Repository {
	password := backupcatalog.Config{Passphrase: passphrase}.Password(job.StateRepository)
	return restic.Repository{Location: location, Name: job.StateRepository, Password: password}
}

// states reads the backups in the state's repository, which must be opened by its own key.
type states struct {
	repository repository
	address    string
	kinds      api.Catalog
	// recorded has the generations that the catalog knows, if there is a catalog.
	recorded []backupcatalog.Generation
}

// newest returns the newest state up to a time that accept accepts.
func (s states) newest(
	ctx context.Context, at time.Time, accept func(*store.Snapshot) bool,
) (*statefile.Backup, error) {
	list, err := s.repository.Snapshots(ctx)
	if err != nil {
		return nil, err
	}
	list = slices.DeleteFunc(list, func(snapshot restic.Snapshot) bool {
		return !at.IsZero() && snapshot.Time.Truncate(time.Second).After(at)
	})
	if g, ok := backupcatalog.Pick(s.recorded, at); ok && isWithheld(g, list) {
		return nil, fmt.Errorf("the state's backup of %s is missing from %s (--at selects an earlier backup)",
			g.Time.UTC().Format(time.RFC3339), s.address)
	}
	for _, snapshot := range slices.Backward(list) {
		b, err := s.read(ctx, snapshot.ID)
		if err != nil {
			date := snapshot.Time.Format(time.RFC3339)
			return nil, fmt.Errorf("read the state of %s (--at selects an earlier backup): %w", date, err)
		}
		if accept(b.State.Snapshot()) {
			return b, nil
		}
	}
	return nil, apierr.New(apierr.ErrNotFound, "%s has no such backup of the cluster's state; "+
		"a claim with a backup of its own can still be restored by its name", s.address)
}

// isWithheld reports whether a list has neither a recorded generation nor a later backup.
func isWithheld(g backupcatalog.Generation, list []restic.Snapshot) bool {
	return !slices.ContainsFunc(list, func(s restic.Snapshot) bool { return s.ID == g.ID || s.Time.After(g.Time) })
}

func (s states) read(ctx context.Context, snapshot string) (*statefile.Backup, error) {
	var b *statefile.Backup
	err := s.repository.Dump(ctx, snapshot, "/"+stateFile, func(state io.Reader) (err error) {
		b, err = statefile.ReadStream(state, api.NewCodec(s.kinds, 0))
		return err
	})
	return b, err
}
