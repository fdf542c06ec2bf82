package podworker

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/wherry-project/wherry/internal/api/routing"
	"github.com/wherry-project/wherry/internal/base/beneath"
	"github.com/wherry-project/wherry/internal/runtime"
	"github.com/wherry-project/wherry/internal/runtime/shim"
)

// start creates the container's next run and starts it.
func (w *Worker) start(ctx context.Context, c *container) error {
	for _, p := range append([]*container{c}, c.imageVolumes...) {
		if _, ok := w.node.Images.Lookup(p.image.ID); !ok { // the look-up also keeps the image from being collected now
			p.image = nil // collected while the container waited
			return nil
		}
	}
	one, cancel := context.WithTimeout(ctx, stepTimeout)
	defer cancel()
	spec := w.spec(c.name)
	if err := w.addVolumes(one, spec); err != nil {
		w.cannot(c, "CreateContainerConfigError", err)
		return nil
	}
	cfg, err := w.containerConfig(one, spec, c)
	if err == nil {
		err = w.join(spec, &cfg)
	}
	if err != nil {
		w.cannot(c, "CreateContainerConfigError", err)
		return nil
	}
	if err := w.dropOld(one, c); err != nil {
		w.cannot(c, "CreateContainerError", err)
		return err
	}
	release, err := w.node.Slots.acquire(one, w.pod.Namespace)
	if err != nil {
		w.cannot(c, "CreateContainerError", err)
		return err
	}
	defer release()
	if err := w.linkLog(c.name, c.starts); err != nil {
		w.node.Log.Warn("link container log failed", "pod", w.pod.Namespace+"/"+w.pod.Name, "container", c.name, "err", err)
	}
	began := time.Now()
	rc, err := w.node.Runtime.StartContainer(one, string(w.pod.UID), cfg)
	var failed *runtime.StartError
	switch {
	case err == nil:
	case errors.As(err, &failed):
		w.notStarted(c, cfg, began, failed)
		return nil
	case ctx.Err() != nil:
		return nil // noded is stopping; the next noded lists the running containers
	case errors.Is(err, runtime.ErrLost), errors.Is(err, runtime.ErrNotFound):
		w.state.unsure = true
		c.config = worse(c.config, "CreateContainerError", err.Error(), 200*time.Millisecond, 30*time.Second)
		return nil
	case errors.Is(err, runtime.ErrExists):
		// Left over from a start whose success was not seen.
		if rerr := w.node.Runtime.RemoveContainer(one, string(w.pod.UID), cfg.ID); rerr != nil {
			err = rerr
		}
		fallthrough
	default:
		c.image = nil // the image may have been removed
		w.cannot(c, "CreateContainerError", err)
		return err
	}
	w.running(c, &run{Container: rc, imageID: cfg.Labels[labelImageID], image: cfg.Labels[labelImage]})
	w.state.begun = w.state.begun || !isInit(w.pod, c.name) && !isEphemeral(w.pod, c.name)
	c.has, c.bounds = spec.Resources.DeepCopy(), w.pod.Spec.Resources
	w.event(corev1.EventTypeNormal, "Created", "Created container: "+c.name)
	w.event(corev1.EventTypeNormal, "Started", "Started container "+c.name)
	w.postStart(ctx, spec, c)
	return nil
}

// running makes r the container's newest run.
func (w *Worker) running(c *container, r *run) {
	if c.current != nil {
		c.last = c.current
	}
	c.current, c.config, c.kill, c.halted = r, nil, nil, false
	c.starts++
	c.probeReady, c.probeStarted, c.hooking = false, false, false
	for i := range w.pod.Spec.EphemeralContainers {
		e := &w.pod.Spec.EphemeralContainers[i]
		if waits := w.state.containers[e.Name]; e.TargetContainerName == c.name && waits.config != nil {
			waits.config.retryAt = time.Time{} // the ephemeral container was waiting for this target
		}
	}
}

// cannot records why a container cannot be created now.
func (w *Worker) cannot(c *container, reason string, err error) {
	c.config = worse(c.config, reason, err.Error(), time.Second, 30*time.Second)
	w.event(corev1.EventTypeWarning, "Failed", "Error: "+err.Error())
}

