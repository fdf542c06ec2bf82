package problems

import (
	"cmp"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/claims"
	"github.com/wherry-project/wherry/internal/api/podstate"
)

// troubledPod finds out why one pod does not work.
type troubledPod struct {
	search *search
	key    api.Key
	pod    *corev1.Pod
	// workload is the object that remedies change. It is the pod itself if the pod has no controller.
	workload api.Key
}

// diagnose returns the pod's finding. nodeDown is the failure of its node, or nil.
func (t troubledPod) diagnose(nodeDown *Finding) *Finding {
	if t.pod.Status.Phase == corev1.PodFailed {
		return t.failed()
	}
	unavailableClaim, fullClaim := t.claimFindings()
	switch {
	case unavailableClaim != nil:
		return &Finding{
			Key:    t.key,
			Reason: "ClaimUnavailable",
			Since:  t.unreadySince(),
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
	}
	f := t.failingContainer()
	if f == nil {
		f = t.unready()
	}
	if disk := t.search.find(nodeKey(t.pod.Spec.NodeName), aspectDisk); disk != nil && disk.Critical {
		f.blame(disk)
	}
	f.blame(fullClaim)
	return f
}

func (t troubledPod) unreadySince() time.Time {
	since := t.pod.CreationTimestamp.Time
	if c := podstate.Condition(t.pod, corev1.PodReady); c != nil {
		return later(since, c.LastTransitionTime.Time)
	}
	return since
}

func (t troubledPod) failed() *Finding {
	return &Finding{
		Key:    t.key,
		Reason: "PodFailed",
		Since:  t.unreadySince(),
		Cause:  "it has failed, and no controller replaces it: " + cmp.Or(t.pod.Status.Message, describeExit(t.pod)),
		Advice: "Delete it when you have seen why",
		Remedy: wherry(t.key, "delete pod/%s", t.pod.Name),
		Log:    logOfFailure(t.pod),
	}
}

// claimFindings returns a claim of the pod that does not work, and a claim that is full. Either may be nil.
func (t troubledPod) claimFindings() (unavailable, full *Finding) {
	for _, use := range claims.OfPod(t.pod) {
		key := claimKey(t.pod.Namespace, use.Claim)
		unavailable = cmp.Or(unavailable, t.search.failure(key))
		if space := t.search.find(key, aspectSpace); space != nil && space.Critical {
			full = space
		}
	}
	return unavailable, full
}

// suggestEdit suggests editing the pod's template.
func (t troubledPod) suggestEdit(f *Finding, advice string) {
	t.suggestChange(f, advice, wherry(t.key, "edit %s", target(t.workload)))
}

// suggestResources suggests setting a request or a limit of a container by a flag of `wherry set resources`.
func (t troubledPod) suggestResources(f *Finding, advice, container, flag string) {
	t.suggestChange(f, advice, wherry(t.key, "set resources %s -c %s %s", target(t.workload), container, flag))
}

// suggestImage suggests another image for a container. Unlike other fields, the image of a pod can be
// changed.
func (t troubledPod) suggestImage(f *Finding, advice, container string) {
	command := wherry(t.key, "set image %s %s=IMAGE", target(t.workload), container)
	if t.workload.Resource == pods {
		f.suggest(advice, command)
		return
	}
	t.suggestChange(f, advice, command)
}

// suggestChange suggests a command that changes the pod's template, and whatever else it takes to
// replace the pod.
func (t troubledPod) suggestChange(f *Finding, advice, command string) {
	switch kind := t.workload.Resource; {
	case kind == jobs, kind == pods:
		advice += ". It cannot be changed, so delete it before you apply its manifest again"
		command = wherry(t.key, "delete %s", target(t.workload))
	case kind == cronJobs:
		command += " && " + wherry(t.key, "delete job/%s", metav1.GetControllerOf(t.pod).Name)
	case kind == replicaSets, kind == replicationControllers, kind == statefulSets && !podstate.Ready(t.pod):
		command += " && " + wherry(t.key, "delete pod/%s", t.pod.Name)
	}
	f.suggest(advice, command)
}
