package backupscheduler

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"sync"
	"time"

	"github.com/wherry-project/wherry/internal/backup/job"
	"github.com/wherry-project/wherry/internal/backup/restic"
	"github.com/wherry-project/wherry/internal/cluster/backupcatalog"
	"github.com/wherry-project/wherry/internal/cluster/record"
)

// stateFile is the name of the state in its snapshots.
const stateFile = "state.gz"

// verify returns an error unless the location still has the repository that was configured.
func (v view) verify(ctx context.Context) error {
	id, err := v.withPassphrase(job.StateRepository).ID(ctx)
	if errors.Is(err, restic.ErrPassword) || err == nil && id != v.ID {
		return fmt.Errorf("%s has another repository than before: bring that back, or run `wherry backup configure` again",
			v.Location.Address)
	}
	return err
}

// prepare returns a copy of e whose repository exists, has a key for the node, and has no lock of a dead task.
func (v view) prepare(ctx context.Context, e *backupcatalog.Entry) (*backupcatalog.Entry, error) {
	next, err := *e, error(nil)
	switch {
	case e.Claim != nil && e.KeyID == "":
		next.KeyID, err = v.create(ctx, e)
	case e.Locked:
		err = v.repository(e).Unlock(ctx, true)
	default:
		return e, nil
	}
	if err != nil {
		return e, err
	}
	return &next, v.update(ctx, e, func(s *backupcatalog.Series) { s.KeyID, s.Locked = next.KeyID, false })
}

// create creates what is missing of a volume's repository, and returns the ID of the node's key. It never recreates a repository
// that has had backups, because then KeyID is known.
func (v view) create(ctx context.Context, e *backupcatalog.Entry) (string, error) {
	if err := v.verify(ctx); err != nil {
		return "", err
	}
	id, err := v.repository(e).CurrentKey(ctx)
	if errors.Is(err, restic.ErrMissing) {
		err = cmp.Or(v.withPassphrase(e.Name).Init(ctx), restic.ErrPassword)
	}
	if errors.Is(err, restic.ErrPassword) {
		if err = v.withPassphrase(e.Name).AddKey(ctx, v.Password(e.Name)); err == nil {
			id, err = v.repository(e).CurrentKey(ctx)
		}
	}
	if errors.Is(err, restic.ErrUnfinished) { // the next attempt takes another name
		err = errors.Join(err, v.update(ctx, e, func(s *backupcatalog.Series) { s.Closed = true }))
	}
	return id, err
}

// backupVolumes backs up volumes of one node together.
func (v view) backupVolumes(ctx context.Context, group []*backupcatalog.Entry) (failed error) {
	j, ready := job.Job{Kind: job.Backup}, []*backupcatalog.Entry(nil)
	for _, e := range group {
		var err error
		switch {
		case e.Volume == nil:
			err = errors.New("the claim was deleted")
		case !v.settled(e):
			err = errors.New("its data are still on their way: `wherry volume list` shows them")
		default:
			e, err = v.prepare(ctx, e)
		}
		if err != nil {
			failed = errors.Join(failed, v.finishBackup(ctx, e, job.Result{}, v.now, err))
			continue
		}
		ready, j.Volumes = append(ready, e), append(j.Volumes, v.volume(e.Volume, e, ""))
	}
	if len(ready) > 0 {
		results, took := v.send(ctx, ready[0].Node, j), time.Since(v.now)
		for i, r := range job.Together(results, len(group)) {
			moment := v.now.Add(took - min(max(r.Age, 0), took))
			failed = errors.Join(failed, v.finishBackup(ctx, ready[i], r, moment, failure(ready[i].Node, r)))
		}
	}
	return failed
}

// finishBackup records a result. The backup has no data from after moment, which `restore --at` relies on.
func (v view) finishBackup(ctx context.Context, e *backupcatalog.Entry, r job.Result, moment time.Time, err error) error {
	return v.update(ctx, e, func(s *backupcatalog.Series) {
		s.Claim, s.Node, s.Full, s.Locked = e.Claim, e.Node, r.Full, s.Locked || r.Full
		if err != nil || r.Snapshot.ID == "" {
			s.Backup.Finish(e.Backup, v.now, r.Note, err)
			return
		}
		s.Add(backupcatalog.Generation{ID: r.Snapshot.ID, Time: moment.Truncate(time.Second),
			Consistent: r.Inconsistent == "", Bytes: r.Used})
		note := fmt.Sprintf("backup %s, %.1f MB new; %s", r.Snapshot.ID, float64(r.Snapshot.Added)/1e6, r.Note)
		if r.Inconsistent == "" {
			s.Backup.Finish(e.Backup, v.now, note, nil)
			return
		}
		s.Backup.Finish(e.Backup, v.now, note, errors.New("saved, but not consistent: "+r.Inconsistent))
		s.Backup.Failures = 0 // a retry would pause the pods in vain
	})
}

