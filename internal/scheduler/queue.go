package scheduler

import (
	"container/heap"
	"sync/atomic"
	"time"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/backoff"
)

const (
	initialBackoff = time.Second
	maxBackoff     = 10 * time.Second
	// flushAfter is the time after which an unschedulable pod is retried even if no relevant change
	// was seen.
	flushAfter = 5 * time.Minute
)

// waitState is the state of a pending pod.
type waitState int

const (
	ready         waitState = iota // in the heap
	backingOff                     // until its back-off has expired
	unschedulable                  // until a change may have made room
	gated                          // until its scheduling gates are removed, and its claims are created from their templates
	binding                        // a decision or a binding is in progress
)

// waiting is a pending pod.
type waiting struct {
	record   *api.Record
	priority int32
	since    time.Time // when it became ready, for fairness
	arrived  time.Time // when it was first seen, or its scheduling gates were removed
	seq      uint64    // breaks ties
	index    int       // in the heap

	state   waitState
	tries   int
	triedAt time.Time
	yielded bool // since it became ready; see yield
	// helpedBy holds the kinds of change that may make the pod schedulable, in addition to changes that help
	// all pods.
	helpedBy hint
}

// queue orders the pending pods: higher priority first, then longest wait. Its size is limited
// by the number of pods.
type queue struct {
	pods map[string]*waiting // by uid
	heap byUrgency
	seq  uint64
	// idle holds the pods in state backingOff or unschedulable. All of them wait at least until next.
	idle map[*waiting]bool
	next time.Time
	// urgent is at least the priority of each pod in state backingOff.
	urgent int32
	// counts has the number of pods in each state but binding. Other goroutines read it.
	counts [binding + 1]atomic.Int64
}

func newQueue() *queue { return &queue{pods: map[string]*waiting{}, idle: map[*waiting]bool{}} }

// byUrgency implements heap.Interface.
type byUrgency []*waiting

func (h byUrgency) Len() int { return len(h) }
func (h byUrgency) Less(i, j int) bool {
	a := h[i]
	b := h[j]
	if a.priority != b.priority {
		return a.priority > b.priority
	}
	if !a.since.Equal(b.since) {
		return a.since.Before(b.since)
	}
	return a.seq < b.seq
}
func (h byUrgency) Swap(i, j int) {
	h[i], h[j] = h[j], h[i]
	h[i].index = i
	h[j].index = j
}

// Push implements heap.Interface.
func (h *byUrgency) Push(x any) {
	w := x.(*waiting)
	w.index = len(*h)
	*h = append(*h, w)
}

// Pop implements heap.Interface.
func (h *byUrgency) Pop() any {
	old := *h
	w := old[len(old)-1]
	old[len(old)-1] = nil
	*h = old[:len(old)-1]
	return w
}

// put adds a pod or updates its record. If the spec or labels changed, the pod is retried.
func (q *queue) put(r *api.Record, priority int32, changed bool, now time.Time) {
	w := q.pods[r.UID]
	if w == nil {
		q.seq++
		w = &waiting{record: r, priority: priority, since: now, arrived: now, seq: q.seq, state: binding}
		q.pods[r.UID] = w
		q.move(w, ready, now)
		return
	}
	w.record = r
	parked := w.state == unschedulable || w.state == gated
	if changed && parked {
		q.wake(w, now)
	}
}

// move changes the state of a pod.
func (q *queue) move(w *waiting, to waitState, now time.Time) {
	if w.state == ready && to != ready {
		heap.Remove(&q.heap, w.index)
	}
	was := w.state
	w.state = to
	q.counts[was].Add(-1)
	q.counts[to].Add(1)
	if was == gated {
		w.arrived = now
	}
	if to == backingOff || to == unschedulable {
		q.idle[w] = true
		if at := w.due(); len(q.idle) == 1 || at.Before(q.next) {
			q.next = at
		}
	} else {
		delete(q.idle, w)
	}
	if to == backingOff {
		q.urgent = max(q.urgent, w.priority)
	}
	if to == ready && was != ready {
		w.since = now
		w.yielded = false
		heap.Push(&q.heap, w)
	}
}

func (q *queue) drop(uid string) {
	if w := q.pods[uid]; w != nil {
		q.move(w, binding, time.Time{})
		delete(q.pods, uid)
	}
}

// take returns the next pod to schedule, or nil.
func (q *queue) take(now time.Time) *waiting {
	if len(q.heap) == 0 {
		return nil
	}
	q.yield(q.heap[0], now)
	w := q.heap[0]
	q.move(w, binding, now)
	w.tries++
	w.triedAt = now
	return w
}

// yield ends the back-off of the pods with a higher priority than the next pod, which would otherwise take their room and then
// be preempted. A pod yields only once, so that pods that never fit cannot hold it up.
func (q *queue) yield(next *waiting, now time.Time) {
	if next.yielded || next.priority >= q.urgent {
		return
	}
	next.yielded = true
	q.urgent = next.priority
	for w := range q.idle {
		if w.state == backingOff && w.priority > next.priority {
			q.move(w, ready, now)
		}
	}
}

// backoffEnd returns when the back-off of a pod expires.
func (w *waiting) backoffEnd() time.Time {
	return w.triedAt.Add(backoff.Delay(initialBackoff, maxBackoff, w.tries-1))
}

// due returns when an idle pod is tried again, whether or not something has changed.
func (w *waiting) due() time.Time {
	if w.state == backingOff {
		return w.backoffEnd()
	}
	return w.triedAt.Add(flushAfter)
}

// wake makes a pod ready, or lets it wait until its back-off has expired.
func (q *queue) wake(w *waiting, now time.Time) {
	if w.backoffEnd().After(now) {
		q.move(w, backingOff, now)
		return
	}
	q.move(w, ready, now)
}

// helped wakes the unschedulable pods that a change may have made schedulable.
func (q *queue) helped(h hint, now time.Time) {
	if h == helpsNone {
		return
	}
	for w := range q.idle {
		if w.state == unschedulable && h&(w.helpedBy|helpsOthers) != 0 {
			q.wake(w, now)
		}
	}
}

// due wakes the pods whose waiting time has expired. It returns the next expiry, or the zero time.
func (q *queue) due(now time.Time) time.Time {
	if len(q.idle) == 0 {
		return time.Time{}
	}
	if now.Before(q.next) {
		return q.next
	}
	q.next = now.Add(flushAfter)
	for w := range q.idle {
		if at := w.due(); !at.After(now) {
			q.move(w, ready, now)
		} else if at.Before(q.next) {
			q.next = at
		}
	}
	return q.next
}
