package problems

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/utils/ptr"

	wherryv1 "github.com/wherry-project/wherry/gen/wherry/v1"
	"github.com/wherry-project/wherry/internal/base/messages"
)

// failingContainer returns the finding about the first container that cannot start or keeps ending, or nil.
func (t troubledPod) failingContainer() *Finding {
	for _, c := range containerStatuses(t.pod) {
		waiting := ptr.Deref(c.State.Waiting, corev1.ContainerStateWaiting{})
		switch waiting.Reason {
		case "ErrImagePull", "ImagePullBackOff", "ErrImageNeverPull", "InvalidImageName", "ImageInspectError":
			return t.imageMissing(c.Name, waiting.Message)
		case "CreateContainerConfigError", "CreateContainerError":
			return t.notCreated(c.Name, waiting.Message)
		}
		if crashing(t.search, c) {
			return t.crashLoop(c)
		}
	}
	return nil
}

func (t troubledPod) imageMissing(container, message string) *Finding {
	const advice = "Check the registry and its login, or correct the name"
	f := &Finding{Key: t.key, Reason: "ImagePull", Since: t.pod.CreationTimestamp.Time}
	image := specOf(t.pod, container).Image
	cause := messages.PullCause(message)
	for _, v := range t.pod.Spec.Volumes {
		if v.Image != nil && v.Image.Reference != image && messages.NamesImage(message, v.Image.Reference) {
			f.Cause = fmt.Sprintf("the image %s of volume %s cannot be pulled: %s", v.Image.Reference, v.Name, cause)
			t.suggestEdit(f, advice)
			return f
		}
	}
	f.Cause = fmt.Sprintf("the image %s cannot be pulled: %s", image, cause)
	t.suggestImage(f, advice, container)
	return f
}

func (t troubledPod) notCreated(container, message string) *Finding {
	f := &Finding{
		Key:    t.key,
		Reason: "InvalidConfig",
		Since:  t.pod.CreationTimestamp.Time,
		Cause:  fmt.Sprintf("container %s cannot be created: %s", container, messages.WithoutValues(message)),
	}
	t.suggestEdit(f, "Correct the manifest")
	suggestMissingConfig(f, message)
	return f
}

// suggestMissingConfig sets the reason and the remedy if a node's message names a missing ConfigMap or
// Secret.
func suggestMissingConfig(f *Finding, message string) {
	missing, ok := messages.ParseMissingConfig(messages.WithoutValues(message))
	if !ok {
		return
	}
	command := "create configmap %s --from-literal=KEY=VALUE"
	if missing.Kind == messages.Secret {
		command = "create secret generic %s --from-literal=KEY=VALUE"
	}
	f.Reason = "MissingConfig"
	f.suggest("Create it", wherry(f.Key, command, missing.Name))
}

// crashLoop says why a container keeps ending. It does not quote the termination message, which may be
// the end of the container's log.
func (t troubledPod) crashLoop(c corev1.ContainerStatus) *Finding {
	last := lastRun(c)
	f := &Finding{
		Key:    t.key,
		Reason: reasonCrashLoop,
		Since:  last.FinishedAt.Time,
		Cause: fmt.Sprintf("container %s keeps ending with exit code %d (restarts: %d)",
			c.Name, last.ExitCode, c.RestartCount),
		Advice: "Its log says why",
		Remedy: wherry(t.key, "logs %s -c %s", t.pod.Name, c.Name),
		Log:    logOf(t.pod, c.Name),
	}
	if e := t.search.warning(t.pod); e.Reason == "BackOff" {
		f.Since = e.FirstTimestamp.Time
	}
	if c.State.Running != nil {
		f.Log.Previous = true
		f.Remedy += " --previous"
	}
	spec := specOf(t.pod, c.Name)
	switch checks := fatalChecks(spec); {
	case last.Reason == oomKilled:
		t.explainOutOfMemory(f, spec)
	case last.Reason == "StartError":
		f.Cause = "container " + c.Name + " cannot start its program, which is missing or not executable"
		f.Log = nil
		t.suggestEdit(f, "Correct the command or the image; the pod's Events have the details")
	case len(checks) > 0 && wasStopped(last):
		f.Cause += ", probably because its " + strings.Join(checks, " or ") + " fails"
		f.suggest("The pod's Events have the details", wherry(t.key, "events --for pod/%s", t.pod.Name))
	case last.ExitCode == 0:
		f.Cause += "; a program that is meant to end belongs in a Job"
	}
	return f
}

const oomKilled = "OOMKilled"

