package backupscheduler

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/wherry-project/wherry/internal/backup/restic"
	"github.com/wherry-project/wherry/internal/backup/sandbox"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/cluster/backupcatalog"
)

// FindBackup checks that the repository has the backup with an ID, of a claim or of a directory as NODE:PATH.
// An empty ID stands for the newest backup.
func (a *Scheduler) FindBackup(ctx context.Context, namespace, claim, id string) (backupcatalog.Found, error) {
	v, err := a.current(ctx)
	if err != nil {
		return backupcatalog.Found{}, err
	}
	ofClaim := func(e *backupcatalog.Entry) bool { return e.Namespace() == namespace && e.DataName() == claim }
	c, err := v.choose(ctx, time.Time{}, id, ofClaim)
	if err != nil {
		return backupcatalog.Found{}, err
	}
	found := backupcatalog.Found{Series: c.source.Series, Generation: c.generation, Warnings: c.suspicions()}
	if !c.generation.Consistent {
		found.Warnings = append(found.Warnings, "backup "+c.generation.ID+" may not be crash-consistent")
	}
	return found, nil
}

// VerifyBackup reads all data of a backup, compares them with their checksums, and writes them to data as an archive.
func (a *Scheduler) VerifyBackup(ctx context.Context, series, id string, data io.Writer) error {
	v, err := a.current(ctx)
	if err != nil {
		return err
	}
	v.awaited = true
	e := v.Find(series)
	if e == nil {
		return errNoSuchBackup
	}
	return v.withOwnKey(e).Dump(ctx, id, sandbox.Data, func(archive io.Reader) error {
		_, err := io.Copy(data, archive)
		return err
	})
}

// choice is a backup to restore.
type choice struct {
	source     *backupcatalog.Entry
	generation backupcatalog.Generation
	// lost is the newest backup that could have been chosen if the location had it, or zero.
	lost backupcatalog.Generation
	// untrusted is the newest backup that could have been chosen if a leader had recorded it, or zero.
	untrusted backupcatalog.Generation
}

// suspicions returns the signs that somebody may have steered the choice.
func (c choice) suspicions() (warnings []string) {
	if c.lost.Time.After(c.generation.Time) {
		warnings = append(warnings, "the newer backup "+c.lost.ID+" is missing from the repository")
	}
	if c.untrusted.Time.After(c.generation.Time) {
		warnings = append(warnings, "the newer backup "+c.untrusted.ID+
			" is passed over, because no leader has recorded it: --to selects it")
	}
	if c.generation.Found {
		warnings = append(warnings, "no leader has recorded backup "+c.generation.ID+
			": any node that has had the repository's password may have made it")
	}
	return warnings
}

// choose returns the backup to restore among the matching series: the generation with an ID, or else the
// newest up to a time. With ErrNotFound, the choice still has its suspicions.
func (v view) choose(ctx context.Context, at time.Time, id string, match func(*backupcatalog.Entry) bool) (choice, error) {
	var c choice
	for _, e := range v.Data() {
		endedEmpty := !e.Current() && len(e.Generations) == 0
		if !match(e) || endedEmpty {
			continue
		}
		all, err := v.generations(ctx, e)
		if err != nil && !e.Closed { // a series is often closed because it is damaged
			return choice{}, errLocation(fmt.Errorf("read the backups of %s: %w", e.Subject(), err))
		}
		if lost, ok := backupcatalog.Lost(e.Generations, all, at); ok && id == "" && lost.Time.After(c.lost.Time) {
			c.lost = lost
		}
		if id != "" {
			all = slices.DeleteFunc(all, func(g backupcatalog.Generation) bool { return g.ID != id })
		} else if !e.Current() && !v.Recovering(e) { // a former node can add snapshots with any date, even beforehand
			if g, ok := backupcatalog.Pick(all, at); ok && g.Found && g.Time.After(c.untrusted.Time) {
				c.untrusted = g
			}
			all = backupcatalog.Recorded(all)
		}
		if g, ok := backupcatalog.Pick(all, at); ok && !g.Time.Before(c.generation.Time) {
			c.source = e
			c.generation = g
		}
	}
	if c.source == nil {
		const message = "there is no such backup: `wherry history pvc/CLAIM` shows the backups"
		return c, apierr.New(apierr.ErrNotFound, "%s", strings.Join(append([]string{message}, c.suspicions()...), "; "))
	}
	return c, nil
}

// generations returns the generations that the repository of a series has now.
func (v view) generations(ctx context.Context, e *backupcatalog.Entry) ([]backupcatalog.Generation, error) {
	list, err := v.withOwnKey(e).Snapshots(ctx)
	neverCreated := e.KeyID == "" && errors.Is(err, restic.ErrPassword)
	if errors.Is(err, restic.ErrMissing) || neverCreated { // only this series is missing, or the disk
		return nil, v.verify(ctx)
	} else if err != nil {
		return nil, explainReplaced(err, e)
	}
	all, _ := backupcatalog.Merge(e.Generations, list, v.now)
	return all, nil
}
