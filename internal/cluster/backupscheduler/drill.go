package backupscheduler

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/wherry-project/wherry/internal/backup/job"
	"github.com/wherry-project/wherry/internal/backup/restic"
	"github.com/wherry-project/wherry/internal/cluster/backupcatalog"
)

// drill restores the newest backup of a series on trial, and records the result.
func (v view) drill(ctx context.Context, e *backupcatalog.Entry) error {
	note, err := v.tryRestore(ctx, e)
	return v.update(ctx, e, func(s *backupcatalog.Series) { s.Drill.Finish(e.Drill, v.now, note, err) })
}

func (v view) tryRestore(ctx context.Context, e *backupcatalog.Entry) (note string, err error) {
	g, ok := backupcatalog.Pick(e.Generations, time.Time{})
	if !ok {
		return "", errors.New("there is no backup yet")
	}
	repo := v.withOwnKey(e)
	list, err := repo.Snapshots(ctx)
	if err != nil {
		return "", explainReplaced(err, e)
	}
	if err := v.checkPassphrase(ctx, e); err != nil {
		return "", err
	}
	// A snapshot that was only found does not make up for the loss of the newest recorded backup.
	recorded, _ := backupcatalog.Pick(backupcatalog.Recorded(e.Generations), time.Time{})
	for _, id := range []string{g.ID, cmp.Or(recorded.ID, g.ID)} {
		if !slices.ContainsFunc(list, func(s restic.Snapshot) bool { return s.ID == id }) {
			return "", fmt.Errorf("backup %s is missing or damaged", id)
		}
	}
	switch {
	case e.Current() && !e.IsState():
		j := job.Job{Kind: job.Drill, Volumes: []job.Volume{v.volume(e.Volume, e, g.ID)}}
		if d := j.Volumes[0].Directory; d != nil {
			d.Bytes = g.Bytes
		}
		r := v.send(ctx, e.Node, j)[0]
		return r.Note, failure(e.Node, r)
	case !e.IsState(): // the series has ended, so it has no node
		return "read back and compared with its checksums", repo.Check(ctx)
	default:
		err = repo.Dump(ctx, g.ID, "/"+stateFile, func(state io.Reader) (err error) {
			note, err = v.Drill(ctx, state)
			return err
		})
		return note, err
	}
}

// checkPassphrase returns an error unless a user's restic would open the repository that was recorded.
func (v view) checkPassphrase(ctx context.Context, e *backupcatalog.Entry) error {
	recorded := e.RepositoryID
	if e.IsState() {
		recorded = v.ID
	}
	id, err := v.withPassphrase(e.Name).ID(ctx)
	if err == nil && id != recorded {
		return fmt.Errorf("the repository %s has been replaced: it has another ID", e.Name)
	}
	return err
}
