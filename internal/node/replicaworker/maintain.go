package replicaworker

import (
	"context"
	"fmt"
)

// deviceTask is work that blocks while the device is suspended, and so runs in the background.
type deviceTask struct {
	name   string
	result chan error
}

// The names of the tasks.
const (
	thawTask   = "thaw"
	resizeTask = "resize"
)

// maintain does what a replica needs while the protocol has no step. It returns an obstacle, or nil.
func (w *worker) maintain(ctx context.Context, in input) error {
	if w.task != nil {
		select {
		case err := <-w.task.result:
			w.delays.record(w.task.name, err)
			w.replica.mayBeFrozen = w.replica.mayBeFrozen && err != nil
			w.task = nil
		default:
			return nil
		}
	}
	if w.replica.mayBeFrozen {
		return w.beginTask(ctx, thawTask, func(context.Context) error { return w.set.cfg.Disk.Thaw(w.handle) })
	}
	if err := w.replica.growImage(in); err != nil || !w.replica.mayResize(in) {
		return err
	}
	return w.beginTask(ctx, resizeTask, w.device.Resize)
}

// beginTask starts a task, unless its last attempt has failed too recently. The task counts as a reader.
func (w *worker) beginTask(ctx context.Context, name string, do func(context.Context) error) error {
	if err := w.delays.pending(name); err != nil {
		return err
	}
	result := make(chan error, 1)
	w.task = &deviceTask{name: name, result: result}
	ctx, done := w.users.addReader(ctx)
	w.background.Go(func() {
		defer w.due.Send()
		defer done()
		if err := do(ctx); err != nil {
			result <- fmt.Errorf("%s the volume: %w", name, err)
		}
		close(result)
	})
	return nil
}