// notStarted records a run whose program could not be started.
func (w *Worker) notStarted(c *container, cfg runtime.ContainerConfig, began time.Time, err *runtime.StartError) {
	w.event(corev1.EventTypeNormal, "Created", "Created container: "+c.name)
	w.event(corev1.EventTypeWarning, "Failed", "Error: "+err.Message)
	w.running(c, &run{
		Container: runtime.Container{
			ID: cfg.ID, Name: c.name, State: runtime.Exited, ExitCode: runtime.ExitStartError, StartedAt: began, FinishedAt: time.Now(),
		},
		reason: "StartError", message: err.Message, imageID: cfg.Labels[labelImageID], image: cfg.Labels[labelImage],
	})
	w.ended(c)
}

// dropOld removes the runs before the newest one, which is kept for its status and log.
func (w *Worker) dropOld(ctx context.Context, c *container) error {
	old := c.last
	if old == nil || old.ID == "" || c.current == nil || c.current.ID == old.ID {
		return nil
	}
	if err := w.node.Runtime.RemoveContainer(ctx, string(w.pod.UID), old.ID); err != nil {
		return fmt.Errorf("remove an earlier run of container %q: %w", c.name, err)
	}
	remove := []string{w.terminationFile(old.ID), w.logLink(c.name, c.starts-2)}
	log := LogPath(w.node.LogDir, w.pod, c.name, c.starts-2)
	rotated, err := shim.RotatedLogs(log)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("find old logs of container %q: %w", c.name, err)
	}
	for _, name := range append(append(remove, log), rotated...) {
		if err := os.Remove(name); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return fmt.Errorf("remove an earlier run of container %q: %w", c.name, err)
		}
	}
	return nil
}

// retire records how a run ended and when the next one may start. The end is reported before the
// next start.
func (w *Worker) retire(c *container) {
	r := c.current
	switch {
	case r.State == runtime.Lost:
		r.reason, r.message = lostReason, lostMessage
	case r.OOMKilled:
		r.reason = "OOMKilled"
		w.note(func(m *Measured) { m.OOMKills++ })
		w.event(corev1.EventTypeWarning, r.reason, oomMessage(w.pod, w.spec(c.name), c.has))
	case c.halted:
		r.reason = nodeShutdown
	case w.state.restartingAll && r.restartDue:
		r.reason = restartingAll
	case r.ExitCode == 0:
		r.reason = "Completed"
	default:
		r.reason = "Error"
	}
	spec := w.spec(c.name)
	if r.message == "" {
		r.message = w.terminationMessage(spec, r)
	}
	if r.message == "" && r.reason == nodeShutdown {
		r.message = shutdownMessage
	}
	mayChange := spec.ImagePullPolicy == corev1.PullAlways || spec.Image == routing.Image
	if mayChange && !outdated(spec, c) { // otherwise it was pulled just now
		c.image = nil
	}
	w.ended(c)
}

// oomMessage says that a container was killed for memory, and names its limit. has holds the resources of the killed run, or nil.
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

// ended updates the back-off after the newest run ended: it counts from the end of the run and
// grows with each consecutive failure.
func (w *Worker) ended(c *container) {
	r := c.current
	c.probeReady, c.probeStarted, c.hooking, c.kill = false, false, false, nil
	if r.reason == nodeShutdown {
		return // the next run starts after the reboot
	}
	if r.restartDue { // the node has ended the run, so no back-off applies
		w.report()
		return
	}
	length := r.FinishedAt.Sub(r.StartedAt)
	if length >= goodRun || r.State == runtime.Lost && length > lostRun {
		c.fails = 0
	}
	delay := min(backOff(c.fails), w.state.maxBackOff)
	c.retryAt = r.FinishedAt.Add(delay)
	c.fails = min(c.fails+1, maxFails)
	if ruleAction(w.spec(c.name), r.ExitCode) == corev1.ContainerRestartRuleActionRestartAllContainers &&
		!ending(w.pod, &w.state) && !over(w.pod, &w.state) {
		w.state.restartAll(w.pod)
	}
	restart := willRestart(w.pod, w.spec(c.name), c) && !ending(w.pod, &w.state)
	if restart && delay > 0 {
		w.event(corev1.EventTypeWarning, "BackOff", fmt.Sprintf("Back-off restarting failed container %s in pod %s_%s(%s)",
			c.name, w.pod.Name, w.pod.Namespace, w.pod.UID))
	}
	if restart && delay == 0 {
		w.report() // the next run would replace this status
	}
}

