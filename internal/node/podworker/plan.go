package podworker

import (
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/api/podstate"
	"github.com/wherry-project/wherry/internal/api/projects"
	"github.com/wherry-project/wherry/internal/base/backoff"
	"github.com/wherry-project/wherry/internal/base/messages"
	"github.com/wherry-project/wherry/internal/base/seconds"
	"github.com/wherry-project/wherry/internal/base/wallclock"
)

// kind is the kind of a step.
type kind string

const (
	waitFor      kind = "wait"          // for a message, or for the delay
	ask          kind = "ask"           // list what the runtime has
	refuse       kind = "refuse"        // reject a pod that the node does not support
	expire       kind = "expire"        // the pod's active deadline has passed
	inherit      kind = "inherit"       // take over from the former pod of a Compose service
	allocate     kind = "devices"       // assign the devices
	setVolume    kind = "volumes"       // create the volumes
	attach       kind = "attach"        // attach the pod to the network
	sandbox      kind = "sandbox"       // create the namespaces and the shim
	pull         kind = "pull"          // find the container's image
	pullLater    kind = "pull later"    // report that the pull is retried later
	start        kind = "start"         // start the container
	resize       kind = "resize"        // apply the pod's new resources
	startOver    kind = "start over"    // run all containers again, the init containers first
	retire       kind = "retire"        // record how a run ended and when the next may start
	stop         kind = "stop"          // stop the container gracefully
	refreshFiles kind = "refresh files" // update the files in volumes
	teardown     kind = "tear down"     // remove the sandbox, network and volumes
	sweep        kind = "sweep"         // remove the directory and logs
	finish       kind = "finish"        // nothing is left
)

// step is the next thing to do for a pod.
type step struct {
	kind      kind
	container string
	delay     time.Duration
}

const (
	firstBackOff = 10 * time.Second
	lastBackOff  = 5 * time.Minute
	// goodRun is the length of a run after which the back-off starts over.
	goodRun = 10 * time.Minute
	// goodTask replaces goodRun for a Compose service that exits with 0, as one that works, sleeps and exits does. The value is Docker's.
	goodTask = 10 * time.Second
	// lostRun replaces goodRun for a run that was lost with its sandbox, mostly in a power failure.
	// A shorter run may itself have caused the loss.
	lostRun  = time.Second
	maxFails = 7 // the back-off has reached its maximum by then
	// pullErrorShown is how long the status shows the error of a pull before it shows the
	// back-off.
	pullErrorShown = time.Second
	// shortGrace is the minimum grace period of a container, and the grace period of a pod that was
	// deleted from the API.
	shortGrace = 2 * time.Second
	// leaveWithin is how long a terminating pod may take to leave its services.
	leaveWithin = 5 * time.Second
	// maxPulls limits the concurrent pulls of a pod. A registry can make each of them hold megabytes.
	maxPulls = 8
)

// plan chooses the next step: a pure function of the desired and the actual state.
func plan(pod *corev1.Pod, s *state, now time.Time) step {
	if s.tearing {
		return step{kind: waitFor}
	}
	for _, spec := range everyContainer(pod) {
		if c := s.containers[spec.Name]; c.current.ended() && c.current.reason == "" {
			return step{kind: retire, container: spec.Name}
		}
	}
	if s.unsure {
		if p := s.problem; p != nil && now.Before(p.retryAt) {
			return step{kind: waitFor, delay: p.retryAt.Sub(now)}
		}
		return step{kind: ask}
	}
	if ending(pod, s) || over(pod, s) || s.halt != nil {
		return end(pod, s, now)
	}
	if s.refused != nil && !s.sandbox && !s.ran() {
		return step{kind: refuse}
	}
	next := live(pod, s, now)
	if t := deadline(pod, s); !t.IsZero() {
		if !now.Before(t) {
			return step{kind: expire}
		}
		if next.kind == waitFor {
			next = sooner(next, step{delay: t.Sub(now)})
		}
	}
	return next
}

// ending reports whether the whole pod has to end.
func ending(pod *corev1.Pod, s *state) bool {
	return s.orphan || pod.DeletionTimestamp != nil || s.failed != nil
}

