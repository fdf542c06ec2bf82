package backupscheduler

import (
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/settings"
	"github.com/wherry-project/wherry/internal/base/backoff"
	"github.com/wherry-project/wherry/internal/base/wake"
	"github.com/wherry-project/wherry/internal/cluster/backupcatalog"
	"github.com/wherry-project/wherry/internal/store"
)

const (
	// maxTasks limits the tasks that run at the same time, except for restores and long tasks.
	maxTasks = 4
	// longAfter is when a task counts as long. Beside a long backup, such as a first upload that takes days, its node runs one backup
	// of another namespace.
	longAfter = 5 * time.Minute
	// remindEvery is how often the Event about a lasting problem is repeated.
	remindEvery = 50 * time.Minute
	// waitInterval is the delay after errWaiting.
	waitInterval = 2 * time.Second
)

// errWaiting means that a task has to wait for pods or nodes.
var errWaiting = errors.New("waiting")

// task is one piece of work. It records its own result; an error means that it has to be repeated.
type task struct {
	id string
	// needs names what the task needs for itself alone: series, and its turn among similar tasks.
	needs []string
	// node is set for the backups of volumes.
	node string
	// urgent tasks cancel the other tasks that have what they need.
	urgent bool
	run    func(context.Context) error
	// obsolete, if not nil, reports whether the running task is no longer wanted.
	obsolete func(view) bool
	cancel   func()
	began    time.Time
}

// loop is the state of Run.
type loop struct {
	*Scheduler
	tasks    sync.WaitGroup
	reminded map[string]time.Time

	mu      sync.Mutex // held from reading the state until its tasks have started, so that no task starts from an outdated state
	running map[string]task
	delays  map[string]delay
	wake    func()
}

type delay struct {
	failures int
	until    time.Time
}

// Run runs the tasks until ctx ends. Call it only on the leader.
func (a *Scheduler) Run(ctx context.Context) error {
	l := &loop{Scheduler: a, running: map[string]task{}, delays: map[string]delay{}}
	defer l.tasks.Wait()
	for ctx.Err() == nil {
		waiting, stop := context.WithCancel(ctx)
		switch v, next, err := l.step(ctx, stop); {
		case err == errNotConfigured: //nolint:errorlint // errors.Is would compare only the kinds
			v.await(waiting, backupcatalog.ConfigResource)
		case err != nil:
			a.Log.Warn("read the catalog of backups failed", "err", err)
			wake.Sleep(ctx, 10*time.Second)
		default:
			l.remind(v)
			timer := time.AfterFunc(next, stop)
			v.await(waiting, backupcatalog.ConfigResource, backupcatalog.Resource, "persistentvolumes")
			timer.Stop()
		}
		stop()
	}
	return nil
}

// step starts the tasks that can start, and returns the time until the next step. The end of a task calls wakeUp.
func (l *loop) step(ctx context.Context, wakeUp func()) (view, time.Duration, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.wake = wakeUp
	v, err := l.view(ctx, store.At{Level: store.Any})
	if err != nil {
		return v, 0, err
	}
	next, planned := v.now.Truncate(time.Minute).Add(time.Minute).Sub(v.now), v.plan()
	maps.DeleteFunc(l.delays, func(id string, _ delay) bool {
		return !slices.ContainsFunc(planned, func(t task) bool { return t.id == id })
	})
	for _, t := range l.running {
		if t.obsolete != nil && t.obsolete(v) {
			t.cancel()
		}
	}
	reserved := map[string]bool{}
	for _, t := range planned {
		if wait := time.Until(l.delays[t.id].until); wait > 0 {
			next = min(next, wait)
			continue
		}
		if !slices.ContainsFunc(t.needs, func(n string) bool { return reserved[n] }) && l.freeLocked(t) {
			l.startLocked(ctx, t)
		}
		for _, n := range t.needs {
			reserved[n] = reserved[n] || t.urgent
		}
	}
	return v, next, nil
}

// freeLocked reports whether a task can start.
func (l *loop) freeLocked(t task) bool {
	free := t.urgent || l.hasRoomLocked(t.node)
	for _, other := range l.running {
		if slices.ContainsFunc(t.needs, func(n string) bool { return slices.Contains(other.needs, n) }) {
			// A restore that fails over and over must not keep cancelling the backups of its source.
			if free = false; t.urgent && !other.urgent && l.delays[t.id].failures == 0 {
				other.cancel()
			}
		}
	}
	return free
}

// hasRoomLocked reports whether the cluster and, unless it is "", a node can take another task.
func (l *loop) hasRoomLocked(node string) bool {
	recent, onNode := 0, 0
	for _, t := range l.running {
		long := time.Since(t.began) >= longAfter
		if !long {
			recent++
		}
		if node != "" && t.node == node {
			if onNode++; !long || onNode > 1 {
				return false
			}
		}
	}
	return recent < maxTasks
}

func (l *loop) startLocked(ctx context.Context, t task) {
	t.began = time.Now()
	ctx, t.cancel = context.WithCancel(ctx)
	l.running[t.id] = t
	l.tasks.Go(func() {
		defer t.cancel()
		err := t.run(ctx)
		l.mu.Lock()
		defer l.mu.Unlock()
		delete(l.running, t.id)
		switch n := l.delays[t.id].failures; {
		case errors.Is(err, errWaiting):
			l.delays[t.id] = delay{n, time.Now().Add(waitInterval)}
		case err != nil && ctx.Err() == nil:
			l.delays[t.id] = delay{n + 1, time.Now().Add(backoff.Delay(time.Second, 5*time.Minute, n))}
			l.Log.Warn("backup task failed; retrying", "task", t.id, "err", err)
		}
		l.wake()
	})
}

// remind records an Event for each problem that is new, or has lasted since its last Event.
func (l *loop) remind(v view) {
	reminded := map[string]time.Time{}
	for _, e := range v.Entries {
		var about api.Object = e.Claim
		if e.Claim == nil {
			about = &corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Namespace: settings.Key.Namespace, Name: settings.Key.Name}}
		}
		for _, p := range v.Problems(e, v.now) {
			if reminded[p.Message] = l.reminded[p.Message]; time.Since(reminded[p.Message]) >= remindEvery {
				reminded[p.Message] = time.Now()
				l.Event(about, corev1.EventTypeWarning, p.Reason, p.Message)
				l.Log.Warn("backups need attention", "problem", p.Message)
			}
		}
	}
	l.reminded = reminded
}
