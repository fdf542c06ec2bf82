package podworker

import (
	"cmp"
	"context"
	"maps"
	"net/netip"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/api/podspec"
	"github.com/wherry-project/wherry/internal/api/podstate"
	"github.com/wherry-project/wherry/internal/base/wallclock"
	"github.com/wherry-project/wherry/internal/runtime"
	"github.com/wherry-project/wherry/internal/runtime/images"
)

// state is what a worker knows about its pod on the node.
type state struct {
	orphan bool // the pod was deleted from the API
	unsure bool // the sandbox may be lost: the runtime must be queried
	// inherits means that the pod is of a Compose project, and has not acquired its instance yet.
	inherits bool
	// attached means that this noded has attached the pod; only then does it have addresses.
	attached  bool
	addresses []netip.Addr
	netns     string
	// former has the pod's previous addresses. After a power failure of the machine the pod gets them
	// again if possible, because endpoints refer to these addresses and cannot be updated while the
	// control plane is down.
	former []netip.Addr
	// firstID is the host's ID of the root in the pod's user namespace; 0 if the pod has none.
	firstID uint32
	// fileMemory is how many bytes the files in memory take of the pod's memory limit.
	fileMemory int64
	filePeaks  filePeaks
	// devicesDone means that the containers have the devices that they request.
	devicesDone bool
	// volumesDone means that the volumes exist. stale means that their
	// files may be outdated; staleFail is why the last update failed.
	volumesDone bool
	stale       bool
	staleFail   *problem
	sandbox     bool
	// awaits has the Services that need a ready endpoint before the pod's first container starts.
	awaits []string
	// begun means that an app container has started in this sandbox: init containers no longer
	// run.
	begun     bool
	tearing   bool // sandbox, network and volumes are being removed
	cleaned   bool // only the directory and the logs are left
	swept     bool // the directory and the logs are removed too
	startedAt time.Time
	// activeSince is startedAt on the monotonic clock. The active deadline counts from here.
	activeSince time.Time
	// halt is the grace period of a machine shutdown, or nil. While it is set, no container starts.
	halt *time.Duration
	// problem is why the set-up failed; it is retried.
	problem    *problem
	containers map[string]*container
	// imageVolumes has the pulls of the image volumes that containers mount.
	imageVolumes []*container
	// refused is why the node rejects the pod. It has no effect once the pod has started.
	refused *problem
	// failed ends the whole pod with a reason, such as DeadlineExceeded.
	failed *problem
	// hurried means that the node needs the pod's resources, so the grace period is short.
	hurried bool
	// pending is why the node has not granted the resources in the API's spec.
	pending Pending
	// resize is set until the cgroups have the resources that the node has granted.
	resize *resizing
	// cgroup is the sandbox's cgroup, and limits are its limits.
	cgroup string
	limits runtime.Resources
	// restartingAll means that the containers are being stopped because of a rule with the action
	// RestartAllContainers.
	restartingAll bool
	// maxBackOff caps the back-off of containers.
	maxBackOff time.Duration
	// conditions are the last reported ones, for their transition times.
	conditions []corev1.PodCondition
}

type problem struct {
	reason, message string
	at, retryAt     time.Time
	times           int
	reported        bool // the status has reported that it is retried later
	announced       bool // an Event has reported it
	disrupted       bool // the pod fails through no fault of its own
	freesDisk       bool // see Eviction
}

// container is one container of the pod.
type container struct {
	name string
	// image is the image to start; nil until it is found or pulled. imageChanged is when the spec last
	// changed the image.
	image        *images.Image
	imageChanged time.Time
	pulling      bool
	pullFail     *problem
	// imageVolumes are the state's image volumes that the container mounts.
	imageVolumes []*container
	// current is the newest run, running or ended. It is nil before the first run, and when an
	// init container has to run again.
	current *run
	last    *run
	// starts counts the runs.
	starts int
	// fails counts consecutive failures, for the back-off; retryAt is the earliest time of the next
	// start.
	fails   int
	retryAt time.Time
	// has holds the resources of the newest run; nil before the first one.
	has *corev1.ResourceRequirements
	// bounds are the pod-level resources that went with has; see effective.
	bounds *corev1.ResourceRequirements
	// config is why the container cannot be created.
	config *problem
	client awaitedClient
	// cancelFill is set while the image's files are copied into the container's volumes; filled means that this has succeeded.
	cancelFill context.CancelFunc
	filled     bool
	// hooking means that the postStart hook runs.
	hooking bool
	// kill is why a container must be stopped although the pod continues; stopping is the stop in
	// progress.
	kill     *kill
	stopping *stopping
	// halted means that the newest run was stopped because the machine shuts down.
	halted bool
	// probeReady and probeStarted are the results of the probes; they are ignored for a container
	// without such a probe.
	probeReady, probeStarted bool
}

