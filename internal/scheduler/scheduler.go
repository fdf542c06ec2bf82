package scheduler

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/equality"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/podstate"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/base/guard"
	"github.com/wherry-project/wherry/internal/base/wake"
	"github.com/wherry-project/wherry/internal/reconcile"
	"github.com/wherry-project/wherry/internal/store"
)

// Name is the schedulerName of the pods that this scheduler handles.
const Name = corev1.DefaultSchedulerName

// Identity declares the scheduler's name, user, Event source and rights.
var Identity = reconcile.Identity{Name: "scheduler", User: api.User{Name: "system:kube-scheduler"}}.
	Allow("create", "", "pods/binding").
	Allow("update patch", "", "pods/status").
	Allow("delete", "", "pods").
	Allow("update", "", "persistentvolumes persistentvolumeclaims").
	Allow("create update", "resource.k8s.io", "resourceclaims").
	Allow("update", "resource.k8s.io", "resourceclaims/status resourceclaims/binding").
	Events(Name)

// binds limits the writes in progress. Concurrent writes share a log entry.
const binds = 128

// maxConflicts is how often a write is tried while its object keeps changing.
const maxConflicts = 5

// APIWriter is the interface through which the scheduler writes; apiserver.Direct implements it.
type APIWriter interface {
	Bind(ctx context.Context, pod *corev1.Pod, node string) error
	Create(ctx context.Context, obj api.Object) (api.Object, error)
	Update(ctx context.Context, obj api.Object) (api.Object, error)
	UpdateStatus(ctx context.Context, obj api.Object) (api.Object, error)
	Disrupt(ctx context.Context, pod *corev1.Pod, reason, message string) error
}

// Scheduler binds pods to nodes.
type Scheduler struct {
	// Metrics may be replaced before Run.
	Metrics *Metrics

	src    reconcile.Source
	writer APIWriter
	events reconcile.Recorder
	log    *slog.Logger
}

// New returns a scheduler.
func New(src reconcile.Source, writer APIWriter, events reconcile.Recorder, log *slog.Logger) *Scheduler {
	return &Scheduler{NewMetrics(nil), src, writer, events, log}
}

// Run schedules pods until ctx ends, and then returns nil.
func (s *Scheduler) Run(ctx context.Context) error {
	for pause := time.Duration(0); ; {
		if !wake.Sleep(ctx, pause) {
			return nil
		}
		err := s.term(ctx)
		switch {
		case ctx.Err() != nil:
			return nil //nolint:nilerr // the end of ctx is no failure
		case errors.Is(err, apierr.ErrExpired):
			pause = 0
		default:
			s.log.Warn("scheduler failed; restarting", "err", err)
			pause = min(pause*2+50*time.Millisecond, 5*time.Second)
		}
	}
}

// term lists all objects and then follows the changes until the watch fails.
func (s *Scheduler) term(ctx context.Context) error {
	snap, err := s.src.Snapshot(ctx, store.At{Level: store.Any})
	if err != nil {
		return err
	}
	// Writes in progress outlive the watch, so that the next term sees the rooms and devices that they take.
	watching, cancel := context.WithCancel(ctx)
	defer cancel()
	w, err := s.src.Watch(watching, store.Filter{}, snap.Revision())
	if err != nil {
		return err
	}
	l := &loop{
		Scheduler: s, codec: snap.Codec(), view: NewView(), queue: newQueue(),
		preparing: map[string]*preparing{}, batches: make(chan []store.Event), taken: make(chan struct{}, 1), failed: make(chan error, 1),
		results: make(chan func()),
	}
	s.Metrics.queue.Store(l.queue)
	defer s.Metrics.queue.CompareAndSwap(l.queue, nil)
	l.all.Go(func() { l.follow(watching, w) })
	err = guard.Call(s.log, func() error { return l.run(ctx, snap) }) // the next term starts with a new view
	cancel()
	w.Stop()
	l.drain()
	return err
}