// deadline returns the time of the pod's active deadline; zero if it has none.
func deadline(pod *corev1.Pod, s *state) time.Time {
	if pod.Spec.ActiveDeadlineSeconds == nil {
		return time.Time{}
	}
	return s.activeSince.Add(seconds.Duration(*pod.Spec.ActiveDeadlineSeconds))
}

// live returns the next step of a pod that should run.
func live(pod *corev1.Pod, s *state, now time.Time) step {
	if p := s.problem; p != nil && now.Before(p.retryAt) {
		return step{kind: waitFor, delay: p.retryAt.Sub(now)}
	}
	switch {
	case s.restartingAll:
		return stopAll(pod, s)
	case s.inherits:
		return step{kind: inherit}
	case !s.devicesDone:
		return step{kind: allocate}
	case !s.volumesDone:
		return step{kind: setVolume}
	case !s.attached:
		return step{kind: attach}
	case !s.sandbox:
		return step{kind: sandbox}
	case len(s.awaits) > 0:
		return step{kind: waitFor}
	}
	resizing := resizeStep(pod, s, now)
	if resizing.kind != waitFor {
		return resizing // first, because the pod's limits must cover a container that starts
	}
	next := advance(pod, s, now)
	if next.kind == pull && s.pulls() >= maxPulls {
		next = step{kind: waitFor}
	}
	if next.kind == waitFor {
		next = sooner(next, resizing)
	}
	if next.kind != waitFor || !s.stale {
		return next
	}
	if f := s.staleFail; f != nil && now.Before(f.retryAt) {
		return sooner(next, step{delay: f.retryAt.Sub(now)})
	}
	return step{kind: refreshFiles}
}

// stopAll returns the next step of a pod whose containers all restart.
func stopAll(pod *corev1.Pod, s *state) step {
	next := step{kind: startOver}
	for _, spec := range allContainers(pod) {
		if c := s.containers[spec.Name]; c.stopping != nil {
			next.kind = waitFor
		} else if c.current.running() {
			return step{kind: stop, container: c.name}
		}
	}
	return next
}

// advance returns the next due step of a container: the init containers in order, then the app
// containers, each after the postStart hook of its predecessor and the copy of that container's files.
func advance(pod *corev1.Pod, s *state, now time.Time) step {
	wait := step{kind: waitFor}
	for _, spec := range ephemeral(pod) {
		next := oneContainer(pod, spec, s, now)
		if next.kind != waitFor {
			return next
		}
		wait = sooner(wait, next)
	}
	for i := range pod.Spec.InitContainers {
		spec := &pod.Spec.InitContainers[i]
		c := s.containers[spec.Name]
		needsNoRun := s.begun || c.done()
		if !sidecar(spec) && needsNoRun {
			continue
		}
		next := oneContainer(pod, spec, s, now)
		if next.kind != waitFor {
			return next
		}
		wait = sooner(wait, next)
		sidecarIsUp := sidecar(spec) && started(spec, c)
		if !s.begun && !sidecarIsUp {
			return wait // the next container waits for this one
		}
	}
	for i := range pod.Spec.Containers {
		spec := &pod.Spec.Containers[i]
		c := s.containers[spec.Name]
		next := oneContainer(pod, spec, s, now)
		if next.kind != waitFor {
			return next
		}
		wait = sooner(wait, next)
		if c.hooking || c.cancelFill != nil {
			return wait
		}
	}
	return wait
}