// stop stops a container in the background: it runs the preStop hook and sends the signal, both within the grace
// period, and then kills the container. If the pod ends, the signal is sent after the pod has left its services, so
// that no request reaches a program that has stopped accepting. A second call can shorten the grace period of a stop in
// progress.
func (w *Worker) stop(ctx context.Context, c *container) {
	spec, pod, id := w.spec(c.name), string(w.pod.UID), c.current.ID
	period, message := grace(w.pod, &w.state), "Stopping container "+spec.Name
	left := period
	c.halted = w.state.halt != nil && !ending(w.pod, &w.state)
	switch end := ending(w.pod, &w.state) || over(w.pod, &w.state) || c.halted; {
	case end && (w.state.ending.IsZero() || c.stopping != nil):
		w.state.ending = time.Now()
	case end:
		left = max(period-time.Since(w.state.ending), min(period, shortGrace))
	case c.kill != nil:
		message = c.kill.message
		if c.kill.grace != nil {
			period, left = *c.kill.grace, *c.kill.grace
		}
	default:
		message = fmt.Sprintf("Container %s definition changed, will be restarted", c.name)
	}
	var hook func(context.Context, time.Duration)
	var gone <-chan struct{}
	if c.stopping != nil {
		c.stopping.cancel()
	} else {
		hook = w.preStop(c)
		if !w.state.orphan && (w.pod.DeletionTimestamp != nil || c.halted) {
			gone = w.leaveServices(ctx, left)
		}
		w.event(corev1.EventTypeNormal, "Killing", message)
	}
	ctx, cancel := context.WithCancel(ctx)
	this := &stopping{grace: period, cancel: cancel}
	c.stopping = this
	w.background(ctx, func(ctx context.Context) func(*Worker) {
		began := time.Now()
		if hook != nil && left > 0 {
			hook(ctx, left)
		}
		if gone != nil {
			select {
			case <-gone:
			case <-ctx.Done():
			}
		}
		left := max(left-time.Since(began), min(left, shortGrace))
		one, cancel := context.WithTimeout(ctx, left+stepTimeout)
		defer cancel()
		rc, err := w.node.Runtime.StopContainer(one, pod, id, 0, left)
		return func(w *Worker) {
			if c.stopping == this {
				w.stopped(c, id, rc, err)
			}
		}
	})
}

// leaveServices makes the pod leave its services, while the preStop hooks run. The returned channel is
// closed when the pod has left, and at the latest after half of the grace period.
func (w *Worker) leaveServices(ctx context.Context, grace time.Duration) <-chan struct{} {
	if w.node.LeaveServices == nil {
		return nil
	}
	if w.state.left == nil {
		left, pod := make(chan struct{}), w.pod
		w.state.left = left
		w.group.Go(func() {
			defer close(left)
			limit := cmp.Or(w.node.LeaveTimeout, leaveWithin)
			ctx, cancel := context.WithTimeout(ctx, min(limit, grace/2))
			defer cancel()
			w.node.LeaveServices(ctx, pod)
		})
	}
	return w.state.left
}

func (w *Worker) stopped(c *container, id string, rc runtime.Container, err error) {
	c.stopping.cancel()
	c.stopping = nil
	switch {
	case c.current == nil || c.current.ID != id || !c.current.running():
	case err == nil && rc.State != runtime.Running:
		c.current.Container = rc
	case errors.Is(err, runtime.ErrNotFound), errors.Is(err, runtime.ErrLost), errors.Is(err, runtime.ErrNotRunning):
		c.current.lose(time.Now())
		w.state.unsure = true
	default:
		if err == nil {
			err = errors.New("the container is still running")
		}
		// The next plan stops it again; the back-off prevents a busy loop.
		w.state.problem = worse(w.state.problem, killFailed, err.Error(), time.Second, 30*time.Second)
		w.event(corev1.EventTypeWarning, killFailed, fmt.Sprintf("error killing pod: stop container %q: %v", c.name, err))
	}
}

func (w *Worker) dir() string { return beneath.Join(w.node.Dir, string(w.pod.UID)) }

// mkdir creates the pod's directory, or a directory in it. Only root may enter: containers can write to the files there,
// and turn them into set-user-ID programs.
func (w *Worker) mkdir(dir string) error { return beneath.MkdirAll(w.node.Dir, dir, 0o700) }

// logDir returns the directory where Kubernetes' tools expect a pod's logs.
func (w *Worker) logDir() string { return LogDir(w.node.LogDir, w.pod) }

// LogDir returns the directory of a pod's logs below root.
func LogDir(root string, pod *corev1.Pod) string {
	return beneath.Join(root, fileName(pod.Namespace+"_"+pod.Name, "_"+string(pod.UID)))
}

// LogPath returns the log file of a container's run; n counts runs from 0.
func LogPath(root string, pod *corev1.Pod, container string, n int) string {
	return beneath.Join(LogDir(root, pod), container, fmt.Sprintf("%d.log", n))
}
