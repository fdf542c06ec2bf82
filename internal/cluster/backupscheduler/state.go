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

// newest returns the newest state within the limits of q that accept accepts, and the ID of its backup.
func (s states) newest(
	ctx context.Context, q backupcatalog.NamespaceQuery, accept func(*store.Snapshot) bool,
) (string, *statefile.Backup, error) {
	list, err := s.upTo(ctx, q.LatestID, q.LatestTime)
	if err != nil {
		return "", nil, err
	}
	for _, snapshot := range slices.Backward(list) {
		b, err := s.read(ctx, snapshot.ID)
		if err != nil {
			date := snapshot.Time.Format(time.RFC3339)
			return "", nil, fmt.Errorf("read the state of %s (--to selects an earlier backup): %w", date, err)
		}
		if accept(b.State.Snapshot()) {
			return snapshot.ID, b, nil
		}
	}
	return "", nil, apierr.New(apierr.ErrNotFound, "%s has no such backup of the cluster's state", s.address)
}

// upTo lists the backups up to an ID or, if that is empty, up to a time. It fails if the newest of them was removed.
func (s states) upTo(ctx context.Context, id string, at time.Time) ([]restic.Snapshot, error) {
	list, err := s.repository.Snapshots(ctx)
	if err != nil {
		return nil, err
	}
	const missing = "the state's backup %s is missing from %s (--to selects an earlier backup)"
	if id != "" {
		last := slices.IndexFunc(list, func(snapshot restic.Snapshot) bool { return snapshot.ID == id })
		if last < 0 {
			return nil, fmt.Errorf(missing, id, s.address)
		}
		return list[:last+1], nil
	}
	list = slices.DeleteFunc(list, func(snapshot restic.Snapshot) bool {
		return !at.IsZero() && snapshot.Time.Truncate(time.Second).After(at)
	})
	if g, ok := backupcatalog.Pick(s.recorded, at); ok && isWithheld(g, list) {
		return nil, fmt.Errorf(missing, "of "+g.Time.UTC().Format(time.RFC3339), s.address)
	}
	return list, nil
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
