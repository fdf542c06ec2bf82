package podworker

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/api/podspec"
	"github.com/wherry-project/wherry/internal/api/podstate"
	"github.com/wherry-project/wherry/internal/base/messages"
)

// maxMessages limits the total size of the messages of a pod's containers.
const maxMessages = 12 << 10

// status returns the pod's status as the node sees it. It is a pure function.
func status(pod *corev1.Pod, s *state, node []netip.Addr, now time.Time) *corev1.PodStatus {
	st := &corev1.PodStatus{
		QOSClass:           pod.Status.QOSClass,
		ObservedGeneration: pod.Generation,
		StartTime:          &metav1.Time{Time: s.startedAt.Truncate(time.Second)},
	}
	for _, a := range node {
		st.HostIPs = append(st.HostIPs, corev1.HostIP{IP: a.String()})
	}
	if len(st.HostIPs) > 0 {
		st.HostIP = st.HostIPs[0].IP
	}
	switch {
	case len(s.addresses) > 0:
		st.PodIP = s.addresses[0].String()
		for _, a := range s.addresses {
			st.PodIPs = append(st.PodIPs, corev1.PodIP{IP: a.String()})
		}
	case s.sandbox || s.cleaned || over(pod, s): // not attached yet by this noded, or no longer
		st.PodIP = pod.Status.PodIP
		st.PodIPs = pod.Status.PodIPs
	}
	initialized := len(s.awaits) == 0
	for i := range pod.Spec.InitContainers {
		spec := &pod.Spec.InitContainers[i]
		c := s.containers[spec.Name]
		st.InitContainerStatuses = append(st.InitContainerStatuses, containerStatus(pod, s, spec, c, now))
		initialized = initialized && hasInitialized(spec, c)
	}
	initialized = initialized || s.begun
	for i := range pod.Spec.Containers {
		spec := &pod.Spec.Containers[i]
		st.ContainerStatuses = append(st.ContainerStatuses,
			containerStatus(pod, s, spec, s.containers[spec.Name], now))
	}
	for _, spec := range ephemeral(pod) {
		cs := containerStatus(pod, s, spec, s.containers[spec.Name], now)
		cs.Ready = false
		cs.Started = nil
		cs.Resources = nil
		cs.AllocatedResources = nil
		st.EphemeralContainerStatuses = append(st.EphemeralContainerStatuses, cs)
	}
	st.AllocatedResources, st.Resources = podResources(pod, s)
	st.Phase = phase(pod, s, initialized)
	switch {
	case !podstate.TerminalPhase(st.Phase):
	case s.failed != nil:
		st.Reason = s.failed.reason
		st.Message = s.failed.message
	case podstate.Done(pod):
		st.Reason = pod.Status.Reason
		st.Message = pod.Status.Message
	}
	st.Conditions = conditions(pod, s, st, initialized, now)
	refusedNow := s.failed != nil && s.failed == s.refused
	refusedEarlier := podstate.Done(pod) && !s.ran() && len(pod.Status.ContainerStatuses) == 0
	if refusedNow || refusedEarlier {
		// A rejected pod has no containers, so clients show the pod's reason.
		st.InitContainerStatuses = nil
		st.ContainerStatuses = nil
	}
	return st
}

// hasInitialized reports whether an init container has done its part: a sidecar has started, any other has completed.
func hasInitialized(spec *corev1.Container, c *container) bool {
	if sidecar(spec) {
		return started(spec, c)
	}
	return c.done()
}

