package podworker

import (
	"cmp"
	"log/slog"
	"net/netip"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/equality"

	"github.com/wherry-project/wherry/internal/api/podstate"
)

// compareAfter is the time after which a comparison of statuses is repeated.
const compareAfter = time.Second

// reporter sends a pod's status to the API when it has changed, and saves it for the next noded.
type reporter struct {
	store         statusStore
	send          func(pod *corev1.Pod, status *corev1.PodStatus, terminated bool) // see Node.Report
	pending       func(pod *corev1.Pod) bool                                       // see Node.Pending
	nodeAddresses []netip.Addr
	devices       podDevices
	volumes       *podVolumes
	metrics       *Metrics
	log           *slog.Logger

	stored    *corev1.PodStatus
	reported  *corev1.PodStatus
	final     bool      // the end was reported
	arrived   time.Time // zero once the pod has started
	compareAt time.Time // when compare is due; zero if never
}

// report saves and sends the status if it has changed.
func (r *reporter) report(p *podRecord) {
	if p.state.orphan {
		return // the API no longer has the object
	}
	st := r.updateStatus(p)
	r.save(withFailure(st, p.state.failed))
	if podstate.TerminalPhase(st.Phase) && r.devices.holdsClaims() {
		// The control plane gives the devices of an ended pod to other pods, also on other nodes. The teardown reports the end.
		st = st.DeepCopy()
		st.Phase = cmp.Or(r.reported, &p.pod.Status).Phase
	}
	end := p.state.cleaned && p.pod.DeletionTimestamp != nil
	if r.reported != nil && r.final == end && equality.Semantic.DeepEqual(r.reported, st) {
		return
	}
	r.measureStart(p.pod, st.Phase)
	r.reported = st
	r.final = end
	// Before the report, after which the scheduler and the quotas count the pod's devices and memory as free.
	if podstate.TerminalPhase(st.Phase) {
		if !p.state.anyRunning() && !p.state.cleaned {
			r.volumes.freeMemory(string(p.pod.UID))
		}
		if err := r.devices.unassign(); err != nil {
			r.log.Warn("free devices failed", "err", err)
		}
	}
	r.send(p.pod, st, end)
}

// save saves a status if it has changed. The status of an ended pod survives a power failure, so that the pod does not run again.
func (r *reporter) save(st *corev1.PodStatus) {
	if !equality.Semantic.DeepEqual(r.stored, st) {
		if err := r.store.save(st, podstate.TerminalPhase(st.Phase)); err != nil {
			r.log.Warn("save pod status failed", "err", err)
		}
	}
	r.stored = st
}

// saveDurably saves the current status so that it survives a power failure.
func (r *reporter) saveDurably(p *podRecord) error {
	r.stored = r.updateStatus(p)
	return r.store.save(r.stored, true)
}

// withFailure returns the status that the next noded needs of a pod whose containers are being stopped because the pod has failed.
// The API sees the failure only when the containers have ended. See unreportedFailure for the reverse.
func withFailure(st *corev1.PodStatus, why *problem) *corev1.PodStatus {
	if why == nil || podstate.TerminalPhase(st.Phase) {
		return st
	}
	st = st.DeepCopy()
	st.Phase = corev1.PodFailed
	st.Reason = why.reason
	st.Message = why.message
	if why.disrupted {
		st.Conditions = append(st.Conditions, corev1.PodCondition{Type: corev1.DisruptionTarget, Status: corev1.ConditionTrue})
	}
	return st
}

// updateStatus returns the current status. It stores the conditions, so that they keep their transition
// times.
func (r *reporter) updateStatus(p *podRecord) *corev1.PodStatus {
	st := status(p.pod, &p.state, r.nodeAddresses, time.Now())
	p.state.conditions = st.Conditions
	r.devices.addHealth(p.pod, st)
	return st
}

// measureStart records the start of a pod. A pod that ran before this noded does not count: its first
// status is not Pending.
func (r *reporter) measureStart(pod *corev1.Pod, next corev1.PodPhase) {
	was := cmp.Or(r.reported, &pod.Status).Phase
	if !r.arrived.IsZero() && was == corev1.PodPending && next == corev1.PodRunning {
		r.metrics.podStarted(r.arrived)
		r.arrived = time.Time{}
	}
}

// compare makes the next report go out if the API's status was overwritten. While a report awaits its
// acknowledgement, a different status may be older or newer than the report. No further version of the pod
// follows a newer status, so the comparison is then repeated.
func (r *reporter) compare(pod *corev1.Pod) {
	r.compareAt = time.Time{}
	switch {
	case r.reported == nil || sameStatus(&pod.Status, r.reported):
	case r.pending != nil && r.pending(pod):
		r.compareAt = time.Now().Add(compareAfter)
	default:
		r.reported = nil
	}
}

func (r *reporter) compareIfDue(pod *corev1.Pod) {
	if !r.compareAt.IsZero() && !time.Now().Before(r.compareAt) {
		r.compare(pod)
	}
}

// limitRest returns how long the worker may rest before a save or a comparison is due, at most delay; 0 is
// no limit.
func (r *reporter) limitRest(p *podRecord, delay time.Duration) time.Duration {
	if r.store.unsaved != nil && !p.state.orphan {
		delay = min(cmp.Or(delay, saveEvery), saveEvery)
	}
	if !r.compareAt.IsZero() {
		delay = min(cmp.Or(delay, compareAfter), compareAfter)
	}
	return delay
}

// sameStatus reports whether the API has the status that the node reported.
func sameStatus(have, said *corev1.PodStatus) bool {
	owned := map[corev1.PodConditionType]corev1.ConditionStatus{}
	for _, c := range have.Conditions {
		owned[c.Type] = c.Status
	}
	for _, c := range said.Conditions {
		if owned[c.Type] != c.Status {
			return false
		}
	}
	return have.Phase == said.Phase && have.PodIP == said.PodIP &&
		equality.Semantic.DeepEqual(have.ContainerStatuses, said.ContainerStatuses) &&
		equality.Semantic.DeepEqual(have.InitContainerStatuses, said.InitContainerStatuses) &&
		equality.Semantic.DeepEqual(have.EphemeralContainerStatuses, said.EphemeralContainerStatuses)
}
