package restoreplan

import (
	"context"
	"errors"
	"slices"

	"github.com/wherry-project/wherry/internal/cluster/restorerecord"
	"github.com/wherry-project/wherry/internal/volumestate/hostdirs"
	"github.com/wherry-project/wherry/internal/volumestate/points"
	"github.com/wherry-project/wherry/internal/volumestate/rollback"
	"github.com/wherry-project/wherry/internal/volumestate/snapshots"
	"github.com/wherry-project/wherry/internal/volumestate/transfers"
)

// updateToUndo returns the workload whose last update has made a point, and reports whether the request undoes that update. failure
// is the error of the search for the point: an update of a workload without claims has no point, and can be undone all the same.
func updateToUndo(p *planner, point points.Point, failure error) (rollback.Workload, bool) {
	if !p.withObjects() {
		return rollback.Workload{}, false
	}
	for _, obj := range p.workloads() {
		w, rollsBack := rollback.Of(obj)
		update := rollback.RecordOf(obj).Undoable()
		if !rollsBack || update == nil {
			continue
		}
		if !p.forNamespace() && w.Key() != p.Subject { // it shares a claim with the subject
			continue
		}
		if w.Key() == p.Subject && p.Point == points.LastUpdate && errors.Is(failure, points.ErrNoPoint) {
			return w, true
		}
		inPoint := func(v rollback.Volume) bool {
			c, _ := point.Of(v.Claim)
			return c.Snapshot == v.Snapshot
		}
		if slices.ContainsFunc(update.Snapshots(), inPoint) {
			return w, true
		}
	}
	return rollback.Workload{}, false
}

// planUndo plans the undo of a workload's last update, which the engine of automatic rollbacks carries out.
func planUndo(ctx context.Context, p *planner, w rollback.Workload) error {
	record := rollback.RecordOf(w)
	if err := w.CheckUndo(record, p.State); err != nil {
		return transfers.Refuse(transfers.Busy, "the data of %s cannot return: %w", w, err)
	}
	update := record.Undoable()
	p.plan.Undo = update.ID
	p.plan.Revision = update.From
	p.plan.Update = []restorerecord.Ref{{Key: w.Key(), Name: w.String()}}
	for _, v := range update.Snapshots() {
		if v.Content == "" { // the new revision has not got this claim yet
			continue
		}
		data, err := snapshots.Find(p.State, p.Namespace, v.Snapshot)
		if err != nil {
			return err
		}
		claim, pv, err := p.ops.Local(ctx, v.Claim)
		if err != nil {
			return err
		}
		users, err := p.ops.Users(ctx, v.Claim)
		if err != nil {
			return err
		}
		noteStops(p, users)
		p.plan.Source.Time = data.Time
		p.plan.Steps = append(p.plan.Steps, restorerecord.Step{
			Claim: v.Claim,
			Copy: points.Copy{
				ID:       points.IDOf(data.Node, points.Snapshot, data.ID),
				Claim:    v.Claim,
				Form:     points.Snapshot,
				Node:     data.Node,
				Snapshot: v.Snapshot,
				Time:     data.Time,
			},
			Target: transfers.Target{Claim: claim, Volume: pv, Node: data.Node, Replaces: true},
		})
	}
	for _, written := range hostdirs.Written(&w.Template.Spec) {
		p.ops.Warn(staysOnHost, w, written)
	}
	warnOfManager(p, w.Object)
	if update.Undoing() {
		return nil
	}
	return checkRoom(ctx, p)
}