type kill struct {
	message string
	grace   *time.Duration // nil means the pod's grace period
}

type stopping struct {
	grace  time.Duration
	cancel context.CancelFunc
}

// run is one run of a container.
type run struct {
	runtime.Container
	// reason and message are set when the end of the run has been handled.
	reason, message string
	imageID, image  string
	// restartDue means that another run follows, whatever the exit code and the restart policy.
	restartDue bool
	over       chan struct{} // created when the end is first waited for
}

func (r *run) running() bool { return r != nil && r.State == runtime.Running }
func (r *run) ended() bool   { return r != nil && r.State != runtime.Running }

const (
	// nodeShutdown is the reason of a run that ended because the machine shut down. After the
	// reboot it marks a run that neither succeeded nor failed.
	nodeShutdown = podspec.ReasonNodeShutdown
	// shutdownMessage is the message that the kubelet reports.
	shutdownMessage = "Pod was terminated in response to imminent node shutdown."
)

// failed reports whether an ended run did not complete its work.
func (r *run) failed() bool { return r.ExitCode != 0 || r.reason == nodeShutdown }

// endedBadly reports whether the newest run has ended without completing its work.
func (c *container) endedBadly() bool { return c.current.ended() && c.current.failed() }

// done reports whether an init container has completed its work.
func (c *container) done() bool {
	return c.current.ended() && !c.current.failed() && !c.current.restartDue
}

// restartingAll is the reason of a run that was killed, and of a container that waits, because all
// containers restart.
const restartingAll = "RestartingAllContainers"

// lostReason is the kubelet's reason for a container whose end was not observed.
const lostReason = "ContainerStatusUnknown"

// lostMessage is the kubelet's message for a container whose end was not observed.
const lostMessage = "The container could not be located when the pod was terminated"

// newState returns the state of a pod that is new on the node or that an earlier noded managed:
// it starts from the newest known status and then applies what the runtime found.
func newState(
	pod *corev1.Pod, known *corev1.PodStatus, found *runtime.Sandbox, maxBackOff time.Duration, now time.Time,
) state {
	s := state{
		containers:  map[string]*container{},
		startedAt:   now,
		conditions:  known.Conditions,
		devicesDone: !wantsDevices(pod),
	}
	s.maxBackOff = maxBackOff
	if known.StartTime != nil {
		s.startedAt = known.StartTime.Time
	}
	s.activeSince = wallclock.Past(s.startedAt, now)
	for _, ip := range known.PodIPs {
		if a, err := netip.ParseAddr(ip.IP); err == nil && !pod.Spec.HostNetwork {
			s.former = append(s.former, a)
		}
	}
	for _, c := range everyContainer(pod) {
		s.containers[c.Name] = &container{name: c.Name}
	}
	s.addImageVolumes(pod)
	s.remember(known, now)
	s.failed = unreportedFailure(pod, known)
	s.hurried = s.failed != nil && (s.failed.disrupted || s.failed.reason == evicted)
	if found != nil {
		s.sandbox = found.State == runtime.SandboxReady
		list := slices.Clone(found.Containers)
		slices.SortFunc(list, func(a, b runtime.Container) int { return a.Attempt - b.Attempt })
		for _, rc := range list {
			s.adopt(rc)
		}
		initializing := hasCondition(known, corev1.PodInitialized, corev1.ConditionFalse)
		for _, spec := range pod.Spec.Containers {
			r := s.containers[spec.Name].current
			// While the pod is initializing, an ended run is from before the init containers had to run again.
			ranSinceInit := r != nil && !initializing
			hasStarted := r.running() || ranSinceInit
			if s.sandbox && hasStarted {
				s.begun = true
			}
		}
		s.cgroup = found.Cgroup
		s.limits = podLimits(pod)
	}
	for _, spec := range allContainers(pod) {
		if c := s.containers[spec.Name]; c.current.running() {
			c.has = spec.Resources.DeepCopy()
			c.bounds = pod.Spec.Resources
		}
	}
	for _, c := range s.containers {
		c.resume(pod, maxBackOff, now)
	}
	if hasCondition(known, corev1.PodResizeInProgress, corev1.ConditionTrue) {
		s.resize = &resizing{from: podTotals(pod)}
	}
	if hasCondition(known, corev1.AllContainersRestarting, corev1.ConditionTrue) {
		s.restartAll(pod)
	}
	return s
}

// unreportedFailure returns why an earlier noded has made a pod fail, if the API does not show that failure yet. It ignores a refusal,
// which leaves no container statuses: this noded decides again whether to accept the pod.
func unreportedFailure(pod *corev1.Pod, known *corev1.PodStatus) *problem {
	failedByNode := known.Phase == corev1.PodFailed && known.Reason != ""
	refused := len(known.ContainerStatuses) == 0
	if !failedByNode || refused || podstate.Done(pod) {
		return nil
	}
	disrupted := hasCondition(known, corev1.DisruptionTarget, corev1.ConditionTrue)
	return &problem{reason: known.Reason, message: known.Message, disrupted: disrupted}
}

