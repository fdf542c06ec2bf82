package reconcile

import (
	"sync"
	"time"

	"github.com/wherry-project/wherry/internal/base/backoff"
)

const (
	firstPause = 5 * time.Millisecond
	lastPause  = time.Minute
	// queueTurn is how long a namespace's keys come first. With one key for each turn, each quick key would wait for a slow key.
	queueTurn = time.Second
)

// queue gives each key to one worker at a time. A key is queued only once, so the size is limited
// by the number of distinct keys. Workers run only while there are keys: most controllers are idle, and a
// waiting worker would keep its stack. Namespaces take turns, so that the keys of one tenant do not all come first.
type queue struct {
	// startWorker starts a goroutine that takes keys. It is called with mu held, and must be set before the first key is added.
	startWorker func()

	mu     sync.Mutex
	spare  int               // how many more workers may be started
	turns  []string          // the namespaces that have queued keys
	keys   map[string][]Key  // by namespace
	queued map[Key]time.Time // since when
	busy   map[Key]bool
	dirty  map[Key]bool // changed while busy
	fails  map[Key]int
	timers map[Key]*time.Timer
	due    map[Key]time.Time
	closed bool
	// turnBegan is when the first namespace of turns got its first key in this turn, or zero.
	turnBegan time.Time

	metrics queueMetrics
}

func newQueue(workers int, m queueMetrics) *queue {
	return &queue{
		spare: workers, metrics: m, keys: map[string][]Key{}, queued: map[Key]time.Time{}, busy: map[Key]bool{}, dirty: map[Key]bool{},
		fails: map[Key]int{}, timers: map[Key]*time.Timer{}, due: map[Key]time.Time{},
	}
}

func (q *queue) addAll(keys []Key) {
	q.mu.Lock()
	defer q.mu.Unlock()
	for _, k := range keys {
		q.addLocked(k)
	}
}

func (q *queue) addLocked(k Key) {
	_, queued := q.queued[k]
	switch {
	case q.closed || queued:
	case q.busy[k]:
		q.dirty[k] = true
	default:
		q.queued[k] = time.Now()
		q.metrics.adds.Inc()
		q.metrics.depth.Inc()
		if len(q.keys[k.Namespace]) == 0 {
			q.turns = append(q.turns, k.Namespace)
		}
		q.keys[k.Namespace] = append(q.keys[k.Namespace], k)
		if q.spare > 0 {
			q.spare--
			q.startWorker()
		}
	}
}

// take returns the next key. It reports false if the queue is empty or closed; the worker must then end.
func (q *queue) take() (Key, bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if len(q.turns) == 0 || q.closed {
		q.spare++
		return Key{}, false
	}
	k := q.nextLocked()
	q.metrics.depth.Dec()
	q.metrics.waited.Observe(time.Since(q.queued[k]).Seconds())
	delete(q.queued, k)
	q.busy[k] = true
	return k, true
}

// nextLocked removes the oldest key of the namespace whose turn it is.
func (q *queue) nextLocked() Key {
	now := time.Now()
	switch {
	case q.turnBegan.IsZero():
		q.turnBegan = now
	case now.Sub(q.turnBegan) >= queueTurn:
		q.turns = append(q.turns[1:], q.turns[0])
		q.turnBegan = now
	}
	namespace := q.turns[0]
	keys := q.keys[namespace]
	q.keys[namespace] = keys[1:]
	if len(keys) == 1 {
		delete(q.keys, namespace)
		q.turns = q.turns[1:]
		q.turnBegan = time.Time{}
	}
	return keys[0]
}

// done ends the work on a key. The key is queued again immediately if it changed in the meantime,
// and after requeueAfter if that is positive.
func (q *queue) done(k Key, requeueAfter time.Duration) {
	q.mu.Lock()
	defer q.mu.Unlock()
	delete(q.busy, k)
	if q.dirty[k] {
		delete(q.dirty, k)
		q.addLocked(k)
	}
	if requeueAfter > 0 && !q.closed {
		q.laterLocked(k, requeueAfter)
	}
}

// maxDelay limits every timer. Controllers compute delays from dates, so a delay is wrong once the
// clock has been corrected.
const maxDelay = 10 * time.Minute

func (q *queue) laterLocked(k Key, d time.Duration) {
	d = min(d, maxDelay)
	due := time.Now().Add(d)
	if t := q.timers[k]; t != nil {
		if q.due[k].Before(due) && q.due[k].After(time.Now()) {
			return
		}
		t.Stop()
	}
	q.due[k] = due
	q.timers[k] = time.AfterFunc(d, func() {
		q.mu.Lock()
		defer q.mu.Unlock()
		if q.due[k].Equal(due) {
			delete(q.timers, k)
			delete(q.due, k)
		}
		q.addLocked(k)
	})
}

// failed counts a failure and returns the delay before the next attempt.
func (q *queue) failed(k Key) time.Duration {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.metrics.retries.Inc()
	n := q.fails[k]
	q.fails[k] = n + 1
	return backoff.Delay(firstPause, lastPause, n)
}

func (q *queue) forget(k Key) {
	q.mu.Lock()
	defer q.mu.Unlock()
	delete(q.fails, k)
}

// close stops the timers. No worker is started afterwards.
func (q *queue) close() {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.closed = true
	q.metrics.depth.Sub(float64(len(q.queued)))
	for _, t := range q.timers {
		t.Stop()
	}
}
