package backupscheduler

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/placement"
	"github.com/wherry-project/wherry/internal/backup/job"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/base/beneath"
	"github.com/wherry-project/wherry/internal/base/wake"
	"github.com/wherry-project/wherry/internal/cluster/backupcatalog"
	"github.com/wherry-project/wherry/internal/cluster/restorerecord"
	"github.com/wherry-project/wherry/internal/volumestate/points"
)

// register stores the series of a directory, so that its backups go on while no pod exists.
func (v view) register(ctx context.Context, e *backupcatalog.Entry) error {
	return v.update(ctx, e, func(*backupcatalog.Series) {})
}

// directoryRestore is a step of a stored restore that waits for the data of a directory.
type directoryRestore struct {
	restorerecord.Step
	view               view
	namespace, restore string
	index              int
}

func (d directoryRestore) id() string { return restorerecord.StepID(d.restore, d.index) }

// directoryRestores returns the steps that are due. Package restorer takes the steps before and after them.
func directoryRestores(v view) (due []directoryRestore) {
	for stored := range v.snap.Scan(restorerecord.Resource, "", api.Key{}) {
		log, _ := restorerecord.Load(v.snap, stored.Name) // status reports a log that cannot be read
		for _, r := range log.Restores {
			if r.Phase != restorerecord.Transferring || r.Line != v.Rewound(v.snap) {
				continue
			}
			for i, step := range r.Plan.Steps {
				if step.Directory != nil && !step.Ended() && r.Plan.MayBegin(step) {
					due = append(due, directoryRestore{Step: step, view: v, namespace: stored.Name, restore: r.ID, index: i})
				}
			}
		}
	}
	return due
}

// planDirectoryRestores returns a task for each step that is due.
func planDirectoryRestores(v view) (tasks []task) {
	for _, d := range directoryRestores(v) {
		needs := []string{"restore on " + d.Target.Node, d.Copy.Handle}
		for _, e := range v.Directories() {
			if e.Node == d.Target.Node && beneath.Overlap(e.Directory.Path, d.Directory.Path) {
				needs = append(needs, e.Name)
			}
		}
		tasks = append(tasks, task{
			id:     "restore " + d.id(),
			needs:  needs,
			urgent: true,
			run:    d.run,
			obsolete: func(later view) bool {
				return !slices.ContainsFunc(directoryRestores(later), func(other directoryRestore) bool { return other.id() == d.id() })
			},
		})
	}
	return tasks
}

// run is view.restore for a directory.
func (d directoryRestore) run(ctx context.Context) error {
	var volume job.Volume
	directory := &job.Directory{
		Namespace: d.namespace,
		Path:      d.Directory.Path,
		Mount:     d.Directory.Mount,
		Bytes:     d.Copy.Bytes,
		ID:        d.id(),
		Stamp:     d.Replaced,
		Foreign:   d.Name() != d.Copy.Name(),
	}
	switch source := d.view.Find(d.Copy.Handle); {
	case d.Copy.Form != points.Backup:
		directory.Former = d.Copy.Handle
	case source == nil:
		return d.record(ctx, func(step *restorerecord.Step) { step.Failure = errNoSuchBackup.Error() })
	default:
		volume = d.view.volume(nil, source, d.Copy.ID)
	}
	volume.Directory = directory
	result := d.attempt(ctx, volume)
	failed := failure(d.Target.Node, result)
	ended := failed == nil || result.HasData && !result.Busy
	err := d.record(ctx, func(step *restorerecord.Step) {
		switch {
		case failed == nil:
			step.Done = true
		case ended:
			step.Failure = failed.Error()
		default:
			step.Directory.Problem = failed.Error()
			step.Directory.Busy = result.Busy
		}
	})
	switch {
	case ended || err != nil:
		return err
	case result.Busy:
		return errWaiting
	default:
		return failed
	}
}

// busyAnswer is more than a node takes to find that a directory is in use.
const busyAnswer = 15 * time.Second

// attempt sends the job of a step. If the directory is no longer in use, it clears that problem while the data arrive.
func (d directoryRestore) attempt(ctx context.Context, volume job.Volume) job.Result {
	ctx, cancel := context.WithCancel(ctx)
	var clearing sync.WaitGroup
	defer clearing.Wait()
	defer cancel()
	clearing.Go(func() {
		if d.Directory.Busy && wake.Sleep(ctx, busyAnswer) {
			_ = d.record(ctx, func(step *restorerecord.Step) { step.Directory.Problem = "" }) // the result is recorded anyway
		}
	})
	return d.view.send(ctx, d.Target.Node, job.Job{Kind: job.Restore, Volumes: []job.Volume{volume}})[0]
}

