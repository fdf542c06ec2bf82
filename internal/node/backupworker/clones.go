package backupworker

import (
	"context"
	"errors"
	"time"

	"github.com/wherry-project/wherry/internal/backup/job"
	"github.com/wherry-project/wherry/internal/backup/restic"
	"github.com/wherry-project/wherry/internal/backup/sandbox"
	"github.com/wherry-project/wherry/internal/volumes/local"
)

// clones has the clones of some volumes.
type clones struct {
	local *local.Driver
	list  []*volume
	// If complete is set, images has a clone of each volume, in the order of the volumes.
	images   []*local.Clone
	complete bool
	// taken is a time during the last freeze, and paused how long that freeze took.
	taken  time.Time
	paused time.Duration
}

// canClone reports whether the node can clone all volumes of a list now. It changes no result.
func (w *Worker) canClone(ctx context.Context, list []*volume) (can bool) {
	var trial []*volume
	for _, v := range claimed(list) {
		trial = append(trial, &volume{Volume: v.Volume, result: &job.Result{}})
	}
	w.withOpen(ctx, trial, func(_ context.Context, open []*volume) {
		c := &clones{local: w.Local, list: open}
		defer c.close()
		can = c.take() == nil && c.complete
	})
	return can
}

// take clones the volumes anew as of one moment, if their disk or the kernel can do that. The freeze also ends the writes in progress,
// and protects mapped pages, so that every later write changes a ctime. The caller calls close, also after an error.
func (c *clones) take() (err error) {
	c.close()
	for _, v := range c.list {
		if image, err := c.local.Mounter.PrepareClone(v.tree); err == nil {
			c.images = append(c.images, image)
		}
	}
	c.paused, err = c.local.Freezer.Frozen(trees(c.list), func() error {
		time.Sleep(clockTick) // separates the times of earlier writes from those of later writes
		c.taken = time.Now()
		c.complete = len(c.images) == len(c.list)
		for _, image := range c.images {
			c.complete = c.complete && image.Take() == nil
		}
		return nil
	})
	return err
}

// close releases the space of the clones. It may be called again.
func (c *clones) close() {
	for _, image := range c.images {
		image.Close()
	}
	c.images = nil
	c.complete = false
}

// backUp backs up one clone after the other. Each volume must have a clone.
func (c *clones) backUp(ctx context.Context) error {
	if len(c.list) == 0 {
		return nil
	}
	return c.local.Space.WhileRoom(ctx, c.backUpEach)
}

func (c *clones) backUpEach(ctx context.Context) error {
	for i, v := range c.list {
		err := v.backUpClone(ctx, c.images[i])
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
		v.result.Note = pauseNote("from a clone", c.paused)
		v.result.Fail(err)
	}
	return nil
}

func (v *volume) backUpClone(ctx context.Context, image *local.Clone) error {
	t, err := image.Mount()
	if err != nil {
		return err
	}
	v.result.Snapshot, err = v.repository.Backup(ctx, restic.Source{Volume: sandbox.Volume{Device: t.Device()}, Tag: job.Consistent})
	return errors.Join(err, image.Err(), t.Close(), image.Close())
}
