package upkeep

import (
	"context"
	"sync/atomic"

	"golang.org/x/sys/unix"
	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/raftstore"
)

const (
	// maxDiskReports bounds the queue of reports. Further reports only appear in the log.
	maxDiskReports = 16
	// nearlyFull is the free space, in bytes, below which a disk counts as unwritable. The log still has its
	// allocated segments then.
	nearlyFull = 64 << 20
)

// Disk turns the replica's reports about its disk into Events, and knows the disk's state.
type Disk struct {
	dataDir string
	queue   chan raftstore.DiskReport
	last    atomic.Pointer[raftstore.DiskReport]
}

// NewDisk returns the Disk that holds dataDir.
func NewDisk(dataDir string) *Disk {
	return &Disk{dataDir: dataDir, queue: make(chan raftstore.DiskReport, maxDiskReports)}
}

// Report queues a report. It never blocks the replica that calls it.
func (d *Disk) Report(r raftstore.DiskReport) {
	select {
	case d.queue <- r:
	default:
	}
}

// Run passes each report to event, until ctx ends.
func (d *Disk) Run(ctx context.Context, event func(kind, reason, message string)) error {
	for {
		select {
		case r := <-d.queue:
			d.last.Store(&r)
			switch {
			case r.Full:
				event(corev1.EventTypeWarning, "DiskFull", r.Message)
			case r.Slow:
				event(corev1.EventTypeWarning, "DiskSlow", r.Message)
			default:
				event(corev1.EventTypeNormal, "DiskWell", r.Message)
			}
		case <-ctx.Done():
			return nil
		}
	}
}

// State describes why the disk accepts no writes, and how slow it is; "" means that it is well. writeErr is
// the result of raftstore.Store.Writable.
func (d *Disk) State(writeErr error) (unwritable, slow string) {
	if writeErr != nil {
		unwritable = writeErr.Error()
	} else if d.isNearlyFull() {
		unwritable = "the disk of " + d.dataDir + " is nearly full"
	}
	if r := d.last.Load(); r != nil && r.Slow {
		slow = r.Message
	}
	return unwritable, slow
}

func (d *Disk) isNearlyFull() bool {
	var disk unix.Statfs_t
	if err := unix.Statfs(d.dataDir, &disk); err != nil {
		return false
	}
	return disk.Blocks > 0 && disk.Bavail*uint64(disk.Bsize) < nearlyFull
}
