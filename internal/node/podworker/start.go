package podworker

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync/atomic"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/wherry-project/wherry/internal/api/projects"
	"github.com/wherry-project/wherry/internal/routing"
	"github.com/wherry-project/wherry/internal/runtime"
)

// startTimeout limits the runtime's start of a container, without the wait for a slot. It must be well above launchTimeout of
// podshim. Otherwise noded abandons starts that the shim completes, and the next attempt kills those containers.
const startTimeout = 2 * time.Minute

// starter starts the runs of a pod's containers, and records how they ended.
type starter struct {
	runtime  runtime.Runtime
	images   Images
	slots    podSlots
	files    podFiles
	volumes  *podVolumes
	configs  configBuilder
	filler   filler
	hooks    hookRunner
	instance podInstance
	report   func(*podRecord) // reports the status at once
	log      *slog.Logger

	oomKills atomic.Uint64 // see Measured
}

// start creates the container's next run and starts it.
func (s *starter) start(ctx context.Context, p *podRecord, c *container) error {
	defer c.answerClient()
	for _, user := range append([]*container{c}, c.imageVolumes...) {
		// The look-up also keeps the image from being collected now.
		if _, ok := s.images.Lookup(user.image.ID); !ok {
			user.image = nil // collected while the container waited
			return nil
		}
	}
	stepCtx, cancel := context.WithTimeout(ctx, stepTimeout)
	defer cancel()
	spec := p.spec(c.name)
	if err := s.volumes.addFor(stepCtx, p, spec); err != nil {
		p.cannot(c, "CreateContainerConfigError", err)
		return nil
	}
	if needsFill(p.pod, spec, c) {
		s.filler.fill(ctx, p, spec, c)
		return nil
	}
	cfg, err := s.configs.container(stepCtx, p, spec, c)
	if err == nil {
		err = joinTarget(p, spec, &cfg)
	}
	if err == nil {
		err = s.instance.prepare(p, spec, c, &cfg)
	}
	if err != nil {
		p.cannot(c, "CreateContainerConfigError", err)
		return nil
	}
	if cfg.AwaitAttach && c.client.started == nil {
		s.awaitClient(p, c, cfg)
		return nil
	}
	if err := s.dropOld(stepCtx, p, c); err != nil {
		p.cannot(c, "CreateContainerError", err)
		return err
	}
	release, err := s.slots.acquire(stepCtx, p.pod.Namespace)
	if err != nil {
		p.cannot(c, "CreateContainerError", err)
		return err
	}
	defer release()
	if err := s.files.linkLog(c.name, c.starts); err != nil {
		s.log.Warn("link container log failed", "container", c.name, "err", err)
	}
	startCtx, cancel := context.WithTimeout(ctx, startTimeout)
	defer cancel()
	began := time.Now()
	rc, err := s.runtime.StartContainer(startCtx, p.uid(), cfg)
	var failed *runtime.StartError
	switch {
	case err == nil:
	case errors.As(err, &failed):
		s.recordStartError(p, c, cfg, began, failed)
		return nil
	case ctx.Err() != nil:
		return nil // noded is stopping; the next noded lists the running containers
	case errors.Is(err, runtime.ErrLost), errors.Is(err, runtime.ErrNotFound):
		p.state.unsure = true
		c.config = worse(c.config, "CreateContainerError", err.Error(), 200*time.Millisecond, 30*time.Second)
		return nil
	case errors.Is(err, runtime.ErrExists):
		// Left over from a start whose success was not seen.
		if rerr := s.runtime.RemoveContainer(startCtx, p.uid(), cfg.ID); rerr != nil {
			err = rerr
		}
		fallthrough
	default:
		c.image = nil // the image may have been removed
		p.cannot(c, "CreateContainerError", err)
		return err
	}
	beginRun(p, c, &run{Container: rc, imageID: cfg.Labels[labelImageID], image: cfg.Labels[labelImage]})
	isApp := !isInit(p.pod, c.name) && !isEphemeral(p.pod, c.name)
	p.state.begun = p.state.begun || isApp
	c.has = spec.Resources.DeepCopy()
	c.bounds = p.pod.Spec.Resources
	p.event(corev1.EventTypeNormal, "Created", "Created container: "+c.name)
	p.event(corev1.EventTypeNormal, "Started", "Started container "+c.name)
	s.hooks.postStart(ctx, p, spec, c)
	return nil
}

// beginRun makes r the container's newest run.
func beginRun(p *podRecord, c *container, r *run) {
	if c.current != nil {
		c.last = c.current
	}
	c.current = r
	c.config = nil
	c.kill = nil
	c.halted = false
	c.starts++
	c.probeReady = false
	c.probeStarted = false
	c.hooking = false
	for i := range p.pod.Spec.EphemeralContainers {
		e := &p.pod.Spec.EphemeralContainers[i]
		if waits := p.state.containers[e.Name]; e.TargetContainerName == c.name && waits.config != nil {
			waits.config.retryAt = time.Time{} // the ephemeral container was waiting for this target
		}
	}
}