// containerStatus returns the status of one container.
func containerStatus(
	pod *corev1.Pod, s *state, spec *corev1.Container, c *container, now time.Time,
) corev1.ContainerStatus {
	st := corev1.ContainerStatus{Name: c.name, Image: spec.Image, RestartCount: int32(max(c.starts-1, 0))}
	if img := cmp.Or(c.current, c.last); img != nil {
		st.ImageID = img.imageID
		st.ContainerID = containerID(pod, img)
		st.User = containerUser(img)
		if img.image != "" {
			st.Image = img.image
		}
	}
	if c.last != nil {
		st.LastTerminationState.Terminated = terminated(pod, c.last)
	}
	switch {
	case c.current.running() && c.hooking:
		st.State.Waiting = waiting(c, pod)
	case c.current.running():
		st.State.Running = &corev1.ContainerStateRunning{StartedAt: metav1.Time{Time: c.current.StartedAt.Truncate(time.Second)}}
	case c.current.ended():
		st.State.Terminated = terminated(pod, c.current)
		if w := pause(pod, s, spec, c, now); w != nil {
			st.LastTerminationState.Terminated = st.State.Terminated
			st.State.Terminated = nil
			st.State.Waiting = w
		}
	case len(s.awaits) > 0:
		st.State.Waiting = &corev1.ContainerStateWaiting{
			Reason:  podspec.WaitingForServices,
			Message: cut(awaited(s.awaits), messageLimit(pod)),
		}
	default:
		st.State.Waiting = waiting(c, pod)
	}
	st.AllocatedResources = spec.Resources.Requests.DeepCopy()
	if c.current.running() {
		st.Resources = c.has.DeepCopy()
	} else if c.starts > 0 {
		st.Resources = spec.Resources.DeepCopy() // for the next run
	}
	st.VolumeMounts = mountStatuses(spec)
	begun := started(spec, c)
	st.Started = &begun
	st.Ready = begun && (spec.ReadinessProbe == nil || c.probeReady)
	if isInit(pod, c.name) && !sidecar(spec) {
		st.Ready = c.done()
	}
	return st
}

func mountStatuses(spec *corev1.Container) (out []corev1.VolumeMountStatus) {
	for _, vm := range spec.VolumeMounts {
		st := corev1.VolumeMountStatus{Name: vm.Name, MountPath: vm.MountPath, ReadOnly: vm.ReadOnly}
		if recursive(&vm) {
			st.RecursiveReadOnly = new(corev1.RecursiveReadOnlyEnabled)
		} else if vm.ReadOnly {
			st.RecursiveReadOnly = new(corev1.RecursiveReadOnlyDisabled)
		}
		out = append(out, st)
	}
	return out
}

// pause returns why an ended container has not been restarted yet, or nil.
func pause(
	pod *corev1.Pod, s *state, spec *corev1.Container, c *container, now time.Time,
) *corev1.ContainerStateWaiting {
	switch {
	case !willRestart(pod, spec, c) || ending(pod, s) || over(pod, s):
		return nil
	case s.restartingAll:
		return &corev1.ContainerStateWaiting{Reason: restartingAll}
	case now.Before(c.retryAt):
		return &corev1.ContainerStateWaiting{
			Reason: "CrashLoopBackOff",
			Message: fmt.Sprintf(
				"back-off %s restarting failed container=%s pod=%s_%s(%s)",
				restartDelay(pod, c.fails-1, s.maxBackOff), c.name, pod.Name, pod.Namespace, pod.UID),
		}
	}
	if w := waiting(c, pod); c.config != nil || c.nextPull().pullFail != nil || c.current.restartDue {
		return w
	}
	return nil
}

func containerID(pod *corev1.Pod, r *run) string {
	if r.ID == "" {
		return ""
	}
	return idPrefix + string(pod.UID) + "/" + r.ID
}

// waiting returns what a container waits for.
func waiting(c *container, pod *corev1.Pod) *corev1.ContainerStateWaiting {
	switch p := c.nextPull(); {
	case c.config != nil:
		return &corev1.ContainerStateWaiting{Reason: c.config.reason, Message: c.config.message}
	case p.pullFail != nil && p.pullFail.reported:
		return &corev1.ContainerStateWaiting{
			Reason:  "ImagePullBackOff",
			Message: messages.PullBackOff(containerSpec(pod, p.name).Image, p.pullFail.message),
		}
	case p.pullFail != nil:
		return &corev1.ContainerStateWaiting{Reason: p.pullFail.reason, Message: p.pullFail.message}
	case len(pod.Spec.InitContainers) > 0:
		return &corev1.ContainerStateWaiting{Reason: "PodInitializing"}
	}
	return &corev1.ContainerStateWaiting{Reason: "ContainerCreating"}
}

