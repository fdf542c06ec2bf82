package ingress

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"slices"
	"strconv"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/base/backoff"
	"github.com/wherry-project/wherry/internal/reconcile"
	"github.com/wherry-project/wherry/internal/store"
)

const (
	// taskWorkers is the number of namespaces that are written at the same time. A namespace whose writes hang occupies one worker.
	taskWorkers = 16
	// tasksPerTurn is the number of writes after which a namespace lets the waiting namespaces go first.
	tasksPerTurn = 64
	// The back-off between writes of the same value to the same object, whether they have failed or were reverted.
	firstRetry = 50 * time.Millisecond
	lastRetry  = 2 * time.Minute
)

// task is a write in a user's namespace, where admission may refuse it or take long.
type task struct {
	id string
	// about is the object that gets an Event with the reason if the write fails. Its namespace is that of the task.
	about  api.Object
	reason string
	// version identifies the state from which the write was planned, and value what is written.
	version string
	value   any
	// write returns the written object, or nil.
	write func(context.Context) (api.Object, error)

	sum [sha256.Size]byte // set by fingerprint
}

// fingerprint identifies the value without the times of its conditions, which the first write sets.
func (t *task) fingerprint() ([sha256.Size]byte, error) {
	if t.sum != [sha256.Size]byte{} {
		return t.sum, nil
	}
	value, err := toJSON(t.value)
	if err != nil {
		return t.sum, err
	}
	eachCondition(value, func(condition map[string]any) { delete(condition, transitionTime) })
	text, err := json.Marshal(value)
	if err == nil {
		t.sum = sha256.Sum256(text)
	}
	return t.sum, err
}

// history has the attempts to write one value.
type history struct {
	sum       [sha256.Size]byte
	attempts  int
	notBefore time.Time
	// done has the versions before and after a successful write. The stored object may differ from the value even so, because
	// of its schema or a webhook; a second write would not change that.
	done []string
}

// taskQueue carries out the tasks of the last compilation. Namespaces take turns, and never wait for each other's writes.
type taskQueue struct {
	events reconcile.Recorder
	// recheck asks for another compilation.
	recheck func()
	trigger reconcile.Trigger

	mu      sync.Mutex
	tasks   map[string][]*task // by namespace
	history map[string]history // by the task's id
	plans   int                // counts the calls of replace
	newest  uint64             // the revision of the last write
}

// replace adopts the tasks that were planned at a revision.
func (q *taskQueue) replace(tasks []*task, revision uint64) {
	q.mu.Lock()
	defer q.mu.Unlock()
	old := q.history
	q.plans++
	q.tasks = map[string][]*task{}
	q.history = map[string]history{}
	for _, t := range tasks {
		q.tasks[t.about.GetNamespace()] = append(q.tasks[t.about.GetNamespace()], t)
		if h, ok := old[t.id]; ok {
			q.history[t.id] = h
		}
	}
	for namespace := range q.tasks {
		q.trigger.Add(reconcile.Key{Namespace: namespace})
	}
	if q.newest > revision { // the plan has not seen that write, and may lack the task that corrects it
		q.recheck()
	}
}

// attempt is a task that is due.
type attempt struct {
	*task
	history history
}

// reconcile gives a namespace one turn.
func (q *taskQueue) reconcile(ctx context.Context, _ *store.Snapshot, key reconcile.Key) (time.Duration, error) {
	q.mu.Lock()
	tasks := q.tasks[key.Namespace]
	plan := q.plans
	q.mu.Unlock()
	due, next, err := q.due(tasks)
	if len(due) == 0 {
		return time.Duration(next), err
	}
	due = due[:min(len(due), tasksPerTurn)]
	errs := make([]error, len(due))
	reconcile.Each(ctx, len(due), func(i int) { errs[i] = q.run(ctx, due[i], plan) })
	q.trigger.Add(key)
	return 0, cmp.Or(append(errs, err)...)
}

// due returns the tasks to run now, those with the fewest attempts first, and the time until the next task is due.
func (q *taskQueue) due(tasks []*task) (due []attempt, next wait, failed error) {
	for _, t := range tasks {
		sum, err := t.fingerprint()
		if err != nil {
			failed = err
			continue
		}
		q.mu.Lock()
		h := q.history[t.id]
		q.mu.Unlock()
		switch left := time.Until(h.notBefore); {
		case h.sum != sum:
			due = append(due, attempt{t, history{sum: sum}})
		case slices.Contains(h.done, t.version):
		case left > 0:
			next.within(left)
		default:
			due = append(due, attempt{t, h})
		}
	}
	slices.SortStableFunc(due, func(a, b attempt) int { return a.history.attempts - b.history.attempts })
	return due, next, failed
}

// run makes one attempt. plan is the value of q.plans at which the task was current.
func (q *taskQueue) run(ctx context.Context, a attempt, plan int) error {
	written, err := a.write(ctx)
	h := history{
		sum:       a.history.sum,
		attempts:  a.history.attempts + 1,
		notBefore: time.Now().Add(backoff.Delay(firstRetry, lastRetry, a.history.attempts)),
	}
	var revision uint64
	switch {
	case errors.Is(err, apierr.ErrConflict), errors.Is(err, apierr.ErrAlreadyExists):
		q.recheck()
		err = nil
	case errors.Is(err, apierr.ErrNotFound): // the object is gone, or its definition has no status
		h.done = []string{a.version}
		err = nil
	case err != nil:
		if h.attempts == reportedAttempt {
			q.events.Event(a.about, corev1.EventTypeWarning, a.reason, err.Error())
		}
	case written == nil:
		h.done = []string{a.version}
	default:
		h.done = []string{a.version, written.GetResourceVersion()}
		revision, err = strconv.ParseUint(written.GetResourceVersion(), 10, 64)
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	q.history[a.id] = h
	q.newest = max(q.newest, revision)
	if revision > 0 && q.plans != plan { // the present plan has not seen this write
		q.recheck()
	}
	return err
}

// reportedAttempt is the failed attempt that causes an Event. A single failure may be a change of the leader.
const reportedAttempt = 3
