package scheduler

import (
	"context"
	"fmt"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/store"
)

// makeRoom reserves the node for which a pod is nominated, and evicts the victims from it.
func (l *loop) makeRoom(ctx context.Context, pod *corev1.Pod, p *placed, d Decision, now time.Time) {
	was := l.view.nominated[p.uid]
	l.queue.helped(l.view.nominate(p, d.Nominated), now)
	roomIsMade := was != nil && was.node == d.Nominated && len(d.victims) == 0
	if d.Nominated == "" || roomIsMade {
		return
	}
	for uid, other := range l.view.nominated {
		if other.node == d.Nominated && other.priority < p.priority {
			// This lower-priority pod may no longer fit. Its next attempt finds another node or
			// clears its nomination.
			l.view.release(uid, "")
			l.queue.move(l.queue.pods[uid], ready, now)
		}
	}
	if len(d.victims) > 0 {
		l.Metrics.victims.Observe(float64(len(d.victims)))
	}
	for _, victim := range d.victims {
		victim.preempted = true
		l.write(func() error { return l.evict(ctx, victim, pod, d.Nominated) }, func(err error) {
			if err == nil {
				return
			}
			l.log.Warn("evict pod failed", "pod", victim.namespace+"/"+victim.name, "err", err)
			if v := l.view.pods[victim.uid]; v != nil && !v.deleting {
				v.preempted = false
			}
			l.retry(p.uid)
		})
	}
}

// retry schedules a pod again after a failed write.
func (l *loop) retry(uid string) {
	if w := l.queue.pods[uid]; w != nil && w.state == unschedulable {
		l.queue.wake(w, time.Now())
	}
}

// evict deletes a pod gracefully, and marks it as preempted.
func (s *Scheduler) evict(ctx context.Context, victim *placed, by *corev1.Pod, node string) error {
	key := api.Key{Resource: "pods", Namespace: victim.namespace, Name: victim.name}
	snap, err := s.src.Snapshot(ctx, store.At{Level: store.Any})
	if err != nil {
		return err
	}
	pod, err := store.Get[*corev1.Pod](snap, key)
	if err != nil {
		return apierr.IgnoreNotFound(err)
	}
	if string(pod.UID) != victim.uid || pod.DeletionTimestamp != nil {
		return nil // the victim is gone or leaving, and a new pod with its name was not chosen
	}
	err = s.writer.Disrupt(ctx, pod, corev1.PodReasonPreemptionByScheduler, Name+": preempting to accommodate a higher priority pod")
	if err != nil {
		return apierr.IgnoreNotFound(err)
	}
	s.events.Event(pod, corev1.EventTypeNormal, "Preempted", fmt.Sprintf("Preempted by pod %s on node %s", by.UID, node))
	return nil
}
