package nodelink

import (
	"context"
	"log/slog"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/gen/internalv1"
	"github.com/wherry-project/wherry/internal/api/podspec"
)

// maxEvents bounds the Events that wait while no member can be reached. The oldest are dropped.
const maxEvents = 512

// Outbox holds the statuses and Events of the node until the primary session has delivered them.
type Outbox struct {
	changed *broadcast
	log     *slog.Logger

	mu       sync.Mutex
	statuses map[string]*internalv1.PodStatus // by uid, not yet acknowledged
	sequence map[string]uint64
	node     *internalv1.NodeStatus // newest
	events   []*internalv1.NodeEvent
	dropped  int
}

func newOutbox(changed *broadcast, log *slog.Logger) *Outbox {
	return &Outbox{changed: changed, log: log, statuses: map[string]*internalv1.PodStatus{}, sequence: map[string]uint64{}}
}

// Report queues the newest status of a pod. terminated means that nothing of the pod is left on the
// node, so its object may be deleted.
func (o *Outbox) Report(pod *corev1.Pod, status *corev1.PodStatus, terminated bool) error {
	if status.Size() > MaxStatus {
		status = abridged(pod, status)
	}
	a, err := anyOf(status)
	if err != nil {
		return err
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	uid := string(pod.UID)
	o.sequence[uid]++
	o.statuses[uid] = &internalv1.PodStatus{
		Namespace: pod.Namespace, Name: pod.Name, Uid: uid, Sequence: o.sequence[uid], Status: a, Terminated: terminated,
	}
	o.changed.send()
	return nil
}

// MaxStatus limits the size of a pod's status in bytes. A message beyond the member's limit would end every session.
const MaxStatus = 1 << 20

// abridged returns a status without the parts whose size the pod's spec determines.
func abridged(pod *corev1.Pod, s *corev1.PodStatus) *corev1.PodStatus {
	out := &corev1.PodStatus{
		Phase: s.Phase, Reason: s.Reason, Message: "The status of the containers is too large to be reported.", StartTime: s.StartTime,
		HostIP: s.HostIP, HostIPs: s.HostIPs, PodIP: s.PodIP, PodIPs: s.PodIPs, ObservedGeneration: s.ObservedGeneration,
		Resources: podspec.HeldTotal(&corev1.Pod{Spec: pod.Spec, Status: *s}), // an unfinished resize frees no quota
	}
	for _, c := range s.Conditions {
		c.Message = ""
		out.Conditions = append(out.Conditions, c)
	}
	return out
}

// Pending reports whether a status of the pod awaits acknowledgement.
func (o *Outbox) Pending(uid string) bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.statuses[uid] != nil
}

// Forget drops the queued status of a pod that no longer exists.
func (o *Outbox) Forget(uid string) {
	o.mu.Lock()
	defer o.mu.Unlock()
	delete(o.statuses, uid)
	delete(o.sequence, uid)
}

// ReportNode queues the newest status of the node, and the annotations that the node keeps up to date. An
// empty value removes an annotation.
func (o *Outbox) ReportNode(status *corev1.NodeStatus, annotations map[string]string) error {
	a, err := anyOf(status)
	if err != nil {
		return err
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	o.node = &internalv1.NodeStatus{Status: a, Annotations: annotations}
	o.changed.send()
	return nil
}

// PutEvents queues Events for the control plane. They are sent once, when a member can be reached.
func (o *Outbox) PutEvents(_ context.Context, events []*corev1.Event) error {
	o.mu.Lock()
	defer o.mu.Unlock()
	for _, e := range events {
		a, err := anyOf(e)
		if err != nil {
			return err
		}
		o.events = append(o.events, &internalv1.NodeEvent{Event: a})
	}
	if over := len(o.events) - maxEvents; over > 0 {
		o.events = o.events[over:]
		o.dropped += over
	}
	o.changed.send()
	return nil
}

// acknowledged drops a stored status, unless a newer one is queued.
func (o *Outbox) acknowledged(a *internalv1.StatusAck) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if s := o.statuses[a.GetUid()]; s != nil && s.GetSequence() == a.GetSequence() {
		delete(o.statuses, a.GetUid())
	}
}

// sending records the last status of a pod that a session sent.
type sending struct {
	sequence uint64
	at       time.Time
}

// take returns what the primary session has yet to send, and empties the queue of Events. sent and node record what that
// session has sent.
func (o *Outbox) take(sent map[string]sending, node **internalv1.NodeStatus) []*internalv1.SessionRequest {
	o.mu.Lock()
	defer o.mu.Unlock()
	var out []*internalv1.SessionRequest
	if o.node != nil && o.node != *node {
		*node = o.node
		out = append(out, &internalv1.SessionRequest{Message: &internalv1.SessionRequest_NodeStatus{NodeStatus: o.node}})
	}
	now := time.Now()
	for uid, s := range o.statuses {
		if was := sent[uid]; was.sequence == s.GetSequence() && now.Sub(was.at) < repeatAfter {
			continue
		}
		sent[uid] = sending{s.GetSequence(), now}
		out = append(out, &internalv1.SessionRequest{Message: &internalv1.SessionRequest_PodStatus{PodStatus: s}})
	}
	for uid := range sent {
		if o.statuses[uid] == nil {
			delete(sent, uid)
		}
	}
	for _, e := range o.events {
		out = append(out, &internalv1.SessionRequest{Message: &internalv1.SessionRequest_Event{Event: e}})
	}
	o.events = nil
	if o.dropped > 0 {
		o.log.Warn("events dropped while no control plane member could be reached", "count", o.dropped)
		o.dropped = 0
	}
	return out
}

// unsent requeues the events of a batch that could not be sent.
func (o *Outbox) unsent(batch []*internalv1.SessionRequest) {
	o.mu.Lock()
	defer o.mu.Unlock()
	var back []*internalv1.NodeEvent
	for _, m := range batch {
		if e := m.GetEvent(); e != nil {
			back = append(back, e)
		}
	}
	o.events = append(back, o.events...)
}
