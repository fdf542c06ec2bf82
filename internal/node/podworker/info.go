package podworker

import (
	"context"
	"fmt"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/utils/ptr"

	"github.com/wherry-project/wherry/internal/base/apierr"
)

// Info describes a container for logs, exec, attach and port forwarding.
type Info struct {
	Pod *corev1.Pod
	// ID is the runtime's ID of the newest run; empty if the container never ran.
	ID      string
	Running bool
	// NonRoot is the container's runAsNonRoot.
	NonRoot bool
	// Newest and Previous are the run numbers of the current log and of the previous log (kubectl
	// logs --previous). They are negative if there is no such run.
	Newest, Previous int
	// Ended is closed when the newest run has ended; nil if there is no run.
	Ended <-chan struct{}
	NetNS string
}

// Info returns the state of a container; if the name is empty, only the pod's fields are set. It waits for
// the worker's current step, such as the start of another container, which can take long on a busy node.
func (w *Worker) Info(ctx context.Context, container string) (Info, error) {
	ctx, cancel := context.WithTimeout(ctx, stepTimeout+startTimeout)
	defer cancel()
	got := make(chan *Info, 1)
	w.tasks.send(ctx, func() { got <- w.record.info(container) })
	gone := apierr.New(apierr.ErrNotFound, "the pod is no longer on this node")
	select {
	case info := <-got:
		if info == nil {
			return Info{}, apierr.New(apierr.ErrBadRequest, "container %s is not valid for this pod",
				container)
		}
		return *info, nil
	case <-w.tasks.done:
		return Info{}, gone
	case <-ctx.Done():
		return Info{}, fmt.Errorf("query the pod's worker: %w", ctx.Err())
	}
}

// info returns nil if there is no such container.
func (p *podRecord) info(container string) *Info {
	info := &Info{Pod: p.pod, NetNS: p.state.netns, Newest: -1, Previous: -1}
	c := p.state.containers[container]
	if c == nil {
		if container == "" {
			return info
		}
		return nil
	}
	info.Newest = c.starts - 1
	info.Previous = c.starts - 2
	if c.current == nil {
		info.Previous = c.starts - 1 // it ended and will run again
		return info
	}
	info.ID = c.current.ID
	info.Running = c.current.running()
	info.NonRoot = ptr.Deref(runAsNonRoot(p.pod, p.spec(container)), false)
	info.Ended = c.current.end()
	if c.current.ended() && willRestart(p.pod, p.spec(container), c) && !p.ending() {
		info.Previous = c.starts - 1 // a restart is due: the logs of this run are the previous ones
	}
	return info
}

// end returns a channel that is closed when the run has ended.
func (r *run) end() <-chan struct{} {
	if r.over == nil {
		r.over = make(chan struct{})
		r.closeEnded()
	}
	return r.over
}

// closeEnded closes the channel of end if the run has ended.
func (r *run) closeEnded() {
	if r == nil || r.over == nil || !r.ended() {
		return
	}
	select {
	case <-r.over:
	default:
		close(r.over)
	}
}