func (t troubledPod) explainOutOfMemory(f *Finding, c corev1.Container) {
	f.Reason = "OutOfMemory"
	limit := c.Resources.Limits.Memory()
	if limit.IsZero() {
		f.Cause = "container " + c.Name + " was killed because its pod or its node had no memory left"
		t.suggestResources(f, "Reserve the memory that it needs", c.Name, "--requests=memory=SIZE")
		return
	}
	f.Cause = fmt.Sprintf("container %s was killed because it needed more than its %s of memory", c.Name, limit)
	t.suggestResources(f, "Raise its limit", c.Name, "--limits=memory="+doubled(limit))
}

// fatalChecks names the checks whose failure makes a node stop a container.
func fatalChecks(c corev1.Container) []string {
	var checks []string
	if c.LivenessProbe != nil {
		checks = append(checks, "liveness probe")
	}
	if c.Lifecycle != nil && c.Lifecycle.PostStart != nil {
		checks = append(checks, "postStart hook")
	}
	if c.StartupProbe != nil {
		checks = append(checks, "startup probe")
	}
	return checks
}

// wasStopped reports whether a run has ended as it would if the node had stopped it.
func wasStopped(run *corev1.ContainerStateTerminated) bool {
	const (
		sigkill = 128 + 9
		sigterm = 128 + 15
	)
	return run.ExitCode == 0 || run.ExitCode == sigkill || run.ExitCode == sigterm
}

func anyCrashing(s *search, p *corev1.Pod) bool {
	return slices.ContainsFunc(containerStatuses(p), func(c corev1.ContainerStatus) bool { return crashing(s, c) })
}

// crashing reports whether a container keeps ending. That includes the time between two crashes, until the
// container has clearly outlived its last run.
func crashing(s *search, c corev1.ContainerStatus) bool {
	last := lastRun(c)
	switch {
	case last == nil:
		return false
	case c.State.Terminated != nil && c.Ready: // an init container that is done
		return false
	case c.State.Waiting != nil:
		return c.State.Waiting.Reason == "CrashLoopBackOff" || c.State.Waiting.Reason == "RunContainerError"
	case last.Reason == oomKilled:
		return s.recent(last.FinishedAt.Time, time.Hour)
	case last.Reason == "ContainerStatusUnknown", last.Reason == "Unknown": // its node was rebooted
		return false
	}
	ran := last.FinishedAt.Sub(last.StartedAt.Time)
	if c.RestartCount < 3 || ran >= 10*time.Minute {
		return false
	}
	return c.State.Running == nil || s.recent(c.State.Running.StartedAt.Time, 2*ran+moment)
}

// lastRun returns the last run of a container that has ended, or nil.
func lastRun(c corev1.ContainerStatus) *corev1.ContainerStateTerminated {
	return cmp.Or(c.State.Terminated, c.LastTerminationState.Terminated)
}

// containerStatuses returns the statuses of all containers, in the order of their start.
func containerStatuses(p *corev1.Pod) []corev1.ContainerStatus {
	return slices.Concat(p.Status.InitContainerStatuses, p.Status.ContainerStatuses)
}

// specOf returns a container of a pod. If a node has reported an unknown name, the spec has only that name.
func specOf(p *corev1.Pod, name string) corev1.Container {
	for _, c := range slices.Concat(p.Spec.InitContainers, p.Spec.Containers) {
		if c.Name == name {
			return c
		}
	}
	return corev1.Container{Name: name}
}

// failedContainer returns the first container that has ended with an error, or nil.
func failedContainer(p *corev1.Pod) *corev1.ContainerStatus {
	for _, c := range containerStatuses(p) {
		if c.State.Terminated != nil && c.State.Terminated.ExitCode != 0 {
			return &c
		}
	}
	return nil
}

// describeExit says how a pod has failed.
func describeExit(p *corev1.Pod) string {
	c := failedContainer(p)
	if c == nil {
		return "its containers were stopped"
	}
	end := c.State.Terminated
	return fmt.Sprintf("container %s ended with exit code %d (%s)", c.Name, end.ExitCode, end.Reason)
}

// logOfFailure returns the log of the container that has made a pod fail, or nil.
func logOfFailure(p *corev1.Pod) *wherryv1.ContainerLog {
	if c := failedContainer(p); c != nil {
		return logOf(p, c.Name)
	}
	return nil
}

func logOf(p *corev1.Pod, container string) *wherryv1.ContainerLog {
	return &wherryv1.ContainerLog{Pod: p.Name, Container: clip(container)}
}
