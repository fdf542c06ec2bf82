package problems

import (
	"cmp"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/utils/ptr"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/podspec"
	"github.com/wherry-project/wherry/internal/api/podstate"
	"github.com/wherry-project/wherry/internal/base/messages"
	"github.com/wherry-project/wherry/internal/base/wallclock"
	"github.com/wherry-project/wherry/internal/report/remedy"
)

// unready says why a pod is not ready although it has a working node and no container that fails.
func (t troubledPod) unready() *Finding {
	f := &Finding{
		Key:    t.key,
		Reason: reasonNotStarting,
		Since:  t.stuckSince(),
		Advice: "See what it waits for",
		Remedy: describeObject(t.key),
	}
	running := t.pod.Status.Phase == corev1.PodRunning
	isJob := t.workload.key.Resource == jobs || t.workload.key.Resource == cronJobs
	// After a reboot a pod stays Running, also while its volumes or its network cannot be set up.
	setUp := t.unmet(corev1.PodReadyToStartContainers)
	var grace time.Duration
	switch c := runningButUnready(t.pod); {
	case setUp.Message != "":
		f.Cause = "it does not start: " + messages.WithoutValues(setUp.Message)
		f = cmp.Or(t.missingDisk(setUp.Message), t.missingData(setUp.Message), t.missingConfig(setUp.Message), f)
		grace = moment
	case t.unmet(corev1.PodInitialized).Reason == podspec.WaitingForServices:
		t.explainWait(f)
		grace = moment
	case c != nil && (running || t.hasHealthCheck(c.Name)):
		f.Since = wallclock.Later(f.Since, c.State.Running.StartedAt.Time)
		t.explainProbe(f, c)
		grace = patience + startupAllowance(t.pod, c)
		if allowance := t.part.service(c.Name).Unhealthy; allowance > 0 && !t.search.recent(c.State.Running.StartedAt.Time, allowance) {
			grace = moment // `compose ps` calls it unhealthy
		}
	case c != nil:
		f.Cause = "its init container " + c.Name + " has not finished"
		f.Remedy = remedy.Wherry(t.key.Namespace, "logs %s -c %s", remedy.Name(t.pod.Name), remedy.Name(c.Name))
		f.Log = logOf(t.pod, c.Name)
		f.container = c.Name
		grace = 5 * patience
	case running && !isJob:
		f.Reason = reasonNotReady
		f.Cause = "it is not ready"
		explainAbsentDriver(t.search, f, t.pod)
		grace = patience
	default:
		f.Cause = "it is still starting"
		if e := t.search.event(t.pod, anyEvent); e.Reason == "Pulling" {
			f.quote(e)
		}
		grace = 10 * patience
	}
	f.Quiet = f.Quiet || t.search.recent(f.Since, grace)
	return f
}

// unmet returns a condition of the pod if it is false, and otherwise an empty condition.
func (t troubledPod) unmet(kind corev1.PodConditionType) corev1.PodCondition {
	if c := podstate.Condition(t.pod, kind); c != nil && c.Status == corev1.ConditionFalse {
		return *c
	}
	return corev1.PodCondition{}
}

// explainWait names a Service of the annotation start-after that has no ready endpoint.
func (t troubledPod) explainWait(f *Finding) {
	var served time.Time
	for _, name := range podspec.StartsAfter(t.pod) {
		key := serviceKey(name.Namespace, name.Name)
		svc := get[*corev1.Service](t.search, key)
		if svc != nil && hasEndpoints(t.search, svc) {
			served = wallclock.Later(served, servedSince(t.search, svc))
			continue
		}
		f.Reason = "WaitingForService"
		f.Cause = "it waits for the Service " + name.String()
		f.awaited = key
		if svc == nil {
			f.refine(f.Cause+", which does not exist", key)
		}
		const advice = "Start what belongs behind that Service, or take it out of " + podspec.StartAfter
		if t.workload.key.Resource == pods {
			command := remedy.Wherry(t.key.Namespace, "annotate %s "+podspec.StartAfter+"-", target(t.key))
			f.suggest(advice, t.search.changing(t.key, command))
		} else {
			t.workload.suggestEdit(f, advice)
		}
		return
	}
	t.awaitNode(f, served, "its Services are ready")
}

// servedSince estimates since when a Service with endpoints has had a ready pod.
func servedSince(s *search, svc *corev1.Service) time.Time {
	_, pod := selectedPod(s, svc.Namespace, labels.ValidatedSetSelector(svc.Spec.Selector))
	switch {
	case pod == nil || len(svc.Spec.Selector) == 0:
		return lastChange(svc)
	case !podstate.Ready(pod): // the Service may publish unready pods, which have findings of their own
		return s.now
	default:
		return wallclock.Later(lastChange(svc), podstate.ReadySince(pod).Time)
	}
}

// awaitNode describes a pod that waits for a fact that has been true since some time. The node should notice that within moments.
func (t troubledPod) awaitNode(f *Finding, since time.Time, fact string) {
	if t.search.recent(wallclock.Later(since, f.Since), patience) {
		f.Cause = "it is about to start, now that " + fact
		f.Quiet = true
		return
	}
	f.Cause = "it does not start, because its node has not noticed that " + fact
	f.suggest("Read the node's log", remedy.On(t.pod.Spec.NodeName, readNodedLog))
	f.refine(f.Cause, nodeKey(t.pod.Spec.NodeName)) // the remedy names the node
}

// blameAwaitedServices makes the pods that wait for a Service, or their workloads, consequences of that Service.
func blameAwaitedServices(s *search) {
	for _, f := range s.Findings {
		if f.awaited == (api.Key{}) {
			continue
		}
		down := s.failure(f.awaited)
		markNeeded(down)
		if root := f.Root(); root == f || root.detail == f {
			root.blame(down)
		}
	}
}

// hasHealthCheck reports whether a container is a Compose service with a health check. It may be an init container.
func (t troubledPod) hasHealthCheck(container string) bool {
	return t.part.project != nil && specOf(t.pod, container).ReadinessProbe != nil
}

func (t troubledPod) explainProbe(f *Finding, c *corev1.ContainerStatus) {
	f.Reason = reasonNotReady
	f.container = c.Name
	f.Cause = "container " + c.Name + " runs, but its probe fails"
	f.Advice = "Compare the probe's port and path with the program's log"
	if t.part.project != nil {
		f.Cause = "container " + c.Name + " runs, but its health check fails"
		f.Advice = "Compare its `healthcheck` with its log"
	}
	f.Remedy = remedy.Wherry(t.key.Namespace, "logs %s -c %s", remedy.Name(t.pod.Name), remedy.Name(c.Name))
	f.Log = logOf(t.pod, c.Name)
	switch e := t.search.event(t.pod, "Unhealthy"); {
	case lastSeen(e).Before(c.State.Running.StartedAt.Time):
	case hasExecProbe(t.pod): // the output of a program stays out of the cause, and so out of alerts
		f.checkOutput = lastLines(messages.ProbeOutput(e.Message))
	case !lastSeen(e).Before(f.Since):
		f.quote(e)
	}
}

// lastLines returns the end of an untrusted text as printable lines.
func lastLines(text string) (lines []string) {
	const maxLines = 5
	for line := range strings.Lines(text) {
		if printable := clip(line); printable != "" {
			lines = append(lines, printable)
		}
	}
	return lines[max(len(lines)-maxLines, 0):]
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
