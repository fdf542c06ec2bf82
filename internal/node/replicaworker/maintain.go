package replicaworker

import (
	"context"
	"fmt"

	"github.com/wherry-project/wherry/internal/volumes/drbd"
	"github.com/wherry-project/wherry/internal/volumes/local"
)

// chore is work that blocks while the device is suspended, and so runs in the background.
type chore struct {
	name   string
	result chan error
}

// The names of the chores.
const (
	thawChore   = "thaw"
	resizeChore = "resize"
)

// maintain does what a copy needs while the protocol has no step. It returns an obstacle, or nil.
func (w *worker) maintain(ctx context.Context, in input) error {
	if w.chore != nil {
		select {
		case err := <-w.chore.result:
			w.delays.record(w.chore.name, err)
			w.copy.mayBeFrozen = w.copy.mayBeFrozen && err != nil
			w.chore = nil
		default:
			return nil
		}
	}
	if w.copy.mayBeFrozen {
		return w.beginChore(ctx, thawChore, func(context.Context) error { return w.set.cfg.Disk.Thaw(w.handle) })
	}
	if err := w.growImage(in); err != nil || !w.mayResize(in) {
		return err
	}
	return w.beginChore(ctx, resizeChore, w.device.Resize)
}

// beginChore starts a chore, unless its last attempt has failed too recently. The chore counts as a reader.
func (w *worker) beginChore(ctx context.Context, name string, do func(context.Context) error) error {
	if err := w.delays.pending(name); err != nil {
		return err
	}
	result := make(chan error, 1)
	w.chore = &chore{name: name, result: result}
	w.set.mu.Lock()
	ctx, done := w.addReaderLocked(ctx)
	w.set.mu.Unlock()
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

// mayResize reports whether the device is smaller than both images, which are in sync.
func (w *worker) mayResize(in input) bool {
	r := w.stored.Record
	device := w.copy.device
	mirroring := device.Promoted && device.Link == drbd.Connected && device.PeerDisk == drbd.UpToDate
	inSync := mirroring && r.InSync && !r.Wanted
	bothGrown := w.current(in) && in.replication.Reports[r.Secondary].Size >= w.copy.Size
	return inSync && bothGrown && w.set.cfg.Disk.DeviceSize(w.handle) < w.copy.Size
}

// wantedSize returns the size that the image needs. DRBD refuses a secondary that is smaller than the primary, whose image can
// exceed the capacity after a restore of the control plane. A limit keeps a lying primary from taking the secondary's disk.
func (w *worker) wantedSize(in input) (int64, error) {
	const smallestImage = 64 << 20
	size := in.volume.Spec.Capacity.Storage().Value()
	if w.stored.Record.Primary == w.set.cfg.Node {
		return size, nil
	}
	needed := in.replication.Reports[w.stored.Record.Primary].Size
	if needed/2 > max(size, smallestImage) {
		return 0, fmt.Errorf("the primary's image has %d bytes, far more than the volume's capacity: expand the claim", needed)
	}
	return max(size, needed), nil
}

// growImage extends the image of an attached copy, if that is necessary.
func (w *worker) growImage(in input) error {
	if !w.current(in) || w.copy.Kind != local.Replicated || w.copy.device.Disk <= drbd.Diskless {
		return nil
	}
	size, err := w.wantedSize(in)
	if err != nil || w.copy.Size >= size {
		return err
	}
	return w.delays.attempt("grow", func() error {
		if err := w.set.cfg.Disk.Grow(w.handle, size); err != nil {
			return fmt.Errorf("grow the copy: %w", err)
		}
		w.inspect()
		return nil
	})
}
