package backupworker

import (
	"context"
	"errors"
	"time"

	"github.com/wherry-project/wherry/internal/backup/job"
	"github.com/wherry-project/wherry/internal/backup/restic"
	"github.com/wherry-project/wherry/internal/volumes/local"
)

// clones is the result of the freeze with which a backup begins.
type clones struct {
	// If complete is set, images has a clone of each volume, in the order of the volumes.
	images   []*local.Clone
	complete bool
	// began is a time during the freeze, and paused how long the freeze took.
	began  time.Time
	paused time.Duration
}

// freezeAndClone clones the volumes as of one moment, if their disk or the kernel can do that. The freeze also
// ends the writes in progress, and protects mapped pages, so that every later write changes a ctime. The caller
// closes the result, also after an error.
func (w *Worker) freezeAndClone(list []*volume) (*clones, error) {
	c := &clones{}
	for _, v := range list {
		if image, err := w.Local.Mounter.PrepareClone(v.tree); err == nil {
			c.images = append(c.images, image)
		}
	}
	paused, err := w.Local.Freezer.Frozen(trees(list), func() error {
		time.Sleep(clockTick) // separates the times of earlier writes from those of later writes
		c.began = time.Now()
		c.complete = len(c.images) == len(list)
		for _, image := range c.images {
			c.complete = c.complete && image.Take() == nil
		}
		return nil
	})
	c.paused = paused
	return c, err
}

// close releases the space of the clones. It may be called again.
func (c *clones) close() {
	for _, image := range c.images {
		image.Close()
	}
}

// backUp backs up one clone after the other. Each volume must have a clone.
func (c *clones) backUp(ctx context.Context, list []*volume) error {
	for i, v := range list {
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
	v.result.Snapshot, err = v.repository.Backup(ctx, restic.Source{Device: t.Device(), Tag: job.Consistent})
	return errors.Join(err, image.Err(), t.Close(), image.Close())
}