// loop is the state of one term. Except for the channels, only the goroutine of run uses it.
type loop struct {
	*Scheduler
	codec *api.Codec
	view  *View
	queue *queue
	// preparing holds the pods that wait for their volumes or devices, by UID.
	preparing map[string]*preparing

	batches  chan []store.Event
	taken    chan struct{} // acknowledges a batch; buffered, because follow may have ended
	failed   chan error
	results  chan func() // processes the result of a write
	inFlight int         // writes in progress
	all      sync.WaitGroup
}

// follow passes the changes of the store to run.
func (l *loop) follow(ctx context.Context, w *store.Watch) {
	for {
		events, _, err := w.Next(ctx)
		if err != nil {
			l.failed <- err
			return
		}
		select {
		case l.batches <- events:
		case <-ctx.Done():
			l.failed <- ctx.Err()
			return
		}
		select {
		case <-l.taken:
		case <-ctx.Done():
			l.failed <- ctx.Err()
			return
		}
	}
}

// run alternates between processing all pending changes and scheduling one pod.
func (l *loop) run(ctx context.Context, snap *store.Snapshot) error {
	for _, resource := range resources() {
		for r := range snap.Scan(resource, "", api.Key{}) {
			l.change(store.Event{Revision: r.Revision, New: r})
		}
	}
	timer := time.NewTimer(time.Hour)
	defer timer.Stop()
	for {
		now := time.Now()
		deadline := l.expire(ctx, now) // first, since it may wake pods
		next := earlier(l.queue.due(now), deadline)
		idle := len(l.queue.heap) == 0 || l.inFlight >= binds
		if idle {
			timer.Reset(until(next))
			if err := l.wait(ctx, timer.C); err != nil {
				return err
			}
			continue
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case err := <-l.failed:
			return err
		case events := <-l.batches:
			l.take(ctx, events)
		case process := <-l.results:
			l.inFlight--
			process()
		default:
			l.scheduleOne(ctx)
		}
	}
}

// earlier returns the earlier of two times. The zero time means never.
func earlier(a, b time.Time) time.Time {
	if a.IsZero() {
		return b
	}
	if !b.IsZero() && b.Before(a) {
		return b
	}
	return a
}

func until(t time.Time) time.Duration {
	if t.IsZero() {
		return time.Hour
	}
	return max(0, time.Until(t))
}

// wait blocks until there is a change, a result or a timeout, and processes it.
func (l *loop) wait(ctx context.Context, timer <-chan time.Time) error {
	select {
	case <-ctx.Done():
		return ctx.Err()
	case err := <-l.failed:
		return err
	case events := <-l.batches:
		l.take(ctx, events)
	case process := <-l.results:
		l.inFlight--
		process()
	case <-timer:
	}
	return nil
}

// drain waits until all writes and follow have ended.
func (l *loop) drain() {
	for ; l.inFlight > 0; l.inFlight-- {
		<-l.results
	}
	l.all.Wait()
}

func (l *loop) take(ctx context.Context, events []store.Event) {
	h := helpsNone
	for _, e := range events {
		h |= l.change(e)
	}
	l.queue.helped(h, time.Now())
	l.prepareAll(ctx)
	l.taken <- struct{}{}
}

// change processes one change of the store. It skips an object that causes a panic, which would recur in every term.
func (l *loop) change(e store.Event) hint {
	h := helpsNone
	err := guard.Call(l.log, func() (err error) {
		h, err = l.view.Apply(l.codec, e)
		if err == nil && e.Key().Resource == "pods" {
			l.pod(e, time.Now())
		}
		return err
	})
	if err != nil {
		l.log.Error("read object for scheduling failed", "key", e.Key().String(), "err", err)
		return helpsNone
	}
	return h
}

