package backupscheduler

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/wherry-project/wherry/internal/base/wallclock"
	"github.com/wherry-project/wherry/internal/cluster/backupcatalog"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
)

// stateDelay is how long after the start of a volume's backup the state follows at the earliest, which spares
// a second backup of the state when a user asks for it anyway.
const stateDelay = time.Minute

// plan returns the tasks that are due, the most important first.
func plan(v view) []task {
	backups := planBackups(v)
	tasks := append(v.planRestores(), backups...)
	state := v.State()
	// The state lists the volumes' backups. It follows them once all are done.
	followsVolumes := len(backups) == 0 && hasUnlistedBackups(v)
	if state.Backup.Pending() || state.BackupDue(v.now) || followsVolumes {
		tasks = append(tasks, seriesTask("state", state, v.backupState))
	}
	for _, e := range v.Entries {
		neverCreated := !e.Current() && !e.Closed && e.KeyID == ""
		switch {
		case e.Forget.Pending(), neverCreated, v.ForgetDue(e, v.now):
			tasks = append(tasks, seriesTask("forget", e, v.forget))
		case e.Directory != nil && !e.Stored:
			tasks = append(tasks, seriesTask("register", e, v.register))
		case e.Drill.Pending(), e.DrillDue(v.now) && v.settled(e):
			tasks = append(tasks, drillTask(v, e))
		case v.Settings.Retention && e.RetentionDue(v.now) && v.settled(e):
			tasks = append(tasks, seriesTask("retention", e, v.retain))
		}
	}
	return tasks
}

// seriesTask returns a task on one series. One task of each kind runs at a time.
func seriesTask(
	kind string, e *backupcatalog.Entry, run func(context.Context, *backupcatalog.Entry) error,
) task {
	return task{
		id:    kind + " " + e.Name,
		needs: []string{kind, e.Name},
		run:   func(ctx context.Context) error { return run(ctx, e) },
	}
}

// drillTask returns the drill of a series. Each node has its own turn, since a node can stall a job for good.
func drillTask(v view, e *backupcatalog.Entry) task {
	t := seriesTask("drill", e, v.drill)
	if e.Current() && !e.IsState() {
		t.needs = []string{"drill on " + e.Node, e.Name}
	}
	return t
}

// hasUnlistedBackups reports whether volumes have backups that no backup of the state lists.
func hasUnlistedBackups(v view) bool {
	return slices.ContainsFunc(v.Data(), func(e *backupcatalog.Entry) bool {
		if len(e.Generations) == 0 {
			return false
		}
		newest := e.Generations[len(e.Generations)-1].Time
		return !newest.Before(v.State().Backup.Tried) && v.now.Sub(newest) >= stateDelay
	})
}

// settled reports whether the data of a series are where the cluster expects them.
func (v view) settled(e *backupcatalog.Entry) bool {
	if e.Volume == nil {
		return !e.Fenced
	}
	return claims.Arriving(e.Volume) == "" && !v.Recovering(e)
}

// planBackups returns a task for the due backups of each namespace on each node, the longest waiting first.
func planBackups(v view) []task {
	entries := slices.Clone(v.Data())
	last := lastTurns(v)
	slices.SortStableFunc(entries, func(a, b *backupcatalog.Entry) int {
		return cmp.Or(last[turnOf(a)].Compare(last[turnOf(b)]), a.Backup.Tried.Compare(b.Backup.Tried))
	})
	var tasks []task
	planned := map[*backupcatalog.Entry]bool{}
	grouping := newGrouper(v)
	for _, e := range entries {
		if planned[e] {
			continue
		}
		groups := groupsWith(v, grouping, e)
		group := slices.Concat(groups...)
		if len(group) == 0 {
			continue
		}
		needs := []string{turnOf(e)}
		for _, member := range group {
			planned[member] = true
			needs = append(needs, member.Name)
		}
		tasks = append(tasks, task{
			id:       "backup " + e.Name,
			node:     e.Node,
			needs:    needs,
			run:      func(ctx context.Context) error { return v.backupGroups(ctx, groups) },
			obsolete: func(later view) bool { return withdrawn(group, later) },
		})
	}
	return tasks
}

// turnOf names the turn that the backups of a namespace on a node share.
func turnOf(e *backupcatalog.Entry) string { return "backup of " + e.Namespace() + " on " + e.Node }

// lastTurns returns when each turn was last used. The date of a single series would put an editor first for good, by claims that are
// new, or whose backups never end.
func lastTurns(v view) map[string]time.Time {
	last := map[string]time.Time{}
	for _, e := range v.Data() {
		if at := wallclock.Later(e.Backup.Tried, e.Withdrawn); !wallclock.Ahead(at, v.now) {
			last[turnOf(e)] = wallclock.Later(last[turnOf(e)], at)
		}
	}
	return last
}

// groupsWith returns the groups that are due in the namespace and on the node of first, or nil if the group of first is not due.
func groupsWith(v view, grouping *grouper, first *backupcatalog.Entry) (groups [][]*backupcatalog.Entry) {
	all := dueGroup(v, grouping, first)
	if len(all) == 0 {
		return nil
	}
	groups = append(groups, slices.Clone(all))
	for _, e := range v.Data() {
		if !areNeighbors(first, e) || e.Backup.Pending() != first.Backup.Pending() || slices.Contains(all, e) {
			continue
		}
		group := dueGroup(v, grouping, e)
		group = slices.DeleteFunc(group, func(member *backupcatalog.Entry) bool { return slices.Contains(all, member) })
		if len(group) > 0 {
			groups = append(groups, group)
			all = append(all, group...)
		}
	}
	return groups
}

// dueGroup returns the group of e if a backup of e is due, and otherwise nil.
func dueGroup(v view, grouping *grouper, e *backupcatalog.Entry) []*backupcatalog.Entry {
	if e.Backup.Pending() {
		return grouping.groupOf(e)
	}
	if !e.BackupDue(v.now) || !v.settled(e) { // unsettled data must not become the newest backup unasked
		return nil
	}
	if group := grouping.groupOf(e); backupcatalog.GroupMayStart(group, v.now) {
		return group
	}
	return nil
}

// areNeighbors reports whether two current series are of the same namespace and node.
func areNeighbors(a, b *backupcatalog.Entry) bool {
	return a.Current() && b.Current() && a.Node == b.Node && a.Namespace() == b.Namespace()
}

// withdrawn reports whether a claim of a group has been deleted or has opted out since the group was planned.
func withdrawn(group []*backupcatalog.Entry, later view) bool {
	return slices.ContainsFunc(group, func(was *backupcatalog.Entry) bool {
		is := later.Find(was.Name)
		switch {
		case !was.Current():
			return false
		case is == nil:
			return true
		case is.Closed && is.KeyID == "": // abandoned by the backup itself, which has yet to record why
			return false
		case !is.Current():
			return true
		default:
			return is.OptedOut() && !was.OptedOut()
		}
	})
}
