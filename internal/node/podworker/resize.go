package podworker

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/wherry-project/wherry/internal/api/podspec"
	"github.com/wherry-project/wherry/internal/runtime"
)

// A resize has three stages. The API's spec has the desired resources. The node grants them when it has
// room; podRecord.pod has the granted resources. The step resize then applies these to the cgroups.

const (
	firstResize = 100 * time.Millisecond
	lastResize  = 30 * time.Second
	// quietResizes is the number of failures that are not reported. Cgroup v1 refuses to lower a pod's CPU
	// limit until the cgroup of a container that has ended is gone.
	quietResizes = 4
)

// resizing is a resize that the node has granted.
type resizing struct {
	// from has the former resources of the whole pod; see podTotals. If resizes overlap, it has the largest former values, because
	// any of them may still be in effect. Quotas and the scheduler count these.
	from *corev1.ResourceRequirements
	// restarts means that the resize continues when the containers that need a restart have ended.
	restarts bool
	failed   *problem
}

// allocated returns the pod with the resources that its last status shows, or pod itself if they are the
// same.
func allocated(pod *corev1.Pod, known *corev1.PodStatus) *corev1.Pod {
	was := podspec.WithResources(pod, &pod.Spec)
	if podLevel(pod) && len(known.AllocatedResources) > 0 { // empty until the node has reported the pod
		was.Spec.Resources = known.Resources
	}
	specs := allContainers(was)
	for _, st := range slices.Concat(known.InitContainerStatuses, known.ContainerStatuses) {
		switch i := slices.IndexFunc(specs, func(c *corev1.Container) bool { return c.Name == st.Name }); {
		case i < 0:
		case st.Resources != nil:
			specs[i].Resources = *st.Resources
		case len(known.AllocatedResources) > 0:
			specs[i].Resources.Requests = st.AllocatedResources
		}
	}
	if podspec.SameResources(&was.Spec, &pod.Spec) {
		return pod
	}
	return was
}

func podLevel(pod *corev1.Pod) bool {
	r := pod.Spec.Resources
	return r != nil && len(r.Requests)+len(r.Limits) > 0
}

// withoutOverhead returns a pod with only the spec, less the overhead, which the readers of a status add.
func withoutOverhead(pod *corev1.Pod) *corev1.Pod {
	out := &corev1.Pod{Spec: pod.Spec}
	out.Spec.Overhead = nil
	return out
}

// podTotals returns the pod-level resources, or else the containers' totals of CPU and memory, or nil if
// there are none.
func podTotals(pod *corev1.Pod) *corev1.ResourceRequirements {
	if podLevel(pod) {
		return pod.Spec.Resources
	}
	r := totals(withoutOverhead(pod))
	maps.DeleteFunc(r.Requests, func(name corev1.ResourceName, _ resource.Quantity) bool {
		return !podspec.Resizable(name)
	})
	if len(r.Requests)+len(r.Limits) == 0 {
		return nil
	}
	return &r
}

// raised returns a copy of r in which no value is below the value in floor. A missing limit stays missing. Either argument may be nil.
func raised(r, floor *corev1.ResourceRequirements) *corev1.ResourceRequirements {
	if r == nil || floor == nil {
		return r
	}
	out := r.DeepCopy()
	out.Requests = podspec.WithDefaults(out.Requests, floor.Requests)
	raise := func(list, floor corev1.ResourceList) {
		for name, q := range list {
			if least := floor[name]; least.Cmp(q) > 0 {
				list[name] = least.DeepCopy()
			}
		}
	}
	raise(out.Requests, floor.Requests)
	raise(out.Limits, floor.Limits)
	return out
}

// podResources returns the status' total of the granted requests, and the resources of the whole pod that
// are in effect.
func podResources(pod *corev1.Pod, s *state) (corev1.ResourceList, *corev1.ResourceRequirements) {
	inEffect := podTotals(pod)
	if s.resize != nil {
		inEffect = s.resize.from
	}
	return podspec.Requests(&withoutOverhead(pod).Spec), inEffect.DeepCopy()
}

// changedResources returns which of CPU and memory a running container does not have as its spec says.
func changedResources(pod *corev1.Pod, spec *corev1.Container, c *container) (out []corev1.ResourceName) {
	if !c.current.running() {
		return nil
	}
	is := effective(spec.Resources, pod.Spec.Resources)
	was := effective(*c.has, c.bounds)
	for _, name := range []corev1.ResourceName{corev1.ResourceCPU, corev1.ResourceMemory} {
		if !is.Requests[name].Equal(was.Requests[name]) || !is.Limits[name].Equal(was.Limits[name]) {
			out = append(out, name)
		}
	}
	return out
}

// resizeStep returns the next step of the pod's resize.
func resizeStep(pod *corev1.Pod, s *state, now time.Time) step {
	r := s.resize
	switch {
	case r == nil:
		return step{kind: waitFor}
	case r.failed != nil && now.Before(r.failed.retryAt):
		return step{kind: waitFor, delay: r.failed.retryAt.Sub(now)}
	case r.restarts && slices.ContainsFunc(allContainers(pod), func(spec *corev1.Container) bool {
		return len(changedResources(pod, spec, s.containers[spec.Name])) > 0
	}):
		return step{kind: waitFor}
	}
	return step{kind: resize}
}

// resizer applies a pod's granted resources to its cgroups.
type resizer struct {
	runtime runtime.Runtime
	cgroups Cgroups // nil on a node that measures nothing
}