// oneContainer returns the next step of a container that should run.
func oneContainer(pod *corev1.Pod, spec *corev1.Container, s *state, now time.Time) step {
	c := s.containers[spec.Name]
	idle := step{kind: waitFor}
	until := func(t time.Time) step { return step{kind: waitFor, delay: t.Sub(now)} }
	if c.stopping != nil || c.pulling || c.cancelFill != nil {
		return idle
	}
	if c.current.running() {
		if c.kill != nil {
			return step{kind: stop, container: c.name}
		}
		if outdated(spec, c) {
			return replace(c, now)
		}
		return idle
	}
	if c.current.ended() && !willRestart(pod, spec, c) {
		return idle
	}
	if now.Before(c.retryAt) && !wallclock.Ahead(c.retryAt, now) {
		return until(c.retryAt)
	}
	if p := c.nextPull(); p.image == nil {
		f := p.pullFail
		switch {
		case p.pulling:
			return idle
		case f == nil || !now.Before(f.retryAt):
			return step{kind: pull, container: c.name}
		case f.reason == errImagePull && !f.reported && now.Before(f.at.Add(pullErrorShown)):
			return until(f.at.Add(pullErrorShown))
		case f.reason == errImagePull && !f.reported:
			return step{kind: pullLater, container: c.name}
		}
		return until(f.retryAt)
	}
	if c.config != nil && now.Before(c.config.retryAt) {
		return until(c.config.retryAt)
	}
	return step{kind: start, container: c.name}
}

// imageSettles is how long a container keeps its former image after a change, so that several changes
// in a row restart it once.
const imageSettles = time.Second

// replace returns the next step of a running container that has to use another image. The image is
// pulled before the container is stopped, to keep the downtime short.
func replace(c *container, now time.Time) step {
	switch due := c.imageChanged.Add(imageSettles); {
	case now.Before(due):
		return step{kind: waitFor, delay: due.Sub(now)}
	case c.image == nil && c.pullFail == nil:
		return step{kind: pull, container: c.name}
	}
	return step{kind: stop, container: c.name}
}

// outdated reports whether a running container uses a different image than its spec.
func outdated(spec *corev1.Container, c *container) bool {
	return c.current.image != "" && c.current.image != spec.Image
}

// willRestart reports whether an ended container is restarted.
func willRestart(pod *corev1.Pod, spec *corev1.Container, c *container) bool {
	if c.current.restartDue {
		return true
	}
	initSucceeded := !c.current.failed() && isInit(pod, spec.Name) // no rule restarts it
	if ruleAction(spec, c.current.ExitCode) != "" && !initSucceeded {
		return true
	}
	switch restartPolicy(pod, spec) {
	case corev1.RestartPolicyNever:
		return false
	case corev1.RestartPolicyOnFailure:
		return c.current.failed()
	}
	// The policy is Always, but an init container that succeeded is done.
	return sidecar(spec) || !isInit(pod, spec.Name) || c.current.failed()
}

// ruleAction returns the action of the first restart rule that matches an exit code, or "".
func ruleAction(spec *corev1.Container, code int) corev1.ContainerRestartRuleAction {
	for _, r := range spec.RestartPolicyRules {
		if r.ExitCodes == nil {
			continue
		}
		listed := slices.Contains(r.ExitCodes.Values, int32(code))
		wantListed := r.ExitCodes.Operator == corev1.ContainerRestartRuleOnExitCodesOpIn
		if listed == wantListed {
			return r.Action
		}
	}
	return ""
}

func restartPolicy(pod *corev1.Pod, spec *corev1.Container) corev1.RestartPolicy {
	if isEphemeral(pod, spec.Name) {
		return corev1.RestartPolicyNever
	}
	if spec.RestartPolicy != nil {
		return corev1.RestartPolicy(*spec.RestartPolicy)
	}
	return pod.Spec.RestartPolicy
}

func isInit(pod *corev1.Pod, name string) bool {
	return slices.ContainsFunc(pod.Spec.InitContainers, func(c corev1.Container) bool {
		return c.Name == name
	})
}

// started reports whether the following containers may start: c runs, its postStart hook has ended
// and its startup probe has succeeded.
func started(spec *corev1.Container, c *container) bool {
	passedStartup := spec.StartupProbe == nil || c.probeStarted
	return c.current.running() && !c.hooking && passedStartup
}

func sooner(a, b step) step {
	if b.delay <= 0 {
		return a // b sets no timer
	}
	if a.delay == 0 || b.delay < a.delay {
		a.delay = b.delay
	}
	return a
}

// over reports whether all containers of the pod have ended for good.
func over(pod *corev1.Pod, s *state) bool {
	if podstate.Done(pod) {
		return true
	}
	if initFailed(pod, s) {
		return true
	}
	for i := range pod.Spec.Containers {
		spec := &pod.Spec.Containers[i]
		c := s.containers[spec.Name]
		if !c.current.ended() || willRestart(pod, spec, c) {
			return false
		}
	}
	return true
}

