package controllers_test

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"testing/synctest"
	"time"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/base/backoff"
	"github.com/wherry-project/wherry/internal/controllers"
	"github.com/wherry-project/wherry/internal/reconcile"
	"github.com/wherry-project/wherry/internal/scheduler"
	"github.com/wherry-project/wherry/internal/store"
	"github.com/wherry-project/wherry/internal/testkit/testcluster"
	"github.com/wherry-project/wherry/internal/testkit/walk"
)

// tick is the step of the driver's clock. It hides the API server's shorter, random pauses after conflicts.
const tick = 100 * time.Millisecond

// driver runs all control loops in place of reconcile.Controller.Run, so that a seed determines how they
// interleave. It is also their store: every commit waits until the driver picks it. Commits fail at random,
// before or after they have taken effect, and the leader may be deposed after each commit.
type driver struct {
	injected testcluster.Faults
	store.Store
	c    *cluster
	walk *walk.Walk
	cfg  controllers.Config

	percent int    // of the commits fail
	deposed bool   // all commits fail until the next leader starts
	check   func() // runs after each commit
	node    func() // lets the simulated node work
	idle    bool   // the node has seen the current state

	loops    []reconcile.Controller
	revision uint64 // up to which the changes have been mapped to tasks
	due      map[task]time.Time
	failures map[task]int
	running  map[task]bool

	mu      sync.Mutex
	commits []commit // waiting
	results []func() // of finished tasks
}

// task is a key of the controller with an index in driver.loops.
type task struct {
	loop int
	reconcile.Key
}

type commit struct {
	text    string
	proceed chan struct{}
}

// Commit implements store.Writer.
func (d *driver) Commit(ctx context.Context, c store.Command) (uint64, error) {
	proceed := make(chan struct{})
	d.mu.Lock()
	d.commits = append(d.commits, commit{walk.Command(c).String(), proceed})
	d.mu.Unlock()
	select {
	case <-proceed:
	case <-ctx.Done():
		return 0, ctx.Err()
	}
	fails := d.walk.IntN(100) < d.percent
	if d.deposed {
		return 0, apierr.Unavailable("injected")
	}
	if fails && d.walk.IntN(2) == 0 {
		return 0, d.injected.Next()
	}
	revision, err := d.Store.Commit(ctx, c)
	d.check()
	d.deposed = d.walk.IntN(500) < d.percent
	if fails {
		return 0, apierr.Unavailable("injected")
	}
	return revision, err
}

// lead starts new control loops. No task may be running.
func (d *driver) lead() {
	noEvents := &testcluster.Flaky{}
	d.loops = controllers.Build(d.cfg, func(reconcile.Identity) reconcile.Recorder { return noEvents })
	d.deposed, d.due, d.failures, d.running = false, map[task]time.Time{}, map[task]int{}, map[task]bool{}
	snap := d.c.store.Mem().Snapshot()
	d.revision = snap.Revision()
	for _, k := range d.c.api.Kinds().Stored() {
		for r := range snap.Scan(k.KeyResource(), "", api.Key{}) {
			d.enqueue(store.Event{Revision: r.Revision, New: r}, snap)
		}
	}
	ctx, cancel := context.WithCancel(d.c.t.Context())
	done := make(chan error)
	go func() {
		done <- scheduler.New(d.c.store, d.cfg.API.As(scheduler.Identity.User), noEvents, d.cfg.Log).Run(ctx)
	}()
	d.c.resign = func() {
		cancel()
		if err := <-done; err != nil {
			d.c.t.Error(err)
		}
		d.commits = nil
	}
}

// enqueue makes the tasks due that the controllers' inputs derive from an event.
func (d *driver) enqueue(e store.Event, snap *store.Snapshot) {
	for i, loop := range d.loops {
		for _, in := range loop.Inputs {
			if in.Resource != "" && in.Resource != e.Key().Resource {
				continue
			}
			keys := []reconcile.Key{{Namespace: e.Key().Namespace, Name: e.Key().Name}}
			if in.Keys != nil {
				keys = in.Keys(e, snap)
			}
			for _, key := range keys {
				d.due[task{i, key}] = time.Now()
			}
		}
	}
}

// pass lets fake time pass, and does all work that becomes due.
func (d *driver) pass(duration time.Duration) {
	for end := time.Now().Add(duration); ; time.Sleep(tick) {
		for d.step() {
		}
		if !time.Now().Before(end) && len(d.running) == 0 {
			return
		}
	}
}

// step starts a task, admits a commit or lets the node work, and reports whether there was anything to do.
func (d *driver) step() bool {
	synctest.Wait()
	d.mu.Lock()
	defer d.mu.Unlock()
	snap := d.observe()
	var ready []task
	for t, at := range d.due {
		if !at.After(time.Now()) && !d.running[t] && d.workers(t.loop) < max(d.loops[t.loop].Workers, 1) {
			ready = append(ready, t)
		}
	}
	slices.SortFunc(ready, func(a, b task) int {
		return cmp.Or(cmp.Compare(a.loop, b.loop), cmp.Compare(a.Namespace, b.Namespace), cmp.Compare(a.Name, b.Name))
	})
	slices.SortStableFunc(d.commits, func(a, b commit) int { return cmp.Compare(a.text, b.text) })
	switch i := d.walk.IntN(len(ready) + len(d.commits) + 1); {
	case i < len(ready):
		d.start(ready[i], snap)
	case i < len(ready)+len(d.commits):
		i -= len(ready)
		proceed := d.commits[i].proceed
		d.commits = slices.Delete(d.commits, i, i+1)
		close(proceed)
	case !d.idle:
		d.idle = true
		d.node()
	default:
		return len(ready)+len(d.commits) > 0
	}
	return true
}

func (d *driver) workers(loop int) (n int) {
	for t := range d.running {
		if t.loop == loop {
			n++
		}
	}
	return n
}

// observe processes the results of finished tasks and the new changes, and returns the current state.
func (d *driver) observe() *store.Snapshot {
	for _, process := range d.results {
		process()
	}
	d.results = nil
	snap := d.c.store.Mem().Snapshot()
	for d.revision < snap.Revision() {
		w := must(d.c.store.Watch(d.c.t.Context(), store.Filter{}, d.revision))
		events, upTo, err := w.Next(d.c.t.Context())
		w.Stop()
		if err != nil {
			d.c.t.Fatal(err)
		}
		for _, e := range events {
			d.enqueue(e, snap)
		}
		d.revision, d.idle = upTo, false
	}
	return snap
}

// start runs a task until its first commit. Delays and back-off are those of the real queue, rounded to ticks.
func (d *driver) start(t task, snap *store.Snapshot) {
	delete(d.due, t)
	d.running[t] = true
	go func() {
		after, err := d.loops[t.loop].Reconcile(d.walk.Context(d.c.t.Context()), snap, t.Key)
		d.mu.Lock()
		defer d.mu.Unlock()
		d.results = append(d.results, func() {
			delete(d.running, t)
			if err == nil {
				delete(d.failures, t)
			} else {
				pause := backoff.Delay(5*time.Millisecond, time.Minute, d.failures[t])
				after = min(pause, cmp.Or(after, pause)).Truncate(tick)
				d.failures[t]++
			}
			if _, changed := d.due[t]; !changed && (err != nil || after > 0) {
				d.due[t] = time.Now().Add(after)
			}
		})
	}()
}