// pod updates the queue of pending pods.
func (l *loop) pod(e store.Event, now time.Time) {
	samePod := e.Old != nil && e.New != nil && e.New.UID == e.Old.UID
	if e.Old != nil && !samePod {
		l.drop(e.Old.UID, "", now)
		if p := l.view.pods[e.Old.UID]; p != nil { // the pod was assumed to be on a node
			l.queue.helped(l.view.remove(e.Old.UID), now)
		}
	}
	r := e.New
	if r == nil {
		return
	}
	f := r.Index.Fields
	phase := corev1.PodPhase(f.Get("status.phase"))
	pending := f.Get("spec.nodeName") == "" && !r.Index.Deleting && !podstate.TerminalPhase(phase)
	if !pending || f.Get("spec.schedulerName") != Name {
		l.drop(r.UID, f.Get("spec.nodeName"), now)
		return
	}
	priority := int32(0)
	known := l.queue.pods[r.UID]
	if known == nil {
		pod, ok := l.decode(r)
		if !ok {
			return
		}
		if pod.Spec.Priority != nil {
			priority = *pod.Spec.Priority
		}
		if node := pod.Status.NominatedNodeName; node != "" { // by a previous leader
			l.view.nominate(placedOf(pod), node)
		}
	}
	l.queue.put(r, priority, known != nil && l.changed(known.record, r), now)
}

// drop forgets a pending pod that was bound or will never be.
func (l *loop) drop(uid, node string, now time.Time) {
	if l.preparing[uid] != nil {
		l.forget(uid)
		l.unassume(uid, now)
	}
	l.queue.drop(uid)
	l.queue.helped(l.view.release(uid, node), now)
}

// changed reports whether the spec, the labels or the generated claims of a pending pod have changed.
func (l *loop) changed(old, now *api.Record) bool {
	a, ok := l.decode(old)
	b, ok2 := l.decode(now)
	if !ok || !ok2 {
		return true
	}
	return a.Generation != b.Generation || !sameLabels(a.Labels, b.Labels) ||
		!equality.Semantic.DeepEqual(a.Status.ResourceClaimStatuses, b.Status.ResourceClaimStatuses)
}

func (l *loop) decode(r *api.Record) (*corev1.Pod, bool) {
	obj, err := l.codec.Decode(r)
	if err != nil {
		l.log.Error("decode object for scheduling failed", "key", r.Key.String(), "err", err)
		return nil, false
	}
	return obj.(*corev1.Pod), true
}

// scheduleOne schedules the next pod of the queue.
func (l *loop) scheduleOne(ctx context.Context) {
	now := time.Now()
	w := l.queue.take(now)
	pod, ok := l.decode(w.record)
	if !ok {
		l.queue.move(w, unschedulable, now)
		return
	}
	err := guard.Call(l.log, func() error {
		l.schedule(ctx, w, pod, now)
		return nil
	})
	if err != nil {
		l.setAside(ctx, w, pod, err)
	}
}

// setAside treats a pod whose attempt has panicked as unschedulable, and frees what the attempt has taken.
func (l *loop) setAside(ctx context.Context, w *waiting, pod *corev1.Pod, err error) {
	uid := w.record.UID
	now := time.Now()
	l.log.Error("schedule pod failed", "pod", pod.Namespace+"/"+pod.Name, "err", err)
	l.forget(uid)
	l.unassume(uid, now)
	l.queue.helped(l.view.release(uid, ""), now)
	w.helpedBy = helpsNone
	l.queue.move(w, unschedulable, now)
	l.refuse(ctx, pod, corev1.PodReasonSchedulerError, err.Error())
}

