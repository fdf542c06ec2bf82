package backupscheduler

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/wherry-project/wherry/internal/backup/job"
	"github.com/wherry-project/wherry/internal/base/filter"
	"github.com/wherry-project/wherry/internal/cluster/backupcatalog"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
	"github.com/wherry-project/wherry/internal/volumestate/hostdirs"
)

// backupVolumes backs up groups of volumes of one node, each as of one moment, and records the result of each volume.
func (v view) backupVolumes(ctx context.Context, groups ...[]*backupcatalog.Entry) error {
	var errs []error
	ready := make([][]*backupcatalog.Entry, len(groups))
	j := job.Job{Kind: job.Backup}
	numbers := newGrouper(v).captureNumbers(groups)
	for i, group := range groups {
		for _, e := range group {
			prepared, err := v.prepareVolume(ctx, e)
			if err != nil {
				errs = append(errs, v.finishBackup(ctx, e, job.Result{}, backupcatalog.Generation{}, err))
				continue
			}
			v.reportIgnored(e)
			ready[i] = append(ready[i], prepared)
			volume := v.volume(e.Volume, prepared, "")
			volume.Group = numbers[i]
			j.Volumes = append(j.Volumes, volume)
		}
	}
	if len(j.Volumes) == 0 {
		return errors.Join(errs...)
	}
	node := groups[0][0].Node
	results, images := sendBackup(ctx, v, node, j, slices.Concat(ready...))
	took := v.clock().Sub(v.now)
	for i, group := range ready {
		for k, r := range job.Together(results[:len(group)], len(groups[i])) {
			age := min(max(r.Age, 0), took) // a node cannot date its backup outside the job
			e := group[k]
			g := backupcatalog.Generation{Time: v.now.Add(took - age), Occasion: groups[i][0].Occasion(v.now)}
			g.Images = images.at(e.Name, g.Time)
			if e.Directory == nil {
				// The generation is that of the job's start, so that a backup never outranks a copy with later writes.
				g.Stamp = stampOf(v, e.Volume).Generation
			}
			errs = append(errs, v.finishBackup(ctx, e, r, g, failure(node, r)))
		}
		results = results[len(group):]
	}
	return errors.Join(errs...)
}

// prepareVolume is prepare for a volume that has to be fit for a backup.
func (v view) prepareVolume(ctx context.Context, e *backupcatalog.Entry) (*backupcatalog.Entry, error) {
	switch {
	case e.Fenced:
		return nil, errors.New("it is being restored")
	case e.Directory != nil && e.Current():
		return v.prepare(ctx, e)
	case e.Directory != nil:
		return nil, errors.New("no pod names it for backups")
	case e.Volume == nil:
		return nil, errors.New("the claim was deleted")
	case !v.settled(e):
		return nil, errors.New("its data are still on their way: `wherry volume list` shows them")
	}
	if e.KeyID == "" && !e.Backup.Pending() && !claims.Admitted(e.Volume) {
		if err := v.CheckShare(e.Claim.Namespace); err != nil {
			return nil, err
		}
	}
	return v.prepare(ctx, e)
}

// backupGroups is backupVolumes as a task. It records a withdrawal, which would otherwise let a user start
// the upload over and over.
func (v view) backupGroups(ctx context.Context, groups [][]*backupcatalog.Entry) error {
	err := v.backupVolumes(ctx, groups...)
	if !errors.Is(context.Cause(ctx), errObsolete) {
		return err
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), 10*time.Second)
	defer cancel()
	now := v.clock().Truncate(time.Second)
	if later, err := v.current(ctx); err == nil && len(groups) > 1 { // the other groups begin again at once
		groups = filter.Slice(groups, func(group []*backupcatalog.Entry) bool { return withdrawn(group, later) })
	}
	for _, e := range slices.Concat(groups...) {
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
		if d := e.Directory; d != nil {
			s.Directory = &backupcatalog.Directory{Namespace: d.Namespace, Path: d.Path, Mount: hostdirs.MountOf(d.Path, r.Mount)}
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