// recordStartError records a run whose program could not be started.
func (s *starter) recordStartError(
	p *podRecord, c *container, cfg runtime.ContainerConfig, began time.Time, err *runtime.StartError,
) {
	p.event(corev1.EventTypeNormal, "Created", "Created container: "+c.name)
	p.event(corev1.EventTypeWarning, "Failed", "Error: "+err.Message)
	beginRun(p, c, &run{
		Container: runtime.Container{
			ID:         cfg.ID,
			Name:       c.name,
			State:      runtime.Exited,
			ExitCode:   runtime.ExitStartError,
			StartedAt:  began,
			FinishedAt: time.Now(),
		},
		reason:  "StartError",
		message: shortCopy(err.Message),
		imageID: cfg.Labels[labelImageID],
		image:   cfg.Labels[labelImage],
	})
	s.scheduleRestart(p, c)
}

// dropOld removes the runs before the newest run, which is kept for its status and log.
func (s *starter) dropOld(ctx context.Context, p *podRecord, c *container) error {
	old := c.last
	if old == nil || old.ID == "" {
		return nil
	}
	if c.current == nil || c.current.ID == old.ID {
		return nil // old is still the newest run
	}
	if err := s.runtime.RemoveContainer(ctx, p.uid(), old.ID); err != nil {
		return fmt.Errorf("remove an earlier run of container %q: %w", c.name, err)
	}
	return s.files.removeRun(c.name, c.starts-2, old.ID)
}

// retire records how a run ended and when the next one may start. The end is reported before the
// next start.
func (s *starter) retire(p *podRecord, c *container) {
	r := c.current
	switch {
	case r.State == runtime.Lost:
		r.reason = lostReason
		r.message = lostMessage
	case r.OOMKilled:
		r.reason = "OOMKilled"
		s.oomKills.Add(1)
		p.event(corev1.EventTypeWarning, r.reason, oomMessage(p.pod, p.spec(c.name), c.has))
	case c.halted:
		r.reason = nodeShutdown
	case p.state.restartingAll && r.restartDue:
		r.reason = restartingAll
	case r.ExitCode == 0:
		r.reason = "Completed"
	default:
		r.reason = "Error"
	}
	spec := p.spec(c.name)
	if r.message == "" {
		r.message = s.files.terminationMessage(spec, r)
	}
	if r.message == "" && r.reason == nodeShutdown {
		r.message = shutdownMessage
	}
	mayChange := spec.ImagePullPolicy == corev1.PullAlways || spec.Image == routing.Image
	if mayChange && !outdated(spec, c) { // otherwise it was pulled just now
		c.image = nil
	}
	s.scheduleRestart(p, c)
}

// oomMessage says that a container was killed for memory, and names its limit. has holds the resources of
// the killed run, or nil.
func oomMessage(pod *corev1.Pod, spec *corev1.Container, has *corev1.ResourceRequirements) string {
	text := "Container " + spec.Name + " was killed because it ran out of memory; "
	if limit := cmp.Or(has, &spec.Resources).Limits[corev1.ResourceMemory]; limit.Sign() > 0 {
		return text + "its limit is " + limit.String()
	}
	if limit := podLimits(pod).Memory; limit > 0 {
		return text + "the limit of its pod is " + resource.NewQuantity(limit, resource.BinarySI).String()
	}
	return text + "it has no limit, and the node had no memory left for pods"
}

// resetsBackOff reports whether the back-off starts over after a retired run.
func (r *run) resetsBackOff(pod *corev1.Pod) bool {
	length := r.FinishedAt.Sub(r.StartedAt)
	lostAfterAWhile := r.reason == lostReason && length.Abs() > lostRun // a machine without a battery boots with an earlier time
	finishedTask := projects.IsContainer(pod) && r.ExitCode == 0 && length >= goodTask
	return length >= goodRun || lostAfterAWhile || finishedTask
}

// scheduleRestart updates the back-off after the newest run ended: it counts from the end of the run and
// grows with each consecutive failure.
func (s *starter) scheduleRestart(p *podRecord, c *container) {
	r := c.current
	c.probeReady = false
	c.probeStarted = false
	c.hooking = false
	c.kill = nil
	if r.reason == nodeShutdown {
		return // the next run starts after the reboot
	}
	if r.restartDue { // the node has ended the run, so no back-off applies
		s.report(p)
		return
	}
	if r.resetsBackOff(p.pod) {
		c.fails = 0
	}
	delay := restartDelay(p.pod, c.fails, p.state.maxBackOff)
	c.delayRestart(delay, time.Now())
	c.fails = min(c.fails+1, maxFails)
	if ruleAction(p.spec(c.name), r.ExitCode) == corev1.ContainerRestartRuleActionRestartAllContainers &&
		!p.ending() && !p.over() {
		p.state.restartAll(p.pod)
	}
	restart := willRestart(p.pod, p.spec(c.name), c) && !p.ending()
	if restart && delay > 0 {
		p.event(corev1.EventTypeWarning, "BackOff",
			fmt.Sprintf("Back-off restarting failed container %s in pod %s_%s(%s)",
				c.name, p.pod.Name, p.pod.Namespace, p.pod.UID))
	}
	if restart && delay == 0 {
		s.report(p) // the next run would replace this status
	}
}
