package problems

import (
	"cmp"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/utils/ptr"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/podstate"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
)

// troubledPod finds out why one pod does not work.
type troubledPod struct {
	search *search
	key    api.Key
	pod    *corev1.Pod
	// workload is the object that remedies change. It is the pod itself if the pod has no controller.
	workload api.Key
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
		return nil
	}
}

// stuckSince returns when the pod last took a step towards being ready, or ceased to be ready.
func (t troubledPod) stuckSince() time.Time {
	since := t.pod.CreationTimestamp.Time
	for _, c := range t.pod.Status.Conditions {
		switch c.Type {
		case corev1.PodScheduled, corev1.PodReadyToStartContainers, corev1.PodInitialized, corev1.PodReady:
			since = later(since, c.LastTransitionTime.Time)
		}
	}
	return since
}

// outdated reports whether the pod's Deployment or StatefulSet has changed, and is to replace the pod.
func (t troubledPod) outdated() bool {
	switch w := t.search.snap.Lookup(t.workload).(type) {
	case *appsv1.Deployment:
		set := t.search.snap.Lookup(keyOf(replicaSets, t.pod.Namespace, metav1.GetControllerOf(t.pod).Name))
		return set != nil && set.GetAnnotations()[revisionAnnotation] != w.Annotations[revisionAnnotation]
	case *appsv1.StatefulSet:
		rolling := w.Spec.UpdateStrategy.RollingUpdate
		partitioned := rolling != nil && ptr.Deref(rolling.Partition, 0) > 0
		return !partitioned && t.pod.Labels[appsv1.StatefulSetRevisionLabel] != w.Status.UpdateRevision
	default:
		return false
	}
}

func (t troubledPod) failed() *Finding {
	return &Finding{
		Key:    t.key,
		Reason: "PodFailed",
		Since:  t.stuckSince(),
		Cause:  "it has failed, and no controller replaces it: " + cmp.Or(t.pod.Status.Message, describeExit(t.pod)),
		Advice: "Delete it when you have seen why",
		Remedy: t.search.changingOr(t.key, "Remove the cause", wherry(t.key, "delete pod/%s", t.pod.Name)),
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
		f.suggest(advice, t.search.changing(t.workload, command))
		return
	}
	t.suggestChange(f, advice, command)
}

// suggestChange suggests a command that changes the pod's template, and whatever else it takes to
// replace the pod.
func (t troubledPod) suggestChange(f *Finding, advice, command string) {
	switch kind := t.workload.Resource; {
	case kind == jobs, kind == pods:
		command = t.search.changingOr(t.workload, advice, wherry(t.key, "delete %s", target(t.workload)))
		f.suggest(advice+". It cannot be changed, so delete it before you apply its manifest again", command)
		return
	case kind == statefulSets && t.outdated() && !podstate.Ready(t.pod):
		command = t.search.ending("", wherry(t.key, "delete pod/%s", t.pod.Name), t.key)
		f.suggest("Its StatefulSet has changed since, but waits for this pod. Replace it", command)
		return
	case kind == cronJobs:
		command += " && " + wherry(t.key, "delete job/%s", metav1.GetControllerOf(t.pod).Name)
	case kind == replicaSets, kind == replicationControllers, kind == statefulSets && !podstate.Ready(t.pod):
		command += " && " + wherry(t.key, "delete pod/%s", t.pod.Name)
	}
	f.suggest(advice, t.search.changing(t.workload, command))
}
