package podworker

import (
	"context"
	"sync"
)

// inboxSize is how many messages a busy worker queues before senders block.
const inboxSize = 64

// tasks runs slow work beside the worker's goroutine. The work must not touch the podRecord: it sends a
// message, which is a function that the worker's goroutine calls between two steps.
type tasks struct {
	inbox chan func()
	done  chan struct{} // closed when the worker has finished
	group sync.WaitGroup
}

func newTasks() *tasks {
	return &tasks{inbox: make(chan func(), inboxSize), done: make(chan struct{})}
}

// send queues a message, unless the worker has finished or ctx ends.
func (t *tasks) send(ctx context.Context, message func()) {
	select {
	case t.inbox <- message:
	case <-t.done:
	case <-ctx.Done():
	}
}

// background runs work in a goroutine and sends the message that it returns, unless ctx has ended.
func (t *tasks) background(ctx context.Context, work func(ctx context.Context) func()) {
	t.group.Go(func() {
		message := work(ctx)
		if ctx.Err() == nil {
			t.send(ctx, message)
		}
	})
}

// drain handles all queued messages.
func (t *tasks) drain() {
	for {
		select {
		case message := <-t.inbox:
			message()
		default:
			return
		}
	}
}
