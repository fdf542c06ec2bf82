package backupscheduler

import (
	"context"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/api/claims"
	"github.com/wherry-project/wherry/internal/api/podstate"
	"github.com/wherry-project/wherry/internal/cluster/backupcatalog"
	"github.com/wherry-project/wherry/internal/store"
)

// stateDelay is how long after the start of a volume's backup the state follows at the earliest, which spares a second backup of
// the state when a user asks for it anyway.
const stateDelay = time.Minute

// plan returns the tasks that are due, the most important first.
func (v view) plan() []task {
	tasks, backups := v.planRestores(), v.planBackups()
	tasks = append(tasks, backups...)
	add := func(kind string, e *backupcatalog.Entry, run func(context.Context, *backupcatalog.Entry) error) {
		tasks = append(tasks, task{id: kind + " " + e.Name, needs: []string{kind, e.Name},
			run: func(ctx context.Context) error { return run(ctx, e) }})
	}
	if state := v.Entries[0]; state.Backup.Pending() || state.BackupDue(v.now) || len(backups) == 0 && v.catalogUnsaved() {
		add("state", state, v.backupState)
	}
	for _, e := range v.Entries {
		switch {
		case e.Forget.Pending(), !e.Current() && !e.Closed && e.KeyID == "":
			add("forget", e, v.forget)
		case e.Drill.Pending(), e.DrillDue(v.now) && v.settled(e):
			add("drill", e, v.drill)
		case v.Settings.Retention && e.RetentionDue(v.now) && v.settled(e):
			add("retention", e, v.retain)
		}
	}
	return tasks
}

// catalogUnsaved reports whether volumes have backups that no backup of the state lists.
func (v view) catalogUnsaved() bool {
	return slices.ContainsFunc(v.Entries[1:], func(e *backupcatalog.Entry) bool {
		n := len(e.Generations)
		return n > 0 && !e.Generations[n-1].Time.Before(v.Entries[0].Backup.Tried) && v.now.Sub(e.Generations[n-1].Time) >= stateDelay
	})
}

// settled reports whether the data of a series are where the cluster expects them.
func (v view) settled(e *backupcatalog.Entry) bool {
	return e.Volume == nil || claims.Arriving(e.Volume) == "" && (v.Recovery == nil || !slices.Contains(v.Recovery.Volumes, e.Volume.Name))
}

// planBackups returns a task for each group of volumes of which one is due, the longest waiting first.
func (v view) planBackups() (tasks []task) {
	planned := map[*backupcatalog.Entry]bool{}
	for _, e := range slices.SortedStableFunc(slices.Values(v.Entries[1:]), func(a, b *backupcatalog.Entry) int {
		return a.Backup.Tried.Compare(b.Backup.Tried)
	}) {
		if planned[e] || !e.Backup.Pending() && !(e.BackupDue(v.now) && v.settled(e)) {
			continue
		}
		group := v.group(e)
		t := task{id: "backup " + e.Name, node: e.Node, needs: []string{"backup of " + e.Claim.Namespace + " on " + e.Node},
			run: func(ctx context.Context) error { return v.backupVolumes(ctx, group) }}
		t.obsolete = func(later view) bool { // a claim was deleted or has opted out
			return slices.ContainsFunc(group, func(was *backupcatalog.Entry) bool {
				is := later.Find(was.Name)
				return was.Current() && (is == nil || !is.Current() || is.OptedOut() && !was.OptedOut())
			})
		}
		for _, member := range group {
			planned[member], t.needs = true, append(t.needs, member.Name)
		}
		tasks = append(tasks, t)
	}
	return tasks
}

// group returns the volumes that must show the same moment as a volume, because pods use them together.
func (v view) group(first *backupcatalog.Entry) []*backupcatalog.Entry {
	var pods []*corev1.Pod
	for r := range v.snap.ByField("pods", "spec.nodeName", first.Node) {
		if r.Namespace != first.Claim.Namespace {
			continue
		}
		if p, err := store.Decode[*corev1.Pod](v.snap, r); err == nil && !podstate.Done(p) {
			pods = append(pods, p)
		}
	}
	group := []*backupcatalog.Entry{first}
	for i := 0; i < len(group) && first.Volume != nil; i++ {
		for _, e := range v.Entries {
			if e.Volume != nil && e.Node == first.Node && !e.OptedOut() && v.settled(e) && !slices.Contains(group, e) &&
				slices.ContainsFunc(pods, func(p *corev1.Pod) bool { return claims.Uses(p, e.Volume) && claims.Uses(p, group[i].Volume) }) {
				group = append(group, e)
			}
		}
	}
	return group
}