func terminated(pod *corev1.Pod, r *run) *corev1.ContainerStateTerminated {
	return &corev1.ContainerStateTerminated{
		ExitCode:    int32(r.ExitCode),
		Reason:      r.reason,
		Message:     cut(r.message, messageLimit(pod)),
		StartedAt:   metav1.Time{Time: r.StartedAt.Truncate(time.Second)},
		FinishedAt:  metav1.Time{Time: r.FinishedAt.Truncate(time.Second)},
		ContainerID: containerID(pod, r),
	}
}

// messageLimit returns how long the message of each container may be.
func messageLimit(pod *corev1.Pod) int {
	return maxMessages / max(len(pod.Spec.InitContainers)+len(pod.Spec.Containers), 1)
}

// cut truncates a text to limit bytes without splitting a character.
func cut(s string, limit int) string {
	if len(s) <= limit {
		return s
	}
	return strings.ToValidUTF8(s[:limit], "")
}

// phase derives the pod's phase from its containers. A terminal phase never changes, and is not
// reported while a container runs.
func phase(pod *corev1.Pod, s *state, initialized bool) corev1.PodPhase {
	if podstate.Done(pod) {
		return pod.Status.Phase
	}
	startsNothing := ending(pod, s) || over(pod, s)
	dead := startsNothing && !s.anyRunning()
	never := 0
	bad := 0
	for i := range pod.Spec.Containers {
		spec := &pod.Spec.Containers[i]
		c := s.containers[spec.Name]
		switch {
		case c.endedBadly() && (dead || !willRestart(pod, spec, c)):
			bad++
		case c.current == nil && c.last == nil, c.hooking && c.last == nil:
			never++
		}
	}
	allSucceeded := bad == 0 && never == 0
	failed := s.failed != nil || !allSucceeded || initFailed(pod, s)
	switch {
	case dead && failed:
		return corev1.PodFailed
	case dead:
		return corev1.PodSucceeded
	case !initialized || never > 0:
		return corev1.PodPending
	}
	return corev1.PodRunning
}

// conditions returns the conditions that the node manages.
func conditions(
	pod *corev1.Pod, s *state, st *corev1.PodStatus, initialized bool, now time.Time,
) []corev1.PodCondition {
	var unready, uninitialized []string
	for i := range st.InitContainerStatuses {
		c := &st.InitContainerStatuses[i]
		spec := &pod.Spec.InitContainers[i]
		if sidecar(spec) && !c.Ready {
			unready = append(unready, spec.Name)
		}
		didItsPart := c.Ready // an init container is ready when it has completed
		if sidecar(spec) {
			didItsPart = *c.Started
		}
		if !didItsPart {
			uninitialized = append(uninitialized, spec.Name)
		}
	}
	for i := range st.ContainerStatuses {
		if !st.ContainerStatuses[i].Ready {
			unready = append(unready, pod.Spec.Containers[i].Name)
		}
	}
	ready := condition(corev1.ContainersReady, len(unready) == 0, "ContainersNotReady",
		"containers with unready status: ["+strings.Join(unready, " ")+"]")
	init := condition(corev1.PodInitialized, initialized, "ContainersNotInitialized",
		"containers with incomplete status: ["+strings.Join(uninitialized, " ")+"]")
	if len(s.awaits) > 0 {
		init = condition(corev1.PodInitialized, false, podspec.WaitingForServices, awaited(s.awaits))
	}
	switch st.Phase {
	case corev1.PodFailed:
		ready = condition(corev1.ContainersReady, false, "PodFailed", "")
	case corev1.PodSucceeded:
		ready = condition(corev1.ContainersReady, false, "PodCompleted", "")
		init = corev1.PodCondition{
			Type:   corev1.PodInitialized,
			Status: corev1.ConditionTrue,
			Reason: "PodCompleted",
		}
	}
	podReady := ready
	podReady.Type = corev1.PodReady
	if bad := gates(pod); ready.Status == corev1.ConditionTrue && len(bad) > 0 {
		podReady = condition(corev1.PodReady, false, "ReadinessGatesNotReady", strings.Join(bad, ", "))
	}
	if s.halt != nil && podReady.Status == corev1.ConditionTrue { // remove it from services before it ends
		podReady = condition(corev1.PodReady, false, nodeShutdown, shutdownMessage)
	}
	list := []corev1.PodCondition{setUpCondition(pod, s), init, podReady, ready}
	// A pod that was created for this node never went through a scheduler.
	list = append(list, condition(corev1.PodScheduled, true, "", ""))
	if !podstate.TerminalPhase(st.Phase) {
		list = append(list, resizeConditions(s)...)
	}
	if podspec.MayRestartAll(&pod.Spec) {
		all := condition(corev1.AllContainersRestarting, s.restartingAll && !ending(pod, s), "", "")
		if all.Status == corev1.ConditionTrue {
			all.Reason = "RestartAllContainersStarted"
			all.Message = "The exit code of a container matches a rule that restarts all"
		}
		list = append(list, all)
	}
	if why := disruption(s, st); why != "" {
		list = append(list, corev1.PodCondition{
			Type:    corev1.DisruptionTarget,
			Status:  corev1.ConditionTrue,
			Reason:  corev1.PodReasonTerminationByKubelet,
			Message: why,
		})
	}
	for i := range list {
		list[i].ObservedGeneration = pod.Generation
		list[i].LastTransitionTime = since(pod, s, list[i], now)
	}
	return list
}