// schedule makes one attempt to find a node for a pod that was taken from the queue.
func (l *loop) schedule(ctx context.Context, w *waiting, pod *corev1.Pod, now time.Time) {
	if len(pod.Spec.SchedulingGates) > 0 || awaitsTemplate(pod) {
		// No attempt was made.
		w.tries = 0
		w.triedAt = time.Time{}
		l.queue.move(w, gated, now)
		if len(pod.Spec.SchedulingGates) > 0 {
			l.refuse(ctx, pod, corev1.PodReasonSchedulingGated, "Scheduling is blocked due to non-empty scheduling gates")
		}
		return
	}
	l.unassume(w.record.UID, now)
	info := podInfoOf(pod)
	d := decide(ctx, l.view, info)
	p := info.placed
	l.Metrics.algorithm.Observe(time.Since(now).Seconds())
	if d.Node == "" {
		l.Metrics.unschedulable.observe(now)
		w.helpedBy = d.helpedBy
		l.queue.move(w, unschedulable, now)
		l.makeRoom(ctx, pod, p, d, now)
		if d.Nominated == "" {
			l.withdraw(ctx, pod, l.view.devices.reservedFor(pod))
		}
		l.events.Event(pod, corev1.EventTypeWarning, "FailedScheduling", d.Message)
		l.refuse(ctx, pod, corev1.PodReasonUnschedulable, d.Message)
		return
	}
	l.queue.helped(l.view.release(p.uid, d.Node), now)
	p.node = d.Node
	p.request = d.request
	p.assumed = true
	l.view.place(p)
	l.prepare(ctx, pod, d, now)
}

func (l *loop) bind(ctx context.Context, pod *corev1.Pod, node string) {
	w := l.queue.pods[string(pod.UID)] // the watch may remove the pod from the queue before the result arrives
	l.write(func() error { return l.writer.Bind(ctx, pod, node) }, func(err error) {
		l.Metrics.bound(w, err)
		l.bound(pod, node, err)
	})
}

// write runs do in the background, and then calls process with the result on the loop's goroutine.
func (l *loop) write(do func() error, process func(error)) {
	l.inFlight++
	go func() {
		err := guard.Call(l.log, do)
		l.results <- func() { process(err) }
	}()
}

// refuse writes the reason why a pod is unschedulable, and its nominated node, to the pod's status.
func (l *loop) refuse(ctx context.Context, pod *corev1.Pod, reason, message string) {
	node := ""
	if p := l.view.nominated[string(pod.UID)]; p != nil {
		node = p.node
	}
	out, changed := refused(pod, reason, message, node, time.Now())
	if !changed {
		return
	}
	l.write(func() error {
		_, err := l.writer.UpdateStatus(ctx, out)
		return err
	}, func(err error) {
		if err != nil && !gone(err) {
			l.log.Warn("write PodScheduled condition failed", "pod", pod.Namespace+"/"+pod.Name, "err", err)
		}
		if err != nil {
			l.retry(string(pod.UID))
		}
	})
}

// bound processes the result of a binding. The watch reports it too.
func (l *loop) bound(pod *corev1.Pod, node string, err error) {
	name := pod.Namespace + "/" + pod.Name
	uid := string(pod.UID)
	now := time.Now()
	if err == nil {
		l.events.Event(pod, corev1.EventTypeNormal, "Scheduled", fmt.Sprintf("Successfully assigned %s to %s", name, node))
		return
	}
	if gone(err) {
		l.unassume(uid, now)
	} else {
		// The write may have succeeded, so the room stays taken until the next attempt.
		l.log.Warn("bind pod failed", "pod", name, "node", node, "err", err)
		l.events.Event(pod, corev1.EventTypeWarning, "FailedScheduling", "binding rejected: "+err.Error())
	}
	if w := l.queue.pods[uid]; w != nil && w.state == binding {
		l.queue.wake(w, now)
	}
}

// unassume frees the room of a pod that was assumed to be on a node.
func (l *loop) unassume(uid string, now time.Time) {
	if p := l.view.pods[uid]; p != nil && p.assumed {
		l.queue.helped(l.view.remove(uid), now)
	}
}

// gone reports whether a write failed because the pod was deleted or changed, which the watch will
// report too.
func gone(err error) bool {
	return errors.Is(err, apierr.ErrNotFound) || errors.Is(err, apierr.ErrConflict) || errors.Is(err, context.Canceled)
}
