package raftstore

import (
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/wherry-project/wherry/internal/raftstore/raftdisk"
)

const (
	// slowAfter is how long a write or sync may take before the disk counts as slow. healthyAfter is how
	// long all operations must stay below slowAfter before the disk counts as healthy again.
	slowAfter    = time.Second
	healthyAfter = 30 * time.Second
	// watchEvery is the interval at which diskMonitor checks the disk.
	watchEvery = 250 * time.Millisecond
)

// diskWatch measures how long writes and syncs take.
type diskWatch struct {
	mu       sync.Mutex
	now      map[int]use // operations in progress
	number   int
	worst    time.Duration   // since the last call of take
	syncs    [3]took         // the last three, newest first
	votes    map[string]took // by member, for its last vote
	finished func(time.Duration)
}

// use is a disk operation in progress.
type use struct {
	start time.Time
	sync  bool
}

// took is the duration of a finished operation and the time at which it ended.
type took struct {
	d  time.Duration
	at time.Time
}

// begin is called before a write or a sync of the disk, and done after it.
func (w *diskWatch) begin(sync bool) (done func()) {
	start := time.Now()
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.now == nil {
		w.now = map[int]use{}
	}
	w.number++
	n := w.number
	w.now[n] = use{start, sync}
	return func() {
		end := time.Now()
		d := end.Sub(start)
		w.mu.Lock()
		delete(w.now, n)
		w.worst = max(w.worst, d)
		if sync {
			w.syncs = [3]took{{d, end}, w.syncs[0], w.syncs[1]}
		}
		f := w.finished
		w.mu.Unlock()
		if f != nil {
			f(d)
		}
	}
}

// observe registers a function that is called with the duration of each disk operation.
func (w *diskWatch) observe(f func(time.Duration)) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.finished = f
}

// take returns the longest duration since the last call, including operations still in progress.
func (w *diskWatch) take(now time.Time) time.Duration {
	w.mu.Lock()
	defer w.mu.Unlock()
	d := w.worst
	w.worst = 0
	for _, u := range w.now {
		d = max(d, now.Sub(u.start))
	}
	return d
}

// sync estimates how long a sync takes at present: the median of the last three, or the time that a
// sync in progress has already taken if that is longer and at least slowAfter. (A single slow sync
// does not predict the next sync.)
func (w *diskWatch) sync(now time.Time) time.Duration {
	w.mu.Lock()
	defer w.mu.Unlock()
	var last [3]time.Duration
	for i, s := range w.syncs {
		if !s.old(now) {
			last[i] = s.d
		}
	}
	slices.Sort(last[:])
	d := last[1]
	for _, u := range w.now {
		if so := now.Sub(u.start); u.sync && so >= slowAfter {
			d = max(d, so)
		}
	}
	return d
}

// voted records how long another member took to vote, which includes two syncs of its disk.
func (w *diskWatch) voted(id string, d time.Duration) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.votes == nil {
		w.votes = map[string]took{}
	}
	w.votes[id] = took{d / 2, time.Now()}
}

// voteSync estimates the longest sync time of the members that were asked for votes.
func (w *diskWatch) voteSync(now time.Time) (d time.Duration) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for id, v := range w.votes {
		if v.old(now) {
			delete(w.votes, id)
		} else {
			d = max(d, v.d)
		}
	}
	return d
}

// old reports whether the measurement is too old to predict the next operation. Slow operations are
// remembered for longer, because they may also happen less often.
func (t took) old(now time.Time) bool { return now.Sub(t.at) > healthyAfter+2*electionSyncs*t.d }

// diskState turns measurements into DiskReport.
type diskState struct {
	path string
	now  DiskReport
	bad  time.Time // when the disk was last slow
}

// look returns a report if the state of the disk has changed.
func (d *diskState) look(at time.Time, took time.Duration, full bool) (report DiskReport, ok bool) {
	slow := d.now.Slow
	switch {
	case took >= slowAfter:
		slow = true
		d.bad = at
	case at.Sub(d.bad) >= healthyAfter:
		slow = false
	}
	// Report again when the delay grows a lot: the first report is sent before the slow operation
	// has ended.
	worse := took >= slowAfter && took >= 2*d.now.Delay
	if slow && d.now.Slow {
		took = max(took, d.now.Delay) // an improvement is not reported while the disk is slow
	}
	if slow == d.now.Slow && full == d.now.Full && !worse {
		return d.now, false
	}
	d.now = DiskReport{Path: d.path, Slow: slow, Full: full, Delay: took}
	switch {
	case full:
		d.now.Message = fmt.Sprintf("the disk of %s is full: no object can be created until there is free space; deletions still work",
			d.path)
	case slow:
		d.now.Message = fmt.Sprintf("the disk of %s is slow: a sync takes %s, and so does every write; reads are not affected",
			d.path, took.Round(100*time.Millisecond))
	default:
		d.now.Message = fmt.Sprintf("the disk of %s has recovered", d.path)
	}
	return d.now, true
}

// diskMonitor reacts to a slow or full disk: it reports the disk's state, adapts the election timeout, and gives up leadership.
type diskMonitor struct {
	dir        string
	report     func(DiskReport) // may be nil
	timeouts   Timeouts
	log        *slog.Logger
	life       *lifetime
	lib        *library
	entries    *raftdisk.Log
	writer     *writer
	succession *succession
	metrics    *metrics

	watch diskWatch
}

// run reports when the disk becomes slow or full, and when it recovers.
func (m *diskMonitor) run() {
	state := diskState{path: m.dir}
	var yield yielding
	tick := time.NewTicker(watchEvery)
	defer tick.Stop()
	for {
		select {
		case now := <-tick.C:
			if m.entries.Full() {
				m.entries.Prepare()
			}
			full := m.entries.Full()
			// A disk may fill up and recover between two checks.
			report, ok := state.look(now, m.watch.take(now), m.writer.takeRefused() || full)
			m.metrics.disk(state.now)
			m.waitForVotes(now)
			if full && m.lib.leads() && yield.due(now) {
				yield.attempted(now)
				m.life.spawn(m.succession.leadElsewhere)
			}
			if !ok {
				continue
			}
			if report.Slow || report.Full {
				m.log.Warn(report.Message, "path", report.Path, "delay", report.Delay)
			} else {
				m.log.Info(report.Message, "path", report.Path)
			}
			if !report.Full {
				yield = yielding{}
			}
			if m.report != nil {
				m.report(report)
			}
		case <-m.life.ctx.Done():
			return
		}
	}
}
