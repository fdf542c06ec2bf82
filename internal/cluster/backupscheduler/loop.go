package backupscheduler

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"math"
	"slices"
	"sync"
	"time"

	"github.com/wherry-project/wherry/internal/base/backoff"
	"github.com/wherry-project/wherry/internal/base/guard"
	"github.com/wherry-project/wherry/internal/base/wake"
	"github.com/wherry-project/wherry/internal/cluster/backupcatalog"
	"github.com/wherry-project/wherry/internal/cluster/restorerecord"
	"github.com/wherry-project/wherry/internal/store"
)

const (
	// maxTasks limits the backups of volumes that run at the same time, and separately the other tasks. Tenants can cause backups of
	// volumes without end, which must not hold up the backup of the state. Restores and long tasks have no limit.
	maxTasks = 4
	// longAfter is when a task counts as long. Beside a long backup, such as a first upload that takes days,
	// its node runs one backup of another namespace.
	longAfter = 5 * time.Minute
	// waitInterval is the delay after errWaiting.
	waitInterval = 2 * time.Second
)

// errWaiting means that a task has to wait for pods or nodes.
var errWaiting = errors.New("waiting")

// errObsolete is the cause with which an obsolete task is cancelled.
var errObsolete = errors.New("the task is no longer wanted")

// task is one piece of work. It records its own result; an error means that it has to be repeated.
type task struct {
	id string
	// needs names what the task needs exclusively: series, and its turn among similar tasks.
	needs []string
	// node is set for the backups of volumes.
	node string
	// urgent tasks cancel the other tasks that have what they need.
	urgent bool
	run    func(context.Context) error
	// obsolete, if not nil, reports whether the running task is no longer wanted.
	obsolete func(view) bool

	// The loop sets cancel and began when it starts the task.
	cancel context.CancelCauseFunc
	began  time.Time
}

func (t task) isVolumeBackup() bool { return t.node != "" }

func (t task) conflictsWith(other task) bool {
	return slices.ContainsFunc(t.needs, func(need string) bool { return slices.Contains(other.needs, need) })
}

// loop is the state of Run.
type loop struct {
	*Scheduler
	tasks sync.WaitGroup

	// mu is held from reading the state until its tasks have started, so that no task starts from an
	// outdated state.
	mu      sync.Mutex
	running map[string]task
	delays  map[string]delay
	wake    func()
}

// delay holds back a task that has failed or has to wait.
type delay struct {
	failures int
	until    time.Time
}

// Run runs the tasks until ctx ends. Call it only on the leader.
func (a *Scheduler) Run(ctx context.Context) error {
	l := &loop{Scheduler: a, running: map[string]task{}, delays: map[string]delay{}}
	defer l.tasks.Wait()
	var sent reminders
	for ctx.Err() == nil {
		waiting, stop := context.WithCancel(ctx)
		v, next, err := l.step(ctx, stop)
		switch {
		case err != nil:
			a.Log.Warn("read the catalog of backups failed", "err", err)
			wake.Sleep(ctx, 10*time.Second)
		case v.Catalog == nil:
			timer := time.AfterFunc(next, stop)
			v.await(waiting, backupcatalog.ConfigResource, restorerecord.Resource)
			timer.Stop()
		default:
			sent = sent.send(v)
			timer := time.AfterFunc(next, stop)
			v.await(waiting, backupcatalog.ConfigResource, backupcatalog.Resource, restorerecord.Resource, "persistentvolumes")
			timer.Stop()
		}
		stop()
	}
	return nil
}

