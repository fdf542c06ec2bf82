package problems

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/distribution/reference"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/utils/ptr"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/internal/api/podstate"
	"github.com/wherry-project/wherry/internal/base/messages"
	"github.com/wherry-project/wherry/internal/report/remedy"
)

// failingContainers returns a finding for each reason for which containers cannot start or keep ending.
func (t troubledPod) failingContainers() []*Finding {
	const maxFailing = 10 // each diagnosis may read the entire pod and all its ConfigMaps and Secrets
	var found []*Finding
	failing := 0
	for _, c := range containerStatuses(t.pod) {
		if failing == maxFailing {
			break
		}
		f := t.failingContainer(c)
		if f == nil {
			continue
		}
		failing++
		if slices.ContainsFunc(found, func(other *Finding) bool { return other.Reason == f.Reason }) {
			continue
		}
		f.container = c.Name
		if len(found) > 0 {
			f.Aspect = Aspect(f.Reason)
		}
		found = append(found, f)
	}
	return found
}

// failingContainer returns the finding about a container that cannot start or keeps ending, or nil.
func (t troubledPod) failingContainer(c corev1.ContainerStatus) *Finding {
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
	return nil
}

func (t troubledPod) imageMissing(container, message string) *Finding {
	image := specOf(t.pod, container).Image
	ofVolume := ""
	for _, v := range t.pod.Spec.Volumes {
		if v.Image != nil && v.Image.Reference != image && messages.NamesImage(message, v.Image.Reference) {
			image = v.Image.Reference
			ofVolume = " of volume " + v.Name
			break
		}
	}
	f := &Finding{Key: t.key, Reason: "ImagePull", Since: t.stuckSince()}
	f.Cause = "the image " + image + ofVolume + " cannot be pulled: " + messages.PullCause(message)
	advice := "Remove that cause, or correct the name"
	// The API accepts any text as an image, and the node's message quotes that text.
	name, err := reference.ParseNormalizedNamed(image)
	if err != nil && image != "" { // it is empty if the node reports an unknown container
		f.Cause = fmt.Sprintf("the image name %q%s is invalid", image, ofVolume)
		advice = "Correct the name"
	}
	if ofVolume == "" {
		t.workload.suggestImage(f, advice, container)
	} else {
		t.workload.suggestEdit(f, advice)
	}
	if err == nil {
		t.explainPullObstacle(f, name, messages.ParsePullObstacle(message))
	}
	return f
}

// explainPullObstacle replaces the remedy of a failed pull if the cause lies with the node.
func (t troubledPod) explainPullObstacle(f *Finding, image reference.Named, obstacle messages.PullObstacle) {
	node := nodeKey(t.pod.Spec.NodeName)
	switch obstacle {
	case messages.RegistryUnreachable:
		f.Advice = "The node keeps trying. If the registry's name is right, check the node's DNS and network"
		f.Remedy = remedy.On(node.Name, "curl -sSI https://%s/v2/", remedy.Host(registryOf(image)))
	case messages.NoSpaceForImage:
		f.Advice = "The node keeps trying. Find out what fills its disk"
		f.Remedy = remedy.On(node.Name, listLargeDirectories)
		f.blame(t.search.find(node, aspectDisk))
	default:
		return
	}
	f.refine(f.Cause, node) // the remedy names the node
}

// registryOf returns the host from which an image is pulled.
func registryOf(image reference.Named) string {
	if host := reference.Domain(image); host != "docker.io" {
		return host
	}
	return "registry-1.docker.io"
}

func (t troubledPod) notCreated(container, message string) *Finding {
	if f := cmp.Or(t.missingDisk(message), t.missingConfig(message)); f != nil {
		return f
	}
	f := &Finding{
		Key:    t.key,
		Reason: reasonInvalidConfig,
		Since:  t.stuckSince(),
		Cause:  fmt.Sprintf("container %s cannot be created: %s", container, messages.WithoutValues(message)),
	}
	t.workload.suggestEdit(f, "Correct the manifest")
	return f
}

// crashLoop says why a container keeps ending. It does not quote the termination message, which may be
// the end of the container's log.
func (t troubledPod) crashLoop(c corev1.ContainerStatus) *Finding {
	last := podstate.LastRun(c)
	f := &Finding{
		Key:    t.key,
		Reason: reasonCrashLoop,
		Since:  last.FinishedAt.Time,
		Cause: fmt.Sprintf("container %s keeps ending with exit code %d (restarts: %d)",
			c.Name, last.ExitCode, c.RestartCount),
		Advice: "Its log says why",
		Remedy: remedy.Wherry(t.key.Namespace, "logs %s -c %s", remedy.Name(t.pod.Name), remedy.Name(c.Name)),
		Log:    logOf(t.pod, c.Name),
	}
	if e := t.search.event(t.pod, "BackOff"); e.Type == corev1.EventTypeWarning {
		f.Since = e.FirstTimestamp.Time
	}
	if c.State.Running != nil {
		f.Log.Previous = true
		f.Remedy = f.Remedy.With("--previous")
	}
	spec := specOf(t.pod, c.Name)
	switch checks := fatalChecks(spec); {
	case last.Reason == oomKilled:
		t.explainOutOfMemory(f, spec)
	case last.Reason == startError:
		f.Cause = describeStartError(c.Name)
		f.Log = nil
		t.workload.suggestEdit(f, "Correct the command or the image; the pod's Events have the details")
	case len(checks) > 0 && wasStopped(last):
		f.Cause += ", probably because its " + strings.Join(checks, " or ") + " fails"
		f.suggest("The pod's Events have the details", remedy.Wherry(t.key.Namespace, "events --for %s", target(t.key)))
	case last.ExitCode == 0 && t.part.project != nil:
		f.Cause += "; a program that is meant to end needs `restart: on-failure`"
	case last.ExitCode == 0:
		f.Cause += "; a program that is meant to end belongs in a Job"
	}
	return f
}

const (
	oomKilled  = "OOMKilled"
	startError = "StartError"
)

func describeStartError(container string) string {
	return "container " + container + " cannot start its program, which is missing or not executable"
}

func (t troubledPod) explainOutOfMemory(f *Finding, c corev1.Container) {
	f.Reason = "OutOfMemory"
	limit := c.Resources.Limits.Memory()
	if limit.IsZero() {
		f.Cause = "container " + c.Name + " was killed because its pod or its node had no memory left"
		t.workload.suggestResources(f, "Reserve the memory that it needs", c.Name, remedy.Format("--requests=memory=SIZE"))
		return
	}
	f.Cause = fmt.Sprintf("container %s was killed because it needed more than its %s of memory", c.Name, limit)
	t.workload.suggestResources(f, "Raise its limit", c.Name, remedy.Format("--limits=memory=%s", doubled(limit)))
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

// crashing reports whether a container keeps ending, or has run out of memory within the last hour.
func crashing(s *search, c corev1.ContainerStatus) bool {
	done := c.State.Terminated != nil && c.Ready
	if last := podstate.LastRun(c); last != nil && last.Reason == oomKilled && c.State.Waiting == nil && !done {
		return s.recent(last.FinishedAt.Time, time.Hour)
	}
	return podstate.CrashLoops(c, s.now)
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
	if end.Reason == startError {
		return describeStartError(c.Name)
	}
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
