package backupscheduler

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/wherry-project/wherry/internal/backup/job"
	"github.com/wherry-project/wherry/internal/cluster/backupcatalog"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
)

// backupVolumes backs up volumes of one node together, and records the result of each.
func (v view) backupVolumes(ctx context.Context, group []*backupcatalog.Entry) error {
	lineage, _ := v.Lineage(v.snap) // without the key, a backup only lacks its images
	occasion := group[0].Occasion(v.now)
	var errs []error
	var ready []*backupcatalog.Entry
	j := job.Job{Kind: job.Backup}
	for _, e := range group {
		prepared, err := v.prepareVolume(ctx, e)
		if err != nil {
			errs = append(errs, v.finishBackup(ctx, e, job.Result{}, backupcatalog.Generation{}, err))
			continue
		}
		v.reportIgnored(e)
		ready = append(ready, prepared)
		j.Volumes = append(j.Volumes, v.volume(e.Volume, prepared, ""))
	}
	if len(ready) == 0 {
		return errors.Join(errs...)
	}
	node := ready[0].Node
	results := job.Together(v.send(ctx, node, j), len(group))
	took := v.clock().Sub(v.now)
	for i, r := range results {
		age := min(max(r.Age, 0), took) // a node cannot date its backup outside the job
		stamp, _ := claims.StampOf(lineage.Key, ready[i].Volume)
		g := backupcatalog.Generation{Time: v.now.Add(took - age), Occasion: occasion, Stamp: stamp.Generation, Images: stamp.Images}
		errs = append(errs, v.finishBackup(ctx, ready[i], r, g, failure(node, r)))
	}
	return errors.Join(errs...)
}

// prepareVolume is prepare for a volume that has to be fit for a backup.
func (v view) prepareVolume(ctx context.Context, e *backupcatalog.Entry) (*backupcatalog.Entry, error) {
	switch {
	case e.Volume == nil:
		return nil, errors.New("the claim was deleted")
	case !v.settled(e):
		return nil, errors.New("its data are still on their way: `wherry volume list` shows them")
	}
	if e.KeyID == "" && !e.Backup.Pending() && !claims.Chosen(e.Volume) { // an administrator has admitted chosen data
		if err := v.CheckShare(e.Claim.Namespace); err != nil {
			return nil, err
		}
	}
	return v.prepare(ctx, e)
}

// backupGroup is backupVolumes as a task. It records a withdrawal, which would otherwise let a user start
// the upload over and over.
func (v view) backupGroup(ctx context.Context, group []*backupcatalog.Entry) error {
	err := v.backupVolumes(ctx, group)
	if !errors.Is(context.Cause(ctx), errObsolete) {
		return err
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), 10*time.Second)
	defer cancel()
	now := v.clock().Truncate(time.Second)
	for _, e := range group {
		err = errors.Join(err, v.update(ctx, e, func(s *backupcatalog.Series) { s.Withdrawn = now }))
	}
	return err
}

// finishBackup records a result. g describes the backup, which has no data from after g.Time; `restore --at` relies on that.
func (v view) finishBackup(
	ctx context.Context, e *backupcatalog.Entry, r job.Result, g backupcatalog.Generation, failed error,
) error {
	return v.update(ctx, e, func(s *backupcatalog.Series) {
		s.Claim = e.Claim
		s.Node = e.Node
		s.NamespaceUID = e.NamespaceUID
		s.Chosen = s.Chosen || e.Chosen
		s.Withdrawn = time.Time{}
		s.Full = r.Full
		s.Locked = s.Locked || r.Full
		if failed != nil || r.Snapshot.ID == "" {
			s.Backup.Finish(e.Backup, v.now, r.Note, failed)
			return
		}
		g.ID = r.Snapshot.ID
		g.Time = g.Time.Truncate(time.Second)
		g.Consistent = r.Inconsistent == ""
		g.Bytes = r.Used
		s.Add(g)
		note := fmt.Sprintf("backup %s, %.1f MB new; %s", r.Snapshot.ID, float64(r.Snapshot.Added)/1e6, r.Note)
		if r.Inconsistent == "" {
			s.Backup.Finish(e.Backup, v.now, note, nil)
			return
		}
		s.Backup.FinishInconsistent(e.Backup, v.now, note, r.Inconsistent)
	})
}