// record records the result of an attempt, unless the attempt was cut off. It retries on conflict.
func (d directoryRestore) record(ctx context.Context, change func(*restorerecord.Step)) error {
	return restorerecord.Change(ctx, d.view.Store, d.namespace, false, func(log *restorerecord.Log) error {
		if r := log.Find(func(r *restorerecord.Restore) bool { return r.ID == d.restore }); r != nil {
			change(&r.Plan.Steps[d.index])
		}
		return ctx.Err()
	})
}

// recoverDirectory stores the restore of a directory of the former cluster. It returns nil when the recovery has no more to do for it.
func (r *recovery) recoverDirectory(ctx context.Context, lost backupcatalog.LostDirectory) error {
	e := r.Find(lost.Series)
	namespace := r.snap.Lookup(api.Key{Resource: "namespaces", Name: lost.Namespace})
	if e == nil || namespace == nil || namespace.GetUID() != e.NamespaceUID {
		return nil
	}
	log, err := restorerecord.Load(r.snap, lost.Namespace)
	if err != nil || r.hasRestore(log, e) {
		return err
	}
	node := e.Node
	if !r.hasNode(node) {
		if lost.Node != "" {
			r.Event(eventObject(e), corev1.EventTypeWarning, "RestoreSkipped", e.Subject()+" is not restored, because each node had "+
				"its own, and its node has not returned: use `wherry restore NODE:PATH --to last-backup --node NODE`")
			return nil
		}
		node = r.successorFor(e)
	}
	if !r.isUsable(node) {
		return errWaiting
	}
	c, err := r.chooseFor(ctx, e)
	if errors.Is(err, apierr.ErrNotFound) && len(e.Generations) == 0 {
		r.Event(eventObject(e), corev1.EventTypeWarning, "RestoreFailed", e.Subject()+" has no backup, and stays as it is")
		return nil
	}
	if err != nil && !errors.Is(err, apierr.ErrNotFound) {
		return err
	}
	plan, err := r.plan(ctx, e, c, node)
	if err != nil {
		return err
	}
	if c.source == nil {
		plan.Steps[0].Failure = errNoSuchBackup.Error()
	}
	restore := r.restoreOf(plan)
	return restorerecord.Change(ctx, r.Store, lost.Namespace, false, func(log *restorerecord.Log) error {
		if r.hasRestore(log, e) {
			return nil
		}
		return log.Add(new(restore))
	})
}

// hasRestore reports whether a restore of a directory has begun in this cluster, or holds the directory until a person confirms it.
func (r *recovery) hasRestore(log *restorerecord.Log, e *backupcatalog.Entry) bool {
	inPlace := func(step restorerecord.Step) bool {
		return step.Directory != nil && step.Directory.Path == e.Directory.Path && step.Copy.Name() == e.DataName()
	}
	return log.Find(func(restore *restorerecord.Restore) bool {
		isNew := restore.Line == r.Rewound(r.snap)
		return slices.ContainsFunc(restore.Plan.Steps, inPlace) && (isNew || len(restore.Fences()) > 0)
	}) != nil
}

// successorFor returns the node for the directory of a removed node, or "" if that is not certain yet.
func (r *recovery) successorFor(e *backupcatalog.Entry) string {
	if node := e.NextNode(); node != "" {
		return node
	}
	if len(r.usable) == 1 && len(r.awaited) == 0 && !placement.Shunned(r.usable[0]) {
		return r.usable[0].Name
	}
	return r.successors[originOf(e.Series)]
}

// restoreOf returns a restore that fills a missing or empty directory. It stops no pod, replaces no data, and keeps its fence if it fails.
func (r *recovery) restoreOf(plan restorerecord.Plan) restorerecord.Restore {
	restore := restorerecord.Restore{
		ID:    restorerecord.NewID(),
		User:  r.Self,
		Line:  r.Rewound(r.snap),
		Began: r.now,
		Plan:  plan,
		Mixed: true,
	}
	restore.Enter(restorerecord.Transferring, r.now)
	return restore
}
