package problems

import (
	"cmp"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/wallclock"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
)

// troubledPod finds out why one pod does not work.
type troubledPod struct {
	search *search
	key    api.Key
	pod    *corev1.Pod

	part     part
	workload podWorkload
	fit      nodeFit
	devices  podDevices
}

func newTroubledPod(s *search, key api.Key, p *corev1.Pod) troubledPod {
	workload := workloadOf(s.lookup, key, p)
	return troubledPod{
		search:   s,
		key:      key,
		pod:      p,
		part:     s.part(key),
		workload: podWorkload{search: s, key: workload, pod: p, podKey: key},
		fit:      nodeFit{search: s, pod: p},
		devices:  podDevices{search: s, pod: p, workloadResource: workload.Resource},
	}
}

// diagnose returns the pod's findings: at least one, and at most one for each reason. nodeDown is the failure
// of its node, or nil.
func (t troubledPod) diagnose(nodeDown *Finding) []*Finding {
	unavailableClaim, unwritableClaim := t.claimFindings()
	if f := t.cannotRun(unavailableClaim, nodeDown); f != nil {
		return []*Finding{f}
	}
	found := t.failingContainers()
	if len(found) == 0 {
		found = append(found, t.unready())
	}
	for _, f := range found {
		switch f.Reason { // the other reasons have nothing to do with writing
		case reasonCrashLoop, reasonNotReady, reasonNotStarting, reasonInvalidConfig:
			f.blame(unwritableDisk(t.search, nodeKey(t.pod.Spec.NodeName)))
			f.blame(unwritableClaim)
		}
	}
	return found
}

// cannotRun returns the finding of a pod whose containers do not matter, or nil.
func (t troubledPod) cannotRun(unavailableClaim, nodeDown *Finding) *Finding {
	switch {
	case t.pod.Status.Phase == corev1.PodFailed:
		return t.failed()
	case unavailableClaim != nil:
		return &Finding{
			Key:    t.key,
			Reason: "ClaimUnavailable",
			Since:  t.stuckSince(),
			Cause:  "it needs the claim " + unavailableClaim.Name,
			Parent: unavailableClaim,
		}
	case nodeDown != nil:
		return &Finding{
			Key:    t.key,
			Reason: "NodeUnavailable",
			Since:  nodeDown.Since,
			Cause:  "its node is not available",
			Parent: nodeDown,
		}
	case t.pod.Spec.NodeName == "":
		return t.unscheduled()
	default:
		return t.fenced()
	}
}

// stuckSince returns when the pod last took a step towards being ready, or ceased to be ready.
func (t troubledPod) stuckSince() time.Time {
	since := t.pod.CreationTimestamp.Time
	for _, c := range t.pod.Status.Conditions {
		switch c.Type {
		case corev1.PodScheduled, corev1.PodReadyToStartContainers, corev1.PodInitialized, corev1.PodReady:
			since = wallclock.Later(since, c.LastTransitionTime.Time)
		}
	}
	return since
}

func (t troubledPod) failed() *Finding {
	return &Finding{
		Key:    t.key,
		Reason: "PodFailed",
		Since:  t.stuckSince(),
		Cause:  "it has failed, and no controller replaces it: " + cmp.Or(t.pod.Status.Message, describeExit(t.pod)),
		Advice: "Delete it when you have seen why",
		Remedy: t.search.changingOr(t.key, "Remove the cause", deleteObject(t.key)),
		Log:    logOfFailure(t.pod),
	}
}

// claimFindings returns a claim that keeps the pod from running, and a claim that is full or damaged. Either may
// be nil.
func (t troubledPod) claimFindings() (unavailable, unwritable *Finding) {
	for _, use := range claims.OfPod(t.pod) {
		key := claimKey(t.pod.Namespace, use.Claim)
		if f := t.search.failure(key); f != nil && f.Reason == reasonClaimDamaged {
			unwritable = f
		} else {
			unavailable = cmp.Or(unavailable, f)
		}
		if space := t.search.find(key, aspectSpace); space != nil && space.Critical {
			unwritable = cmp.Or(unwritable, space)
		}
	}
	return unavailable, unwritable
}
