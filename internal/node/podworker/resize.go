package podworker

import (
	"context"
	"fmt"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/equality"

	"github.com/wherry-project/wherry/internal/runtime"
)

const (
	firstResize = time.Second
	// lastResize is the maximum delay before a resize is retried, after an error or because the
	// node has no room for it.
	lastResize = 30 * time.Second
)

// asked returns only the CPU and memory resources, which may change while a container runs.
func asked(r corev1.ResourceRequirements) corev1.ResourceRequirements {
	pick := func(l corev1.ResourceList) corev1.ResourceList {
		out := corev1.ResourceList{}
		for _, name := range []corev1.ResourceName{corev1.ResourceCPU, corev1.ResourceMemory} {
			if q, ok := l[name]; ok {
				out[name] = q
			}
		}
		return out
	}
	return corev1.ResourceRequirements{Requests: pick(r.Requests), Limits: pick(r.Limits)}
}

// resized reports whether a running container's resources differ from its spec.
func resized(spec *corev1.Container, c *container) bool {
	return c.current.running() && c.has != nil && !equality.Semantic.DeepEqual(asked(spec.Resources), asked(*c.has))
}

// restartsFor reports whether the container's resize policy requires a restart for the new
// resources.
func restartsFor(spec *corev1.Container, has corev1.ResourceRequirements) bool {
	for _, p := range spec.ResizePolicy {
		if p.RestartPolicy != corev1.RestartContainer {
			continue
		}
		is, was := spec.Resources.Requests[p.ResourceName], has.Requests[p.ResourceName]
		if !is.Equal(was) {
			return true
		}
		is, was = spec.Resources.Limits[p.ResourceName], has.Limits[p.ResourceName]
		if !is.Equal(was) {
			return true
		}
	}
	return false
}

// resizeStep returns the next step of a running container's resize, if one is due.
func resizeStep(spec *corev1.Container, c *container, s *state, now time.Time) (step, bool) {
	if !resized(spec, c) || c.stopping != nil {
		return step{}, false
	}
	if s.resize != nil && now.Before(s.resize.retryAt) {
		return step{kind: waitFor, delay: s.resize.retryAt.Sub(now)}, true
	}
	return step{kind: resize, container: c.name}, true
}

// resize applies the resources in the spec to a running container.
func (w *Worker) resize(ctx context.Context, c *container) error {
	spec := w.spec(c.name)
	if w.node.Fits != nil {
		if reason, message := w.node.Fits(w.pod); reason != "" {
			w.state.resize = worse(w.state.resize, reason, message, firstResize, lastResize)
			return nil
		}
	}
	if restartsFor(spec, *c.has) {
		w.state.resize = nil
		c.kill = &kill{message: fmt.Sprintf("Container %s resize requires restart", c.name)}
		return nil
	}
	pod, total, part := string(w.pod.UID), podLimits(w.pod), limits(spec.Resources)
	// Raise the pod's limits first and lower them last. While one container grows and another
	// shrinks, the larger limit applies.
	first, old := total, limitsOf(w.pod, &w.state, nil)
	if old.Memory > first.Memory && first.Memory > 0 {
		first.Memory = 0
	}
	if old.CPUQuota > first.CPUQuota && first.CPUQuota > 0 {
		first.CPUQuota, first.CPUPeriod = 0, 0
	}
	w.state.limits = nil
	err := w.node.Runtime.UpdateSandbox(ctx, pod, first)
	if err == nil {
		err = w.node.Runtime.UpdateContainer(ctx, pod, c.current.ID, part)
	}
	if err == nil && (first.Memory != total.Memory || first.CPUQuota != total.CPUQuota) {
		err = w.node.Runtime.UpdateSandbox(ctx, pod, total)
	}
	if err != nil {
		w.state.resize = worse(w.state.resize, corev1.PodReasonError, fmt.Sprintf("resize container %s: %v", c.name, err),
			firstResize, lastResize)
		w.event(corev1.EventTypeWarning, "ResizeError", w.state.resize.message)
		return err
	}
	w.state.resize = nil
	has := *spec.Resources.DeepCopy()
	c.has = &has
	w.event(corev1.EventTypeNormal, "ResizeCompleted", "Resized container "+c.name)
	return nil
}

// allotted returns the spec of a container's next run. The run has the former resources while the node has no room for the
// new ones.
func (w *Worker) allotted(c *container) *corev1.Container {
	spec := *w.spec(c.name)
	if c.has != nil && w.node.Fits != nil && !equality.Semantic.DeepEqual(asked(spec.Resources), asked(*c.has)) {
		if reason, _ := w.node.Fits(w.pod); reason != "" {
			spec.Resources = *c.has
		}
	}
	return &spec
}

// fitSandbox adapts the pod's limits before a container starts, because the container may have been resized while it did not
// run. After a failure the container starts all the same, within the former limits of the pod.
func (w *Worker) fitSandbox(ctx context.Context, starting *corev1.Container) {
	want := limitsOf(w.pod, &w.state, starting)
	if has := w.state.limits; has != nil && has.Memory == want.Memory && has.CPUQuota == want.CPUQuota && has.CPUShares == want.CPUShares {
		return
	}
	w.state.limits = &want
	if err := w.node.Runtime.UpdateSandbox(ctx, string(w.pod.UID), want); err != nil {
		w.state.limits = nil
		w.event(corev1.EventTypeWarning, "ResizeError", fmt.Sprintf("resize the pod: %v", err))
	}
}

// resizeConditions returns the conditions for a resize that is not complete yet.
func resizeConditions(pod *corev1.Pod, s *state) []corev1.PodCondition {
	due := false
	for _, spec := range allContainers(pod) {
		due = due || resized(spec, s.containers[spec.Name])
	}
	switch {
	case !due:
		return nil
	case s.resize != nil && s.resize.reason != corev1.PodReasonError:
		return []corev1.PodCondition{{Type: corev1.PodResizePending, Status: corev1.ConditionTrue,
			Reason: s.resize.reason, Message: s.resize.message}}
	case s.resize != nil:
		return []corev1.PodCondition{{Type: corev1.PodResizeInProgress, Status: corev1.ConditionTrue,
			Reason: s.resize.reason, Message: s.resize.message}}
	}
	return []corev1.PodCondition{{Type: corev1.PodResizeInProgress, Status: corev1.ConditionTrue}}
}

// limitsOf returns the limits of the whole pod, based on the actual resources of the containers that run and of the
// starting container, which may be nil.
func limitsOf(pod *corev1.Pod, s *state, starting *corev1.Container) runtime.Resources {
	now := pod.DeepCopy()
	for _, spec := range allContainers(now) {
		if c := s.containers[spec.Name]; c != nil && c.has != nil && c.current.running() {
			spec.Resources = *c.has
		} else if starting != nil && starting.Name == spec.Name {
			spec.Resources = starting.Resources
		}
	}
	return podLimits(now)
}
