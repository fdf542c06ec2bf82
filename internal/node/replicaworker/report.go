package replicaworker

import (
	"context"
	"errors"
	"time"

	"golang.org/x/sys/unix"

	"github.com/wherry-project/wherry/internal/base/backoff"
	"github.com/wherry-project/wherry/internal/base/faults"
	"github.com/wherry-project/wherry/internal/base/wake"
	"github.com/wherry-project/wherry/internal/volumes/drbd"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
)

// rest publishes the state in which the worker has come to rest. obstacle may be nil. The states between two rests are not
// reported: the controller would take a primary that is about to promote its device for a primary that has rebooted.
func (w *worker) rest(in input, obstacle error) {
	device := w.replica.device
	if w.protocol.stored.Record.InSync {
		w.protocol.joins.Reset()
	}
	problem := ""
	if obstacle != nil && !isWaiting(obstacle) {
		problem = obstacle.Error()
	} else if device.Link == drbd.Connecting && w.protocol.session.Link.Peer != "" && w.set.cfg.Network != nil {
		problem = w.set.cfg.Network.ReplicaProblem(w.protocol.session.Link.Peer)
	}
	if problem != "" && problem != w.problem {
		faults.Unlisted(w.log).Warn("a replicated volume needs attention", "problem", problem)
	}
	w.problem = problem
	report := w.newReport(in, obstacle)
	var size int64
	if device.Promoted {
		size = w.set.cfg.Disk.DeviceSize(w.handle)
	}
	w.publish(func(st *status) {
		st.obstacle = obstacle
		st.size = size
		st.halted = in.stopping && w.observed && !device.Attached()
		st.report = report
		st.reportID = in.replication.ID
	})
	w.reportDue.Send()
}

// newReport returns the zero value if the worker has nothing to report.
func (w *worker) newReport(in input, obstacle error) claims.Report {
	if !in.replicated || errors.Is(obstacle, errOlderDisk) {
		return claims.Report{}
	}
	seen := w.replica
	report := claims.Report{
		Epoch:      w.reportedEpoch(in),
		Port:       seen.files.Port,
		Size:       seen.files.Size,
		Promoted:   seen.device.Promoted,
		Suspended:  seen.device.Suspended,
		DiskFailed: seen.failed || errors.Is(obstacle, errNoImage) || errors.Is(obstacle, unix.EIO),
		Complete:   seen.files.Complete,
		Syncing:    seen.device.Link == drbd.Resyncing,
		Problem:    w.problem,
	}
	if !w.observed { // a device that pods were allowed to use is still promoted
		report.Promoted = w.protocol.session.admits()
		report.Port = w.protocol.session.Link.Port
	}
	if w.protocol.stored.ID != "" && w.protocol.stored.ID != in.replication.ID && in.replication.Unverified == 0 {
		report.Promoted = false // the device belongs to a former replication, and is stepping down
	}
	if seen.plainFor == claims.MakePlain(in.volume) {
		report.Plain = seen.plainFor
	}
	// Each report wakes the worker, so the progress must not be read each time.
	if !report.Syncing || seen.device.Promoted {
		w.progress = progress{}
	} else if time.Since(w.progress.read) >= progressEvery {
		w.progress = progress{percent: uint8(min(w.set.cfg.Disk.Percent(w.handle), 100)), read: time.Now()}
	}
	report.Percent = w.progress.percent
	return report.Limited()
}

// reportedEpoch returns the epoch of a report. A worker that has the volume's record and no problem reports only an epoch that it has
// stored, on which refuseOlderDisk relies.
func (w *worker) reportedEpoch(in input) uint64 {
	switch {
	case w.protocol.stored.ID != in.replication.ID:
		return in.replication.Epoch
	case w.problem != "":
		return max(w.protocol.stored.Record.Epoch, in.replication.Epoch)
	}
	return w.protocol.stored.Record.Epoch
}

// progress is the last reading of a resync's progress.
type progress struct {
	percent uint8
	read    time.Time
}

// sendReports sends the worker's report whenever the assignment shows another report, until ctx ends.
func (w *worker) sendReports(ctx context.Context) {
	retry := backoff.Backoff{First: firstDelay, Last: lastCallDelay}
	var due <-chan time.Time
	for wake.Wait(ctx, w.reportDue, due) {
		w.set.mu.Lock()
		report := w.status.report
		id := w.status.reportID
		w.set.mu.Unlock()
		due = nil
		if err := w.sendReport(ctx, id, report); err != nil {
			w.log.Debug("report a replicated volume failed", "err", err)
			due = time.After(retry.Next())
		} else {
			retry.Reset()
		}
		w.set.mu.Lock()
		w.status.attempted = report
		w.set.notifyLocked()
		w.set.mu.Unlock()
	}
}

func (w *worker) sendReport(ctx context.Context, id string, report claims.Report) error {
	cfg := w.set.cfg
	in := w.input()
	hasRole := in.synced && in.replication.Has(cfg.Node)
	changed := report.Epoch != 0 && report != in.replication.Reports[cfg.Node]
	if !hasRole || !changed {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	return cfg.ControlPlane.ReportReplica(ctx, w.name, id, report)
}