// setUpCondition returns the condition PodReadyToStartContainers. Unlike an Event, it names a failure of the
// set-up only while that failure lasts.
func setUpCondition(pod *corev1.Pod, s *state) corev1.PodCondition {
	const maxMessage = 1024
	p := s.problem
	announced := p != nil && p.announced
	if announced && !ending(pod, s) && !over(pod, s) {
		return condition(corev1.PodReadyToStartContainers, s.sandbox, p.reason, cut(p.message, maxMessage))
	}
	return condition(corev1.PodReadyToStartContainers, s.sandbox, "", "")
}

// disruption returns how the node has made a pod fail, or "".
func disruption(s *state, st *corev1.PodStatus) string {
	switch {
	case st.Phase != corev1.PodFailed:
	case s.failed != nil && s.failed.disrupted:
		return s.failed.message
	case slices.ContainsFunc(slices.Concat(st.InitContainerStatuses, st.ContainerStatuses), interrupted):
		return "A container ended because its node went down"
	}
	return ""
}

// interrupted reports whether a container ended by a power cut or a shutdown, and not by its own fault.
func interrupted(c corev1.ContainerStatus) bool {
	t := c.State.Terminated
	if t == nil || t.ExitCode == 0 {
		return false
	}
	return t.Reason == lostReason || t.Reason == nodeShutdown
}

// gates returns which of the pod's readiness gates are not met, and why.
func gates(pod *corev1.Pod) []string {
	var bad []string
	for _, g := range pod.Spec.ReadinessGates {
		i := slices.IndexFunc(pod.Status.Conditions, func(c corev1.PodCondition) bool {
			return c.Type == g.ConditionType
		})
		switch {
		case i < 0:
			bad = append(bad, fmt.Sprintf("corresponding condition of pod readiness gate %q does not exist.",
				g.ConditionType))
		case pod.Status.Conditions[i].Status != corev1.ConditionTrue:
			bad = append(bad, fmt.Sprintf("the status of pod readiness gate %q is not \"True\", but %v",
				g.ConditionType, pod.Status.Conditions[i].Status))
		}
	}
	return bad
}

func condition(t corev1.PodConditionType, ok bool, reason, message string) corev1.PodCondition {
	if ok {
		return corev1.PodCondition{Type: t, Status: corev1.ConditionTrue}
	}
	return corev1.PodCondition{Type: t, Status: corev1.ConditionFalse, Reason: reason, Message: message}
}

// since returns a condition's lastTransitionTime: the time last reported, else the time in the API,
// else now. A pod that has never been ready is unready since its start; see podstate.NeverReady.
func since(pod *corev1.Pod, s *state, c corev1.PodCondition, now time.Time) metav1.Time {
	first := true
	for _, old := range slices.Concat(s.conditions, pod.Status.Conditions) {
		dated := !old.LastTransitionTime.IsZero() // withFailure saves a condition without a time
		if old.Type == c.Type && old.Status == c.Status && dated {
			return old.LastTransitionTime
		}
		first = first && old.Type != c.Type
	}
	if first && c.Type == corev1.PodReady && c.Status == corev1.ConditionFalse {
		now = s.startedAt
	}
	return metav1.Time{Time: now.Truncate(time.Second)}
}