func hasCondition(st *corev1.PodStatus, t corev1.PodConditionType, is corev1.ConditionStatus) bool {
	return slices.ContainsFunc(st.Conditions, func(c corev1.PodCondition) bool {
		return c.Type == t && c.Status == is
	})
}

// remember restores the earlier runs from a status.
func (s *state) remember(known *corev1.PodStatus, now time.Time) {
	for i, st := range slices.Concat(known.InitContainerStatuses, known.ContainerStatuses, known.EphemeralContainerStatuses) {
		c := s.containers[st.Name]
		if c == nil {
			continue
		}
		c.has = st.Resources.DeepCopy()
		c.starts = int(st.RestartCount)
		if t := st.LastTerminationState.Terminated; t != nil {
			c.last = ended(t, &st)
		}
		switch {
		case st.State.Terminated != nil:
			c.current = ended(st.State.Terminated, &st)
		case st.State.Running != nil:
			c.current = &run{
				imageID: st.ImageID,
				image:   st.Image,
				Container: runtime.Container{
					ID:         runID(st.ContainerID),
					Name:       st.Name,
					State:      runtime.Lost,
					ExitCode:   runtime.ExitLost,
					StartedAt:  st.State.Running.StartedAt.Time,
					FinishedAt: now,
				},
			}
			c.probeReady = st.Ready
			c.probeStarted = st.Started != nil && *st.Started
		case c.last == nil:
		case c.last.ExitCode != 0 || i >= len(known.InitContainerStatuses): // a restart was due, unless an init container had succeeded
			c.markRestartDue()
		}
		c.rememberUser(st.User)
		if c.current != nil || c.last != nil {
			c.starts++
		}
	}
}

// markRestartDue makes the last run the newest, with a restart due.
func (c *container) markRestartDue() {
	c.current = c.last
	c.last = nil
	c.current.restartDue = true
}

// ended returns a run from its terminated state in a status.
func ended(t *corev1.ContainerStateTerminated, st *corev1.ContainerStatus) *run {
	reason := cmp.Or(t.Reason, "Error")
	return &run{
		Container: runtime.Container{
			ID:         runID(t.ContainerID),
			Name:       st.Name,
			State:      runtime.Exited,
			ExitCode:   int(t.ExitCode),
			StartedAt:  t.StartedAt.Time,
			FinishedAt: t.FinishedAt.Time,
		},
		reason:  reason,
		message: t.Message,
		imageID: st.ImageID,
		image:   st.Image,
	}
}

// adopt applies a container that the runtime has, unless the status knows of later runs.
func (s *state) adopt(rc runtime.Container) {
	c := s.containers[rc.Name]
	if c == nil || rc.Attempt < c.starts-1 {
		return
	}
	// An init container that has to run again in this sandbox.
	if c.current == nil && c.last != nil && c.last.ID == rc.ID {
		c.markRestartDue()
	}
	r := &run{Container: rc, imageID: rc.Labels[labelImageID], image: rc.Labels[labelImage]}
	switch {
	case rc.Attempt >= c.starts:
		if c.current != nil {
			c.last = c.current
		}
		c.starts = rc.Attempt + 1
		c.probeReady = false
		c.probeStarted = false
	case c.current != nil && r.ended(): // its end was handled already if it has a reason
		r.reason = c.current.reason
		r.message = c.current.message
		r.restartDue = c.current.restartDue && c.current.ID == r.ID
	}
	if r.running() && c.current != nil && c.current.ID != r.ID {
		c.probeReady = false
		c.probeStarted = false
	}
	c.current = r
}

// resume restores a container's position in its back-off.
func (c *container) resume(pod *corev1.Pod, maxBackOff time.Duration, now time.Time) {
	endUnhandled := c.current != nil && c.current.reason == ""
	if endUnhandled || c.current.running() {
		c.fails = min(c.starts-1, maxFails)
		if c.last != nil && c.last.reason == "" {
			c.last.reason = "Error"
		}
		return
	}
	if c.current != nil && c.current.reason != nodeShutdown {
		c.fails = min(c.starts, maxFails)
		if !c.current.StartedAt.IsZero() && c.current.resetsBackOff(pod) {
			c.fails = 1 // the first failure has no delay
		}
		c.delayRestart(restartDelay(pod, c.fails-1, maxBackOff), now)
	}
}

// delayRestart counts a delay from the end of the newest run, or from now if the machine has booted with an earlier time.
func (c *container) delayRestart(delay time.Duration, now time.Time) {
	ended := c.current.FinishedAt
	if ended.After(now) {
		ended = now
	}
	c.retryAt = ended.Add(delay)
}

