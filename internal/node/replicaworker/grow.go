package replicaworker

import (
	"fmt"

	"github.com/wherry-project/wherry/internal/volumes/drbd"
	"github.com/wherry-project/wherry/internal/volumes/local"
)

// mayResize reports whether the device is smaller than both images, which are in sync.
func (l *localReplica) mayResize(in input) bool {
	r := l.protocol.stored.Record
	device := l.device
	mirroring := device.Promoted && device.Link == drbd.Connected && device.PeerDisk == drbd.UpToDate
	inSync := mirroring && r.InSync && !r.Wanted
	bothGrown := l.protocol.current(in) && in.replication.Reports[r.Secondary].Size >= l.files.Size
	return inSync && bothGrown && l.cfg.Disk.DeviceSize(l.handle) < l.files.Size
}

// wantedSize returns the size that the image needs. DRBD refuses a secondary that is smaller than the primary, whose image can
// exceed the capacity after a restore of the control plane. A limit keeps a lying primary from taking the secondary's disk.
func (l *localReplica) wantedSize(in input) (int64, error) {
	const smallestImage = 64 << 20
	size := in.volume.Spec.Capacity.Storage().Value()
	if l.protocol.stored.Record.Primary == l.cfg.Node {
		return size, nil
	}
	needed := in.replication.Reports[l.protocol.stored.Record.Primary].Size
	if needed/2 > max(size, smallestImage) {
		return 0, fmt.Errorf("the primary's image has %d bytes, far more than the volume's capacity: expand the claim", needed)
	}
	return max(size, needed), nil
}

// growImage extends the image of an attached replica, if that is necessary.
func (l *localReplica) growImage(in input) error {
	if !l.protocol.current(in) || l.files.Kind != local.Replicated || l.device.Disk <= drbd.Diskless {
		return nil
	}
	size, err := l.wantedSize(in)
	if err != nil || l.files.Size >= size {
		return err
	}
	return l.delays.attempt("grow", func() error {
		if err := l.cfg.Disk.Grow(l.handle, size); err != nil {
			return fmt.Errorf("grow the copy: %w", err)
		}
		l.inspect()
		return nil
	})
}