func (v view) backupState(ctx context.Context, e *backupcatalog.Entry) error {
	r, err := v.saveState(ctx, e)
	r.Fail(err)
	return v.finishBackup(ctx, e, r, time.Now(), err)
}

func (v view) saveState(ctx context.Context, e *backupcatalog.Entry) (r job.Result, err error) {
	if err := v.verify(ctx); err != nil {
		return r, err
	}
	if _, err := v.prepare(ctx, e); err != nil {
		return r, err
	}
	src, err := v.Source(ctx)
	if err != nil {
		return r, err
	}
	from, to := io.Pipe()
	var writing sync.WaitGroup
	defer writing.Wait()
	defer from.Close()
	writing.Go(func() { to.CloseWithError(src.WriteStream(to)) })
	r.Snapshot, err = v.repository(e).Backup(ctx, restic.Source{Stream: from, File: stateFile, Tag: job.ClusterTag + v.Cluster})
	r.Used, r.Note = r.Snapshot.Bytes, fmt.Sprint("revision ", src.State.Revision())
	return r, err
}

func (v view) drill(ctx context.Context, e *backupcatalog.Entry) error {
	note, err := v.try(ctx, e)
	return v.update(ctx, e, func(s *backupcatalog.Series) { s.Drill.Finish(e.Drill, v.now, note, err) })
}

// try restores the newest backup on trial.
func (v view) try(ctx context.Context, e *backupcatalog.Entry) (note string, err error) {
	g, ok := backupcatalog.Pick(e.Generations, time.Time{})
	if !ok {
		return "", errors.New("there is no backup yet")
	}
	repository := v.withPassphrase(e.Name) // a user's restic must be able to open it too
	switch list, err := repository.Snapshots(ctx); {
	case err != nil:
		return "", err
	case !slices.ContainsFunc(list, func(s restic.Snapshot) bool { return s.ID == g.ID }):
		return "", fmt.Errorf("backup %s is missing or damaged", g.ID)
	case e.Volume != nil:
		r := v.send(ctx, e.Node, job.Job{Kind: job.Drill, Volumes: []job.Volume{v.volume(e.Volume, e, g.ID)}})[0]
		return r.Note, failure(e.Node, r)
	case e.Claim != nil:
		return "read back and compared with its checksums", repository.Check(ctx)
	}
	err = repository.Dump(ctx, g.ID, "/"+stateFile, func(state io.Reader) (err error) {
		note, err = v.Drill(ctx, state)
		return err
	})
	return note, err
}

func (v view) retain(ctx context.Context, e *backupcatalog.Entry) error {
	err := v.remove(ctx, e, func(all []backupcatalog.Generation) ([]backupcatalog.Generation, []string) {
		if !e.MayExpire() {
			return all, nil
		}
		return backupcatalog.Retain(all, v.Settings)
	})
	return v.update(ctx, e, func(s *backupcatalog.Series) {
		s.Retention.Finish(e.Retention, v.now, "", err)
		s.Full = s.Full && err != nil
	})
}

// forget removes all backups of a series, and its record.
func (v view) forget(ctx context.Context, e *backupcatalog.Entry) (err error) {
	if e.KeyID != "" {
		err = v.remove(ctx, e, func(all []backupcatalog.Generation) (_ []backupcatalog.Generation, ids []string) {
			for _, g := range all {
				ids = append(ids, g.ID)
			}
			return nil, ids
		})
	}
	if err != nil && !errors.Is(err, errGone) {
		return v.update(ctx, e, func(s *backupcatalog.Series) { s.Forget.Finish(e.Forget, v.now, "", err) })
	}
	return record.Delete(ctx, v.Store, v.Key(e.Name))
}

// errGone means that the location is in order, but lacks the repository of a series.
var errGone = errors.New("its repository was deleted")

// remove removes the generations that choose names, and all data that no backup needs.
func (v view) remove(ctx context.Context, e *backupcatalog.Entry,
	choose func([]backupcatalog.Generation) ([]backupcatalog.Generation, []string)) error {
	if err := v.verify(ctx); err != nil {
		return err
	}
	repository := v.repository(e)
	list, err := repository.Snapshots(ctx)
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
	prune := len(expired) > 0 || e.Locked || e.Full || e.Retention.Failures > 0 || e.Forget.Pending()
	if err := v.update(ctx, e, func(s *backupcatalog.Series) { s.Generations, s.Locked = all, prune }); err != nil || !prune {
		return err
	}
	if err = repository.Forget(ctx, expired); err == nil {
		all, err = retained, repository.Prune(ctx)
	}
	return errors.Join(err, v.update(ctx, e, func(s *backupcatalog.Series) {
		s.Generations, s.Locked = all, err != nil && !errors.Is(err, restic.ErrLocked)
	}))
}