// initFailed reports whether an init container failed and is not restarted.
func initFailed(pod *corev1.Pod, s *state) bool {
	for i := range pod.Spec.InitContainers {
		spec := &pod.Spec.InitContainers[i]
		c := s.containers[spec.Name]
		if sidecar(spec) || s.begun {
			continue
		}
		if c.endedBadly() && !willRestart(pod, spec, c) {
			return true
		}
	}
	return false
}

// end stops the running containers, the sidecars last and in reverse order, and then tears the
// pod down.
func end(pod *corev1.Pod, s *state, now time.Time) step {
	if p := s.problem; p != nil && p.reason == messages.FailedKillPod && now.Before(p.retryAt) {
		return step{kind: waitFor, delay: p.retryAt.Sub(now)}
	}
	hurry := grace(pod, s)
	busy := false
	for _, spec := range ephemeral(pod) {
		c := s.containers[spec.Name]
		if mustStop(c, hurry) {
			return step{kind: stop, container: c.name}
		}
		busy = busy || c.stopping != nil
	}
	for i := range pod.Spec.Containers {
		c := s.containers[pod.Spec.Containers[i].Name]
		if mustStop(c, hurry) {
			return step{kind: stop, container: c.name}
		}
		busy = busy || c.stopping != nil
	}
	// No quota counts an orphan, and an evicted pod must make room soon, so their sidecars do not each get a grace period of their own.
	inOrder := !s.orphan && !s.hurried
	for i := len(pod.Spec.InitContainers) - 1; i >= 0; i-- {
		if busy && inOrder {
			break
		}
		c := s.containers[pod.Spec.InitContainers[i].Name]
		if mustStop(c, hurry) {
			return step{kind: stop, container: c.name}
		}
		busy = busy || c.stopping != nil
	}
	switch {
	case busy, s.filling(), !ending(pod, s) && !over(pod, s): // a halted pod stays as it is
		return step{kind: waitFor}
	case !s.cleaned:
		return step{kind: teardown}
	case s.orphan && !s.swept:
		return step{kind: sweep}
	case s.orphan:
		return step{kind: finish}
	}
	return step{kind: waitFor} // the pod has ended; the object stays until it is deleted
}

// mustStop reports whether a container has to be stopped, for the first time or again with a
// shorter grace period.
func mustStop(c *container, grace time.Duration) bool {
	if c.stopping != nil {
		return grace < c.stopping.grace
	}
	return c.current.running()
}

// grace returns the grace period for the containers of a terminating pod.
func grace(pod *corev1.Pod, s *state) time.Duration {
	period := podGrace(pod, s)
	if s.hurried {
		period = min(period, shortGrace)
	}
	if s.halt != nil {
		return min(period, *s.halt)
	}
	return period
}

func podGrace(pod *corev1.Pod, s *state) time.Duration {
	if s.orphan {
		return shortGrace
	}
	period := int64(corev1.DefaultTerminationGracePeriodSeconds)
	if g := pod.Spec.TerminationGracePeriodSeconds; g != nil {
		period = *g
	}
	if g := pod.DeletionGracePeriodSeconds; g != nil && pod.DeletionTimestamp != nil {
		period = *g
	}
	return seconds.Duration(max(period, 1))
}

// restartDelay returns the delay before a container's start after n consecutive failures. A Compose service waits from two seconds to
// Docker's maximum of a minute, because many files rely on restarts to wait for a database.
func restartDelay(pod *corev1.Pod, n int, limit time.Duration) time.Duration {
	if projects.IsContainer(pod) {
		return min(backOff(n)/5, limit)
	}
	return min(backOff(n), limit)
}

// backOff returns the delay before the start after n consecutive failures: 0 for n = 0, then
// 10 s, 20 s, 40 s … 5 min.
func backOff(n int) time.Duration {
	if n <= 0 {
		return 0
	}
	return backoff.Delay(firstBackOff, lastBackOff, n-1)
}
