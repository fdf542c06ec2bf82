package dispatch

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/wherry-project/wherry/gen/internalv1"
	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/base/backoff"
	"github.com/wherry-project/wherry/internal/base/guard"
)

// atOnce bounds how many statuses of one node are stored concurrently. Concurrent writes share Raft
// entries.
const atOnce = 64

const (
	// storeTimeout bounds one write.
	storeTimeout = 10 * time.Second
	// A write is tried maxTries times. The delay after a failure doubles from firstPause up to lastPause.
	maxTries   = 6
	firstPause = 100 * time.Millisecond
	lastPause  = 3200 * time.Millisecond
)

// reports stores a node's reports. The statuses of different pods are written concurrently; for
// each pod, and for the node, only the newest pending status is written. Events are written in
// batches. reports never blocks the session's reader, so heartbeats are answered even while the
// store accepts no writes.
type reports struct {
	se    *session
	slots chan struct{}
	group sync.WaitGroup

	mu      sync.Mutex
	closed  bool
	newest  map[string]*internalv1.PodStatus // pending, by uid
	busy    map[string]bool
	node    *corev1.Node    // pending status and annotations
	events  []*corev1.Event // pending
	dropped int
	writing map[string]bool // whether node and events have a writer

	refused time.Time // of the last Event about a refused status; only storeNode uses it
}

// remindEvery is how often the Event about a refused status is repeated. Events expire after an hour.
const remindEvery = 30 * time.Minute

// maxEvents bounds the Events of a node that wait to be stored.
const maxEvents = 1000

func newReports(se *session) *reports {
	return &reports{
		se: se, slots: make(chan struct{}, atOnce), newest: map[string]*internalv1.PodStatus{}, busy: map[string]bool{},
		writing: map[string]bool{},
	}
}

func (r *reports) put(ctx context.Context, m *internalv1.PodStatus) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.closed {
		return
	}
	r.newest[m.GetUid()] = m
	if !r.busy[m.GetUid()] {
		r.busy[m.GetUid()] = true
		r.group.Go(func() { r.work(ctx, m.GetUid()) })
	}
}

// putNode queues the newest status of the node.
func (r *reports) putNode(ctx context.Context, report *corev1.Node) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.node = report
	r.writeLocked(ctx, "node", r.storeNode)
}

// putEvent queues an Event. If the queue is full, the oldest Events are dropped.
func (r *reports) putEvent(ctx context.Context, e *corev1.Event) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.events = append(r.events, e)
	if len(r.events) > maxEvents {
		r.events = r.events[1:]
		r.dropped++
	}
	r.writeLocked(ctx, "events", r.storeEvents)
}

// writeLocked runs store in the background until nothing is pending, unless it is already running.
func (r *reports) writeLocked(ctx context.Context, what string, store func(context.Context) (more bool)) {
	if r.closed || r.writing[what] {
		return
	}
	r.writing[what] = true
	r.group.Go(func() {
		for store(ctx) {
		}
	})
}

func (r *reports) storeNode(ctx context.Context) (more bool) {
	r.mu.Lock()
	report := r.node
	r.node = nil
	if report == nil || ctx.Err() != nil {
		r.writing["node"] = false
		r.mu.Unlock()
		return false
	}
	r.mu.Unlock()
	limited, cancel := context.WithTimeout(ctx, storeTimeout)
	defer cancel()
	err := guard.Call(r.se.s.cfg.Log, func() error { return r.se.writer.ReportNode(limited, report) })
	if err != nil {
		r.se.s.cfg.Log.Warn("store node status failed", "node", r.se.node, "err", err)
	}
	if errors.Is(err, apierr.ErrForbidden) && time.Since(r.refused) > remindEvery {
		r.refused = time.Now()
		r.putEvent(ctx, refusal(r.se.node, err))
	}
	return true
}

// refusal returns the Event for a node whose status was refused.
func refusal(node string, err error) *corev1.Event {
	now := metav1.Time{Time: time.Now().Truncate(time.Second)}
	return &corev1.Event{
		ObjectMeta: metav1.ObjectMeta{Namespace: metav1.NamespaceDefault, GenerateName: node + "-"},
		// kubectl describe also finds a node's Events by its name as the UID.
		InvolvedObject: corev1.ObjectReference{APIVersion: "v1", Kind: "Node", Name: node, UID: types.UID(node)},
		Type:           corev1.EventTypeWarning, Reason: "NodeStatusRefused", Message: fmt.Sprintf("%.1000s", err),
		Source: corev1.EventSource{Component: "kubelet"}, FirstTimestamp: now, LastTimestamp: now, Count: 1,
	}
}

