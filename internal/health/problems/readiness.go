package problems

import (
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/utils/ptr"
)

// unready says why a pod is not ready although it has a working node and no container that fails.
func (t troubledPod) unready() *Finding {
	f := &Finding{
		Key:    t.key,
		Reason: "NotStarting",
		Since:  t.unreadySince(),
		Advice: "See what it waits for",
		Remedy: wherry(t.key, "describe pod/%s", t.pod.Name),
	}
	warning := t.currentWarning()
	running := t.pod.Status.Phase == corev1.PodRunning
	isJob := t.workload.Resource == jobs || t.workload.Resource == cronJobs
	// After a reboot a pod stays Running, also while its volumes or its network cannot be set up.
	setupFails := warning.Reason == "FailedMount" || warning.Reason == "FailedCreatePodSandBox"
	var grace time.Duration
	switch c := runningButUnready(t.pod); {
	case c != nil && running:
		t.explainProbe(f, c.Name, warning)
		grace = patience + startupAllowance(t.pod, c)
	case c != nil:
		f.Cause = "its init container " + c.Name + " has not finished"
		f.Remedy = wherry(t.key, "logs %s -c %s", t.pod.Name, c.Name)
		f.Log = logOf(t.pod, c.Name)
		grace = 5 * patience
	case running && !setupFails && !isJob:
		f.Reason = reasonNotReady
		f.Cause = "it is not ready"
		grace = patience
	case t.explainsStart(warning):
		f.Cause = "it does not start"
		f.quote(warning)
		suggestMissingConfig(f, warning.Message)
		grace = moment
	default:
		f.Cause = "it is still starting; perhaps its image is large"
		grace = 10 * patience
	}
	f.Quiet = t.search.recent(f.Since, grace)
	return f
}

// currentWarning returns the pod's newest Warning, or an empty Event if that is about an earlier trouble.
func (t troubledPod) currentWarning() *corev1.Event {
	e := t.search.warning(t.pod)
	outdated := e.LastTimestamp.Time.Before(t.unreadySince().Add(-time.Minute))
	if outdated || e.Reason == "FailedScheduling" || e.Reason == "NodeNotReady" {
		return &corev1.Event{}
	}
	return e
}

// explainsStart reports whether a Warning says why the pod does not start, and may be quoted.
func (t troubledPod) explainsStart(warning *corev1.Event) bool {
	switch warning.Reason {
	case "Unhealthy", "FailedPostStartHook", "FailedPreStopHook": // these may have the output of a program
		return false
	}
	isNewest := warning.Reason == t.search.event(t.pod, anyEvent).Reason
	return warning.Message != "" && isNewest
}

func (t troubledPod) explainProbe(f *Finding, container string, warning *corev1.Event) {
	f.Reason = reasonNotReady
	f.Cause = "container " + container + " runs, but its probe fails"
	f.Advice = "Compare the probe's port and path with the program's log"
	f.Remedy = wherry(t.key, "logs %s -c %s", t.pod.Name, container)
	f.Log = logOf(t.pod, container)
	// The output of a program stays out of alerts, like its log.
	if warning.Reason == "Unhealthy" && !hasExecProbe(t.pod) {
		f.quote(warning)
	}
}

// runningButUnready returns the first container that runs and is not ready, or nil.
func runningButUnready(p *corev1.Pod) *corev1.ContainerStatus {
	for _, c := range containerStatuses(p) {
		if c.State.Running != nil && !c.Ready {
			return &c
		}
	}
	return nil
}

// startupAllowance returns how long a container's startup probe may fail, or 0 once it has succeeded.
func startupAllowance(p *corev1.Pod, c *corev1.ContainerStatus) time.Duration {
	probe := specOf(p, c.Name).StartupProbe
	if probe == nil || ptr.Deref(c.Started, true) {
		return 0
	}
	return time.Duration(probe.FailureThreshold) * time.Duration(probe.PeriodSeconds) * time.Second
}

func hasExecProbe(p *corev1.Pod) bool {
	for _, c := range slices.Concat(p.Spec.InitContainers, p.Spec.Containers) {
		for _, probe := range []*corev1.Probe{c.StartupProbe, c.ReadinessProbe, c.LivenessProbe} {
			if probe != nil && probe.Exec != nil {
				return true
			}
		}
	}
	return false
}