// step starts the tasks that can start, and returns the time until the next step. The end of a task calls
// wakeUp.
func (l *loop) step(ctx context.Context, wakeUp func()) (view, time.Duration, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.wake = wakeUp
	v, err := l.load(ctx, store.Any)
	if err != nil {
		return v, 0, err
	}
	known := v
	known.Catalog = cmp.Or(v.Catalog, &backupcatalog.Catalog{Entries: []*backupcatalog.Entry{{}}})
	for _, t := range l.running {
		if t.obsolete != nil && t.obsolete(known) {
			t.cancel(errObsolete)
		}
	}
	if v.Catalog == nil { // a directory returns from a copy on its node also without backups
		return v, l.scheduleLocked(ctx, planDirectoryRestores(known)), nil
	}
	nextMinute := v.now.Truncate(time.Minute).Add(time.Minute).Sub(v.now)
	return v, min(nextMinute, l.scheduleLocked(ctx, plan(v))), nil
}

// scheduleLocked starts the planned tasks that can start, and returns the time until the first delay ends.
func (l *loop) scheduleLocked(ctx context.Context, planned []task) time.Duration {
	maps.DeleteFunc(l.delays, func(id string, _ delay) bool {
		return !slices.ContainsFunc(planned, func(t task) bool { return t.id == id })
	})
	next := time.Duration(math.MaxInt64)
	var urgent []task // later tasks must not take what these are waiting for
	for _, t := range planned {
		if wait := time.Until(l.delays[t.id].until); wait > 0 {
			next = min(next, wait)
			continue
		}
		if !slices.ContainsFunc(urgent, t.conflictsWith) {
			l.admitLocked(ctx, t)
		}
		if t.urgent {
			urgent = append(urgent, t)
		}
	}
	return next
}

// admitLocked starts a task if nothing is in its way. An urgent task cancels the ordinary tasks in its way.
func (l *loop) admitLocked(ctx context.Context, t task) {
	blockers := l.conflictingLocked(t)
	// A restore that fails over and over must not keep cancelling the backups of its source.
	if t.urgent && l.delays[t.id].failures == 0 {
		for _, other := range blockers {
			if !other.urgent {
				other.cancel(nil)
			}
		}
	}
	if len(blockers) > 0 {
		return
	}
	if t.urgent || l.hasRoomLocked(t) {
		l.startLocked(ctx, t)
	}
}

func (l *loop) conflictingLocked(t task) []task {
	var conflicting []task
	for _, other := range l.running {
		if t.conflictsWith(other) {
			conflicting = append(conflicting, other)
		}
	}
	return conflicting
}

// hasRoomLocked reports whether the cluster and, for the backup of a volume, its node can take a task.
func (l *loop) hasRoomLocked(next task) bool {
	var recent, onNode, recentOnNode int
	for _, t := range l.running {
		isRecent := time.Since(t.began) < longAfter
		isOnNode := next.isVolumeBackup() && t.node == next.node
		sharesLimit := t.isVolumeBackup() == next.isVolumeBackup()
		if isRecent && sharesLimit {
			recent++
		}
		if isOnNode {
			onNode++
		}
		if isRecent && isOnNode {
			recentOnNode++
		}
	}
	return recent < maxTasks && recentOnNode == 0 && onNode <= 1
}

func (l *loop) startLocked(ctx context.Context, t task) {
	t.began = time.Now()
	ctx, t.cancel = context.WithCancelCause(ctx)
	l.running[t.id] = t
	l.tasks.Go(func() {
		defer t.cancel(nil)
		l.finish(ctx, t, guard.Call(l.Log, func() error { return t.run(ctx) }))
	})
}

// finish notes the end of a task, and delays its repetition.
func (l *loop) finish(ctx context.Context, t task, err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	delete(l.running, t.id)
	failures := l.delays[t.id].failures
	switch {
	case errors.Is(err, errWaiting):
		l.delays[t.id] = delay{failures: failures, until: time.Now().Add(waitInterval)}
	case err != nil && ctx.Err() == nil:
		wait := backoff.Delay(time.Second, 5*time.Minute, failures)
		l.delays[t.id] = delay{failures: failures + 1, until: time.Now().Add(wait)}
		l.Log.Warn("backup task failed; retrying", "task", t.id, "err", err)
	}
	l.wake()
}
