package podworker

import (
	"errors"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/base/backoff"
	"github.com/wherry-project/wherry/internal/node/devices"
	"github.com/wherry-project/wherry/internal/node/dra"
	"github.com/wherry-project/wherry/internal/volumes"
)

// podRecord is a pod with what its worker knows about it. Only the worker's goroutine uses it.
type podRecord struct {
	pod   *corev1.Pod // with the resources that the node has granted
	state state
	emit  func(pod *corev1.Pod, eventType, reason, message string)
}

func (p *podRecord) uid() string  { return string(p.pod.UID) }
func (p *podRecord) ending() bool { return ending(p.pod, &p.state) }
func (p *podRecord) over() bool   { return over(p.pod, &p.state) }

// spec returns the spec of a container, or of the stand-in for an image volume.
func (p *podRecord) spec(name string) *corev1.Container { return containerSpec(p.pod, name) }

// event records an Event of the pod, if the API still has the pod.
func (p *podRecord) event(kind, reason, message string) {
	if !p.state.orphan {
		p.emit(p.pod, kind, reason, message)
	}
}

// fail ends the whole pod.
func (p *podRecord) fail(why *problem, eventType string) {
	p.state.failed = why
	p.event(eventType, why.reason, why.message)
}

// evict makes the pod fail, unless it ends anyway. In both cases the grace period is short.
func (p *podRecord) evict(why *problem) {
	p.state.hurried = true
	if !p.ending() && !p.over() {
		p.fail(why, corev1.EventTypeWarning)
	}
}

// address returns the pod's address for hooks and probes.
func (p *podRecord) address() string {
	if len(p.state.addresses) > 0 {
		return p.state.addresses[0].String()
	}
	return p.pod.Status.PodIP
}

// cannot records why a container cannot be created now.
func (p *podRecord) cannot(c *container, reason string, err error) {
	c.config = worse(c.config, reason, err.Error(), time.Second, 30*time.Second)
	p.event(corev1.EventTypeWarning, "Failed", "Error: "+err.Error())
}

// setUp records the result of a step that sets the pod up or tears it down.
func (p *podRecord) setUp(reason string, err error) error {
	if err == nil {
		p.state.problem = nil
		return nil
	}
	p.state.problem = worse(p.state.problem, reason, err.Error(), 500*time.Millisecond, 30*time.Second)
	waits := errors.Is(err, volumes.ErrWaiting) || errors.Is(err, devices.ErrWaiting) || errors.Is(err, dra.ErrWaiting)
	if !waits || p.state.problem.times > quietTries {
		p.state.problem.announced = true
		p.event(corev1.EventTypeWarning, reason, err.Error())
	}
	return err
}

// quietTries is the number of attempts, half a minute in total, during which a pod waits for another
// component without an Event.
const quietTries = 6

// worse returns the problem after one more failure: the back-off doubles from first up to last.
func worse(p *problem, reason, message string, first, last time.Duration) *problem {
	n := 0
	if p != nil {
		n = p.times
	}
	now := time.Now()
	return &problem{
		reason:  reason,
		message: shortCopy(message),
		times:   n + 1,
		at:      now,
		retryAt: now.Add(backoff.Delay(first, last, n)),
	}
}

// shortCopy returns the part of an error's text that a container may hold. An error can quote megabytes of an image or of a
// registry's answer, and a pod can have hundreds of containers.
func shortCopy(text string) string {
	const limit = 4 << 10
	return strings.Clone(cut(text, limit))
}

func containerSpec(pod *corev1.Pod, name string) *corev1.Container {
	for _, c := range everyContainer(pod) {
		if c.Name == name {
			return c
		}
	}
	return imageVolumeSpec(pod, name)
}
