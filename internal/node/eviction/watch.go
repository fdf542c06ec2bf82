package eviction

import (
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/wherry-project/wherry/internal/base/faults"
	"github.com/wherry-project/wherry/internal/base/wake"
)

const (
	// evictionTimeout limits the wait for an evicted pod's teardown, before the next step is taken.
	evictionTimeout = 2 * time.Minute
	// retryAfter is how long a shortage that no step could end is left alone, unless it gets worse or the hold is shorter.
	retryAfter = time.Minute
	// remindEvery is how often the Event about such a shortage is repeated, so that it does not expire.
	remindEvery = 30 * time.Minute
)

// gauge is one thing that can run low, such as the inodes of one file system, with the means to free it.
type gauge struct {
	signal signal
	place  string // tells gauges with the same signal apart
	read   func() (level, error)
	// collect removes garbage until enough reports true. It may be nil.
	collect func(ctx context.Context, l level, enough func() bool) error
	// trash may be nil.
	trash trash
	// usage measures the pods. If it is nil, pods do not need the resource, and its shortage is no pressure.
	usage func(ctx context.Context) ([]usage, error)
	// explain says what is in the way, given what the pods use together.
	explain func(ctx context.Context, l level, pods int64) string
}

// trash holds deleted volumes. local.Trash provides it.
type trash interface {
	Collect() error
	Purgeable(now time.Time) (int64, error)
	Relieve(now time.Time) error
}

// impasse is a shortage that no step could end.
type impasse struct {
	tried, told time.Time
	available   int64
	obstacle    string
}

// watch maintains one condition, and acts on the gauges behind it.
type watch struct {
	hold   time.Duration
	node   Node
	gauges func() ([]gauge, error)

	// Only check uses these fields.
	lastLow  time.Time
	impasses map[string]*impasse // by signal and place

	mu    sync.Mutex
	state state
}

func newWatch(hold time.Duration, node Node, gauges func() ([]gauge, error)) *watch {
	w := &watch{hold: hold, node: node, gauges: gauges, impasses: map[string]*impasse{}}
	list, _ := gauges() // the first check reports errors
	for _, g := range list {
		if l, err := g.read(); err == nil && l.low() && g.usage != nil {
			w.lastLow = time.Now()
			w.state.pressure = true
		}
	}
	return w
}

func (w *watch) current() state {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.state
}

func (w *watch) set(s state) {
	w.mu.Lock()
	changed := w.state != s
	w.state = s
	w.mu.Unlock()
	if changed {
		w.node.Changed()
	}
}

// check reads each gauge, and acts on those that are low.
func (w *watch) check(ctx context.Context) {
	began := time.Now()
	gauges, failed := w.gauges()
	var next state
	low := map[string]bool{}
	for _, g := range gauges {
		l, err := g.read()
		failed = errors.Join(failed, err)
		if err != nil || !l.low() {
			continue
		}
		key := string(g.signal) + g.place
		low[key] = true
		next.lowWithoutPressure = next.lowWithoutPressure || g.usage == nil
		if err := w.relieve(ctx, g, l, key); err != nil && ctx.Err() == nil {
			w.node.Log.Error("reclaim resource failed", "signal", g.signal, "place", g.place, "err", err)
		}
		if i := w.impasses[key]; i != nil && next.obstacle == "" {
			next.obstacle = i.obstacle
		}
	}
	maps.DeleteFunc(w.impasses, func(key string, _ *impasse) bool { return !low[key] })
	next.pressure = !w.lastLow.Before(began) || time.Since(w.lastLow) < w.hold
	if failed != nil {
		next.failure = failed.Error()
	}
	w.set(next)
}

// relieve ends a shortage if it can. A shortage that garbage collection ends does not become pressure.
func (w *watch) relieve(ctx context.Context, g gauge, l level, key string) error {
	if i := w.impasses[key]; i != nil && time.Since(i.tried) < min(retryAfter, w.hold) && i.available-l.available < l.threshold/10 {
		w.lastLow = time.Now()
		return nil
	}
	if g.usage == nil {
		return g.trash.Relieve(time.Now())
	}
	// Each round evicts another pod or purges the trash for the only time, so the loop ends.
	evicted := map[types.UID]bool{}
	purged := false
	for ctx.Err() == nil {
		l, err := w.collect(ctx, g, l)
		if err != nil || !l.low() {
			return err
		}
		w.lastLow = time.Now()
		if !w.current().pressure {
			w.set(state{pressure: true})
		}
		pods, err := g.usage(ctx)
		if err != nil {
			return err
		}
		pods = slices.DeleteFunc(pods, func(u usage) bool { return evicted[u.pod.UID] })
		var trash int64
		if g.trash != nil && !purged {
			trash, err = g.trash.Purgeable(time.Now())
			w.warn("measure the trash failed", err)
		}
		// Read again: the pod that caused the shortage may have ended meanwhile, and another pod would be evicted for it.
		if l, err = g.read(); err != nil || !l.low() {
			return err
		}
		a := plan(g.signal, l, pods, trash)
		if a == (action{}) {
			w.giveUp(ctx, g, l, key, pods)
			return nil
		}
		delete(w.impasses, key)
		w.node.Event(corev1.EventTypeWarning, "EvictionThresholdMet", "Attempting to reclaim "+string(g.signal.resource()))
		if a.purgeTrash {
			purged = true
			w.warn("purge the trash failed", g.trash.Relieve(time.Now()))
			continue
		}
		evicted[a.evict.UID] = true
		freed := w.node.Evict(a.evict, Eviction{Message: a.message, Signal: string(g.signal), FreesDisk: a.discards})
		wake.Wait(ctx, freed, time.After(evictionTimeout))
	}
	return nil
}

// collect removes garbage until twice the margin of level.missing is free, so that it is not needed again at once. It returns
// the new level.
func (w *watch) collect(ctx context.Context, g gauge, l level) (level, error) {
	if g.collect != nil {
		w.warn("collect garbage failed", g.collect(ctx, l, func() bool {
			l, err := g.read()
			return err != nil || l.available >= l.threshold+l.threshold/5
		}))
	}
	if g.trash != nil {
		w.warn("collect the trash failed", g.trash.Collect())
	}
	return g.read()
}

// giveUp records and reports a shortage that no step can end.
func (w *watch) giveUp(ctx context.Context, g gauge, l level, key string, pods []usage) {
	i := w.impasses[key]
	if i == nil {
		i = &impasse{}
		w.impasses[key] = i
	}
	if i.told.IsZero() || time.Since(i.told) >= remindEvery {
		var sum int64
		for _, u := range pods {
			sum += u.total
		}
		i.told = time.Now()
		i.obstacle = g.explain(ctx, l, sum)
		faults.Unlisted(w.node.Log).Warn("pressure cannot be relieved", "signal", g.signal, "obstacle", i.obstacle)
		w.node.Event(corev1.EventTypeWarning, "ReclaimFailed", i.obstacle)
	}
	i.tried = time.Now()
	i.available = l.available
}

// warn logs an error that must not keep the next step from being taken.
func (w *watch) warn(what string, err error) {
	if err != nil && !errors.Is(err, context.Canceled) {
		w.node.Log.Warn(what, "err", err)
	}
}
