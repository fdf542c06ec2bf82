package main

import (
	"context"

	"golang.org/x/sys/unix"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/base/daemon"
	"github.com/wherry-project/wherry/internal/raftstore"
)

// diskReports queues the replica's reports about its disk until they become Events.
type diskReports chan raftstore.DiskReport

// maxDiskReports bounds the queue. Further reports only appear in the log.
const maxDiskReports = 16

func newDiskReports() diskReports { return make(diskReports, maxDiskReports) }

// add queues a report. It never blocks the replica that calls it.
func (q diskReports) add(r raftstore.DiskReport) {
	select {
	case q <- r:
	default:
	}
}

// writable is the check for /readyz that fails while this member's disk is full or read-only.
func (d *controld) writable(context.Context) error { return d.raft.Writable() }

// diskState implements cluster.Config.Disk.
func (d *controld) diskState() (unwritable, slow string) {
	var disk unix.Statfs_t
	if err := d.raft.Writable(); err != nil {
		unwritable = err.Error()
	} else if unix.Statfs(d.cfg.DataDir, &disk) == nil && disk.Blocks > 0 && disk.Bavail*uint64(disk.Bsize) < 64<<20 {
		unwritable = "the disk of " + d.cfg.DataDir + " is nearly full" // the log still has its allocated segments
	}
	if r := d.lastDisk.Load(); r != nil && r.Slow {
		slow = r.Message
	}
	return unwritable, slow
}

// recordDiskEvents records the replica's disk reports as Events.
func (d *controld) recordDiskEvents(ctx context.Context) error {
	record := daemon.Ready("disk reports", func(ctx context.Context) error {
		for {
			select {
			case r := <-d.disk:
				d.lastDisk.Store(&r)
				kind, reason := diskEvent(r)
				d.event(kind, reason, r.Message)
			case <-ctx.Done():
				return nil
			}
		}
	})
	return daemon.Run(ctx, d.log, func() {}, daemon.Ready("events", d.events.Run), record)
}

// event records an Event about this member, on the namespace kube-system.
func (d *controld) event(kind, reason, message string) {
	// Without a namespace, the Event would go to default. An error in a manifest may quote a Secret.
	about := &corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Namespace: metav1.NamespaceSystem, Name: metav1.NamespaceSystem}}
	d.events.Event(about, kind, reason, "member "+d.member.Name+": "+message)
}

func diskEvent(r raftstore.DiskReport) (kind, reason string) {
	switch {
	case r.Full:
		return corev1.EventTypeWarning, "DiskFull"
	case r.Slow:
		return corev1.EventTypeWarning, "DiskSlow"
	}
	return corev1.EventTypeNormal, "DiskWell"
}