// observe records the end of a container.
func (s *state) observe(e runtime.Event) {
	c := s.containers[e.Container.Name]
	if c != nil && c.current.running() && c.current.ID == e.Container.ID {
		c.current.Container = e.Container
	}
}

// applySandbox applies the runtime's view of the sandbox; nil means that the sandbox does not exist.
func (s *state) applySandbox(sb *runtime.Sandbox, now time.Time) {
	s.unsure = false
	s.sandbox = sb != nil && sb.State == runtime.SandboxReady
	for _, c := range s.containers {
		if !c.current.running() {
			continue
		}
		if sb != nil {
			if rc, ok := sb.Container(c.current.ID); ok {
				c.current.Container = rc
				continue
			}
		}
		c.current.lose(now)
	}
}

// lose records that a run ended in an unknown way.
func (r *run) lose(now time.Time) {
	r.State = runtime.Lost
	r.ExitCode = runtime.ExitLost
	r.FinishedAt = now
}

// refresh ends the back-off of steps that failed because a ConfigMap, Secret or RuntimeClass was missing.
func (s *state) refresh() {
	s.stale = true
	s.staleFail = nil
	if s.problem != nil && slices.Contains([]string{failedMount, failedMap, failedPrepare, noSandbox}, s.problem.reason) {
		s.problem.retryAt = time.Time{}
	}
	for _, c := range s.containers {
		if c.config != nil {
			c.config.retryAt = time.Time{}
		}
	}
}

// applySpec applies a new spec: a container whose image changed starts over, and volumes are
// updated with new labels and annotations.
func (s *state) applySpec(old, pod *corev1.Pod, now time.Time) {
	was := map[string]string{}
	for _, c := range everyContainer(old) {
		was[c.Name] = c.Image
	}
	for _, spec := range everyContainer(pod) {
		c := s.containers[spec.Name]
		if c == nil {
			s.containers[spec.Name] = &container{name: spec.Name}
		} else if was[spec.Name] != spec.Image {
			c.image = nil
			c.pullFail = nil
			c.config = nil
			c.retryAt = time.Time{}
			c.fails = 0
			c.imageChanged = now
		}
	}
	s.addImageVolumes(pod)
	if !podspec.SameResources(&old.Spec, &pod.Spec) {
		from := podTotals(old)
		if s.resize != nil {
			from = raised(s.resize.from, from)
		}
		s.resize = &resizing{from: from}
		s.stale = true
	}
	s.stale = s.stale || !maps.Equal(old.Labels, pod.Labels) || !maps.Equal(old.Annotations, pod.Annotations)
}

// rerun prepares for a new sandbox, in which the init containers run again.
func (s *state) rerun(pod *corev1.Pod) {
	s.begun = false
	for i := range pod.Spec.InitContainers {
		spec := &pod.Spec.InitContainers[i]
		if c := s.containers[spec.Name]; !sidecar(spec) && c.current.ended() {
			c.last = c.current
			c.current = nil
			c.retryAt = time.Time{}
		}
	}
}

// restartAll begins the restart of all containers. They are killed without a grace period, as in Kubernetes.
func (s *state) restartAll(pod *corev1.Pod) {
	s.restartingAll = true
	for _, spec := range allContainers(pod) {
		c := s.containers[spec.Name]
		if c.current != nil {
			c.current.restartDue = true
		}
		if c.current.running() {
			c.kill = &kill{message: "Restarting all containers", grace: new(time.Duration(0))}
		}
	}
}

// ran reports whether any container has ever run.
func (s *state) ran() bool {
	for _, c := range s.containers {
		if c.starts > 0 {
			return true
		}
	}
	return false
}

func (s *state) anyRunning() bool {
	for _, c := range s.containers {
		if c.current.running() {
			return true
		}
	}
	return false
}

// allContainers returns the init containers, followed by the app containers.
func allContainers(pod *corev1.Pod) []*corev1.Container {
	var out []*corev1.Container
	for i := range pod.Spec.InitContainers {
		out = append(out, &pod.Spec.InitContainers[i])
	}
	for i := range pod.Spec.Containers {
		out = append(out, &pod.Spec.Containers[i])
	}
	return out
}

// sidecar reports whether an init container keeps running beside the app containers.
func sidecar(c *corev1.Container) bool {
	return c.RestartPolicy != nil && *c.RestartPolicy == corev1.ContainerRestartPolicyAlways
}

// idPrefix begins a container's ID in the API: wherry://POD/RUN.
const idPrefix = "wherry://"

// runID extracts the runtime's ID of a container from the ID in the API.
func runID(id string) string {
	_, rest, _ := strings.Cut(strings.TrimPrefix(id, idPrefix), "/")
	return rest
}
