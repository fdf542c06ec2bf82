package podworker

import (
	"context"
	"fmt"
	"time"

	"github.com/wherry-project/wherry/internal/api/podspec"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/runtime"
)

// clientWait is how long a container with the option AwaitAttach waits for its client, once it could start.
const clientWait = 2 * time.Minute

// awaitedClient is the state of a container with the option AwaitAttach.
type awaitedClient struct {
	// deadline is zero until the container could start.
	deadline time.Time
	// started is set while a client waits for the start, and receives its result.
	started chan<- error
}

// StartForClient starts a container that waits for a client to attach; the caller must attach next. It does nothing for other
// containers.
func (w *Worker) StartForClient(ctx context.Context, container string) error {
	ctx, cancel := context.WithTimeout(ctx, stepTimeout+startTimeout)
	defer cancel()
	started := make(chan error, 1)
	w.tasks.send(ctx, func() {
		c := w.record.state.containers[container]
		if c == nil || !c.waitsForClient() || w.record.ending() || ctx.Err() != nil {
			started <- nil
			return
		}
		c.client.started = started
		c.config = nil
	})
	select {
	case err := <-started:
		return err
	case <-w.tasks.done:
		return apierr.New(apierr.ErrNotFound, "the pod is no longer on this node")
	case <-ctx.Done():
		return fmt.Errorf("start container %s: %w", container, ctx.Err())
	}
}

func (c *container) waitsForClient() bool {
	return c.config != nil && c.config.reason == podspec.WaitingForAttach
}

// awaitClient postpones a container's start, or fails it once the container has waited for clientWait.
func (s *starter) awaitClient(p *podRecord, c *container, cfg runtime.ContainerConfig) {
	now := time.Now()
	if c.client.deadline.IsZero() {
		c.client.deadline = now.Add(clientWait)
	}
	if !now.Before(c.client.deadline) {
		s.recordStartError(p, c, cfg, now, &runtime.StartError{Message: fmt.Sprintf("no client has attached within %v", clientWait)})
		return
	}
	c.config = &problem{
		reason:  podspec.WaitingForAttach,
		message: "the container starts when a client attaches",
		at:      now,
		retryAt: c.client.deadline,
	}
}

// answerClient gives a waiting client the result of an attempt to start the container.
func (c *container) answerClient() {
	if c.client.started == nil {
		return
	}
	switch {
	case c.config != nil:
		c.client.started <- apierr.BadRequest("container %s cannot start: %s", c.name, c.config.message)
	case c.current.ended():
		c.client.started <- apierr.BadRequest("container %s cannot start: %s", c.name, c.current.message)
	case c.current.running():
		c.client.started <- nil
	default:
		return // another attempt follows, as after the pull of an image that was collected
	}
	c.client.started = nil
}