func (r *reports) storeEvents(ctx context.Context) (more bool) {
	r.mu.Lock()
	batch := r.events
	dropped := r.dropped
	r.events = nil
	r.dropped = 0
	if len(batch) == 0 || ctx.Err() != nil {
		r.writing["events"] = false
		r.mu.Unlock()
		return false
	}
	r.mu.Unlock()
	if dropped > 0 {
		r.se.s.cfg.Log.Warn("node events dropped", "node", r.se.node, "count", dropped)
	}
	ctx, cancel := context.WithTimeout(ctx, storeTimeout)
	defer cancel()
	if err := guard.Call(r.se.s.cfg.Log, func() error { return r.se.writer.PutEvents(ctx, batch) }); err != nil {
		r.se.s.cfg.Log.Warn("store node events failed", "node", r.se.node, "err", err)
	}
	return true
}

// wait stops accepting reports and waits for the writes in progress.
func (r *reports) wait() {
	r.mu.Lock()
	r.closed = true
	r.mu.Unlock()
	r.group.Wait()
}

// work stores one pod's pending statuses until the queue is empty. It retries temporary
// failures a few times and then gives up, because the node resends the status.
func (r *reports) work(ctx context.Context, uid string) {
	retry := backoff.Backoff{First: firstPause, Last: lastPause}
	failures := 0
	for {
		r.mu.Lock()
		m := r.newest[uid]
		if m == nil || ctx.Err() != nil || failures == maxTries {
			delete(r.newest, uid)
			delete(r.busy, uid)
			r.mu.Unlock()
			return
		}
		r.mu.Unlock()
		if r.store(ctx, m) {
			retry.Reset()
			failures = 0
			r.mu.Lock()
			if r.newest[uid] == m {
				delete(r.newest, uid)
			}
			r.mu.Unlock()
			continue
		}
		failures++
		_ = retry.Wait(ctx) // the next round notices the end of ctx
	}
}

// store writes one status and acknowledges it. It reports whether the status is settled: stored, or
// impossible to store. Other errors may be due to state that this member or the node has not seen
// yet, so they are worth a retry.
func (r *reports) store(ctx context.Context, m *internalv1.PodStatus) bool {
	select {
	case r.slots <- struct{}{}:
		defer func() { <-r.slots }()
	case <-ctx.Done():
		return false
	}
	limited, cancel := context.WithTimeout(ctx, storeTimeout)
	defer cancel()
	err := guard.Call(r.se.s.cfg.Log, func() error { return r.write(limited, m) })
	log := r.se.s.cfg.Log.With("node", r.se.node, "pod", m.GetNamespace()+"/"+m.GetName(), "err", err)
	switch {
	case err == nil, errors.Is(err, apierr.ErrNotFound):
	case isRejection(err):
		log.Warn("pod status rejected")
	default:
		if ctx.Err() == nil {
			log.Warn("store pod status failed")
		}
		return false
	}
	ack := &internalv1.StatusAck{Uid: m.GetUid(), Sequence: m.GetSequence()}
	if err := r.se.push(ctx, &internalv1.SessionResponse{Message: &internalv1.SessionResponse_StatusAck{StatusAck: ack}}); err != nil {
		r.se.cancel()
	}
	return true
}

// isRejection reports whether an error says that a status can never be stored. A denial by a webhook or policy may
// have the same kind, but ends when the webhook or policy changes.
func isRejection(err error) bool {
	if apierr.IsForeign(err) {
		return false
	}
	return errors.Is(err, apierr.ErrInvalid) || errors.Is(err, apierr.ErrTooLarge)
}

// write stores a status. If nothing of the pod is left on the node, it also deletes the object,
// even if the status is invalid or refused.
func (r *reports) write(ctx context.Context, m *internalv1.PodStatus) error {
	if m.GetStatus() != nil {
		st := &corev1.PodStatus{}
		if err := api.FromAny(m.GetStatus(), st); err != nil {
			return apierr.New(apierr.ErrInvalid, "pod_status.status: %v", err)
		}
		err := r.se.writer.ReportPod(ctx, m.GetNamespace(), m.GetName(), m.GetUid(), st)
		refused := errors.Is(err, apierr.ErrForbidden) && !apierr.IsForeign(err) // such as an address that the node has lost
		// A status that can never be stored must not keep the object of a pod that is gone.
		dispensable := m.GetTerminated() && (isRejection(err) || refused)
		if err != nil && !dispensable {
			return err
		}
	}
	if !m.GetTerminated() {
		return nil
	}
	zero := int64(0)
	uid := types.UID(m.GetUid())
	return r.se.writer.Delete(ctx, api.Key{Resource: "pods", Namespace: m.GetNamespace(), Name: m.GetName()},
		metav1.DeleteOptions{GracePeriodSeconds: &zero, Preconditions: &metav1.Preconditions{UID: &uid}})
}
