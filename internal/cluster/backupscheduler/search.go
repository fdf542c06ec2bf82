package backupscheduler

import (
	"context"
	"encoding/json"
	"errors"
	"slices"
	"time"

	wherryv1 "github.com/wherry-project/wherry/gen/wherry/v1"
	"github.com/wherry-project/wherry/internal/backup/restic"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/cluster/backupcatalog"
)

// FindBackup implements wherryv1.BackupsServer.
func (a *Scheduler) FindBackup(
	ctx context.Context, r *wherryv1.FindBackupRequest,
) (*wherryv1.FindBackupResponse, error) {
	v, err := a.enter(ctx)
	if err != nil {
		return nil, err
	}
	at, err := parseTime(r.GetAt())
	if err != nil {
		return nil, err
	}
	ofClaim := func(e *backupcatalog.Entry) bool {
		return e.Claim.Namespace == r.GetNamespace() && e.Claim.Name == r.GetClaim()
	}
	e, g, err := v.choose(ctx, at, r.GetId(), ofClaim)
	if err != nil {
		return nil, err
	}
	resp := &wherryv1.FindBackupResponse{Series: e.Name, Generation: describe(g), Node: e.Node}
	if !g.Consistent {
		resp.Warnings = append(resp.Warnings, "backup "+g.ID+" may not be crash-consistent")
	}
	if recorded, ok := backupcatalog.Pick(e.Generations, at); ok && r.GetId() == "" && recorded.Time.After(g.Time) {
		resp.Warnings = append(resp.Warnings, "the newer backup "+recorded.ID+" is missing from the repository")
	}
	withBackups := 0
	for _, other := range v.Claims() {
		if ofClaim(other) && len(other.Generations) > 0 {
			withBackups++
		}
	}
	if withBackups > 1 && r.GetAt() == "" && r.GetId() == "" {
		warning := "earlier volumes of " + e.Subject() + " have backups too, which --at selects"
		resp.Warnings = append(resp.Warnings, warning)
	}
	resp.Claim, err = json.Marshal(e.Claim)
	return resp, err
}

// choose returns the backup to restore among the matching series: the generation with an ID, or else the
// newest up to a time.
func (v view) choose(
	ctx context.Context, at time.Time, id string, match func(*backupcatalog.Entry) bool,
) (source *backupcatalog.Entry, best backupcatalog.Generation, err error) {
	for _, e := range v.Claims() {
		if !match(e) || !e.Current() && len(e.Generations) == 0 {
			continue
		}
		all, err := v.generations(ctx, e)
		if err != nil && e.Closed { // probably closed because it is damaged
			continue
		} else if err != nil {
			return nil, best, apierr.BadRequest("read the backups of %s: %v", e.Subject(), err)
		}
		if id != "" {
			all = slices.DeleteFunc(all, func(g backupcatalog.Generation) bool { return g.ID != id })
		}
		if g, ok := backupcatalog.Pick(all, at); ok && !g.Time.Before(best.Time) {
			source = e
			best = g
		}
	}
	if source == nil {
		const message = "there is no such backup: `wherry backup list CLAIM` shows the backups"
		return nil, best, apierr.New(apierr.ErrNotFound, message)
	}
	return source, best, nil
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