// resize applies the granted resources as far as possible, and records the result.
func (r resizer) resize(ctx context.Context, p *podRecord) error {
	progress := p.state.resize
	restarts, err := r.applyResources(ctx, p)
	progress.restarts = restarts
	if err != nil {
		progress.failed = worse(progress.failed, corev1.PodReasonError, err.Error(), firstResize, lastResize)
		if progress.failed.times <= quietResizes {
			return nil
		}
		p.event(corev1.EventTypeWarning, "ResizeError", err.Error())
		return err
	}
	progress.failed = nil
	if !restarts {
		p.state.resize = nil
		p.event(corev1.EventTypeNormal, "ResizeCompleted", "Pod resize completed")
	}
	return nil
}

// applyResources raises the pod's limits, resizes the containers, and then lowers the pod's limits: cgroup
// v1 refuses a CPU limit above that of the parent. It reports whether the last part has to wait for
// containers that restart.
func (r resizer) applyResources(ctx context.Context, p *podRecord) (restarts bool, _ error) {
	want := p.limits()
	has := p.state.limits
	both := want
	both.CPUQuota = wider(want.CPUQuota, has.CPUQuota)
	both.Memory = wider(want.Memory, has.Memory)
	if err := r.limitSandbox(ctx, p, both); err != nil {
		return false, err
	}
	var failed error
	for _, spec := range allContainers(p.pod) {
		c := p.state.containers[spec.Name]
		changed := changedResources(p.pod, spec, c)
		if !c.current.running() {
			continue
		}
		byRestart := c.current.restartDue || needsRestart(spec, changed)
		switch {
		case len(changed) > 0 && byRestart:
			c.kill = cmp.Or(c.kill, &kill{message: fmt.Sprintf("Container %s resize requires restart", c.name)})
			c.current.restartDue = true
			restarts = true
		default:
			failed = errors.Join(failed, r.resizeContainer(ctx, p, spec, c))
		}
	}
	if failed != nil || restarts {
		return restarts && failed == nil, failed
	}
	if err := r.checkUsage("the pod", p.state.cgroup, want.Memory, both.Memory); err != nil {
		return false, err
	}
	return false, r.limitSandbox(ctx, p, want)
}

// needsRestart reports whether a container's resize policy asks for a restart when the resources change.
func needsRestart(spec *corev1.Container, changed []corev1.ResourceName) bool {
	return slices.ContainsFunc(spec.ResizePolicy, func(p corev1.ContainerResizePolicy) bool {
		return p.RestartPolicy == corev1.RestartContainer && slices.Contains(changed, p.ResourceName)
	})
}

// wider returns the larger of two limits, of which 0 is none.
func wider(a, b int64) int64 {
	if a == 0 || b == 0 {
		return 0
	}
	return max(a, b)
}

// replacing returns limits for an update, in which 0 would keep the former limit.
func replacing(r runtime.Resources) runtime.Resources {
	r.CPUQuota = cmp.Or(r.CPUQuota, -1)
	r.Memory = cmp.Or(r.Memory, -1)
	return r
}

func (r resizer) limitSandbox(ctx context.Context, p *podRecord, limits runtime.Resources) error {
	if err := r.runtime.UpdateSandbox(ctx, p.uid(), replacing(limits)); err != nil {
		return fmt.Errorf("resize the pod: %w", err)
	}
	p.state.limits = limits
	return nil
}

func (r resizer) resizeContainer(
	ctx context.Context, p *podRecord, spec *corev1.Container, c *container,
) error {
	want := limits(effective(spec.Resources, p.pod.Spec.Resources))
	has := limits(effective(*c.has, c.bounds))
	if !equality.Semantic.DeepEqual(want, has) {
		if err := r.checkUsage("container "+c.name, c.current.Cgroup, want.Memory, has.Memory); err != nil {
			return err
		}
		if err := r.runtime.UpdateContainer(ctx, p.uid(), c.current.ID, replacing(want)); err != nil {
			return fmt.Errorf("resize container %s: %w", c.name, err)
		}
	}
	c.has = spec.Resources.DeepCopy()
	c.bounds = p.pod.Spec.Resources
	return nil
}

// checkUsage refuses to lower a memory limit below what a cgroup uses. With cgroup v2 the kernel would kill
// its processes.
func (r resizer) checkUsage(what, cgroup string, limit, former int64) error {
	if wider(limit, former) == limit || r.cgroups == nil {
		return nil
	}
	u, err := r.cgroups.Cgroup(cgroup)
	if err != nil {
		return fmt.Errorf("resize %s: %w", what, err)
	}
	if u.WorkingSet >= uint64(limit) {
		// The message omits the usage, so that a retry does not change the status.
		return fmt.Errorf("resize %s: memory limit (%d) below current usage; raise it, or wait until less is used", what, limit)
	}
	return nil
}

// resizeConditions returns the conditions for a resize that is not complete yet.
func resizeConditions(s *state) (out []corev1.PodCondition) {
	if p := s.pending; p.Reason != "" {
		out = append(out,
			corev1.PodCondition{
				Type:    corev1.PodResizePending,
				Status:  corev1.ConditionTrue,
				Reason:  p.Reason,
				Message: p.Message,
			})
	}
	if r := s.resize; r != nil {
		c := corev1.PodCondition{Type: corev1.PodResizeInProgress, Status: corev1.ConditionTrue}
		if r.failed != nil && r.failed.times > quietResizes {
			c.Reason = r.failed.reason
			c.Message = r.failed.message
		}
		out = append(out, c)
	}
	return out
}
