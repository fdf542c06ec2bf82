package podworker

import (
	"context"
	"errors"
	"fmt"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/utils/ptr"

	"github.com/wherry-project/wherry/internal/base/messages"
	"github.com/wherry-project/wherry/internal/base/wake"
	"github.com/wherry-project/wherry/internal/runtime"
)

// stopper stops a pod's containers.
type stopper struct {
	runtime       runtime.Runtime
	leaveServices func(ctx context.Context, pod *corev1.Pod) // see Node.LeaveServices
	leaveTimeout  time.Duration
	hooks         hookRunner
	tasks         *tasks

	// endingSince is when the grace period of the whole pod began.
	endingSince time.Time
	// left is closed when the pod has left its services or that wait has timed out. It is nil until the
	// pod terminates.
	left chan struct{}
}

// stop stops a container in the background: it runs the preStop hook and sends the signal, both within the
// grace period, and then kills the container. If the pod ends, the signal is sent after the pod has left
// its services, so that no request reaches a program that has stopped accepting. A second call can shorten
// the grace period of a stop in progress.
func (s *stopper) stop(ctx context.Context, p *podRecord, c *container) {
	period := grace(p.pod, &p.state)
	left := period
	message := "Stopping container " + c.name
	c.halted = p.state.halt != nil && !p.ending()
	periodBegins := s.endingSince.IsZero() || c.stopping != nil // with the first stop, and anew when a stop is shortened
	switch end := p.ending() || p.over() || c.halted; {
	case end && periodBegins:
		s.endingSince = time.Now()
	case end:
		left = remaining(period, s.endingSince)
	case c.kill != nil:
		message = c.kill.message
		period = ptr.Deref(c.kill.grace, period)
		left = period
	default:
		message = fmt.Sprintf("Container %s definition changed, will be restarted", c.name)
	}
	order := stopOrder{pod: p.uid(), id: c.current.ID, grace: left}
	if c.stopping != nil {
		c.stopping.cancel()
	} else {
		order.preStop = s.hooks.preStop(p, c)
		terminates := p.pod.DeletionTimestamp != nil || c.halted
		if terminates && !p.state.orphan {
			order.leftServices = s.beginLeaving(ctx, p.pod, left)
		}
		p.event(corev1.EventTypeNormal, "Killing", message)
	}
	ctx, cancel := context.WithCancel(ctx)
	this := &stopping{grace: period, cancel: cancel}
	c.stopping = this
	s.tasks.background(ctx, func(ctx context.Context) func() {
		rc, err := order.carryOut(ctx, s.runtime)
		return func() {
			if c.stopping == this {
				recordStop(p, c, order.id, rc, err)
			}
		}
	})
}

// remaining returns the rest of a grace period. The container still gets shortGrace, unless the whole
// period is shorter.
func remaining(grace time.Duration, began time.Time) time.Duration {
	return max(grace-time.Since(began), min(grace, shortGrace))
}

// stopOrder is the part of a stop that runs in the background.
type stopOrder struct {
	pod, id      string
	grace        time.Duration
	preStop      func(ctx context.Context, grace time.Duration) // may be nil
	leftServices <-chan struct{}                                // nil if the signal does not wait
}

func (o stopOrder) carryOut(ctx context.Context, rt runtime.Runtime) (runtime.Container, error) {
	began := time.Now()
	if o.preStop != nil && o.grace > 0 {
		o.preStop(ctx, o.grace)
	}
	if o.leftServices != nil {
		wake.Wait(ctx, o.leftServices, nil)
	}
	left := remaining(o.grace, began)
	ctx, cancel := context.WithTimeout(ctx, left+stepTimeout)
	defer cancel()
	return rt.StopContainer(ctx, o.pod, o.id, 0, left)
}

// beginLeaving makes the pod leave its services, while the preStop hooks run. The returned channel is
// closed when the pod has left, and at the latest after half of the grace period.
func (s *stopper) beginLeaving(ctx context.Context, pod *corev1.Pod, grace time.Duration) <-chan struct{} {
	if s.leaveServices != nil && s.left == nil {
		left := make(chan struct{})
		s.left = left
		s.tasks.group.Go(func() {
			defer close(left)
			ctx, cancel := context.WithTimeout(ctx, min(s.leaveTimeout, grace/2))
			defer cancel()
			s.leaveServices(ctx, pod)
		})
	}
	return s.left
}

// recordStop records the result of stopping the run with the given ID.
func recordStop(p *podRecord, c *container, id string, rc runtime.Container, err error) {
	c.stopping.cancel()
	c.stopping = nil
	switch {
	case c.current == nil || c.current.ID != id || !c.current.running():
	case err == nil && rc.State != runtime.Running:
		c.current.Container = rc
	case errors.Is(err, runtime.ErrNotFound), errors.Is(err, runtime.ErrLost), errors.Is(err, runtime.ErrNotRunning):
		c.current.lose(time.Now())
		p.state.unsure = true
	default:
		if err == nil {
			err = errors.New("the container is still running")
		}
		// The next plan stops it again; the back-off prevents a busy loop.
		p.state.problem = worse(p.state.problem, messages.FailedKillPod, err.Error(), time.Second, 30*time.Second)
		p.event(corev1.EventTypeWarning, messages.FailedKillPod,
			fmt.Sprintf("error killing pod: stop container %q: %v", c.name, err))
	}
}
