package replicaworker

import (
	"context"
	"errors"
	"fmt"

	"github.com/wherry-project/wherry/internal/volumes/local"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
	"github.com/wherry-project/wherry/internal/volumestate/replicas"
)

// The safeguards in this file only delay or bar steps of the protocol. They keep a replica that a person may need after a second fault.

// primaryServes reports whether the primary has last said that it has data to send.
func primaryServes(r claims.Replication) bool {
	report := r.Reports[r.Primary]
	return report.Promoted && report.Complete && !report.DiskFailed && !r.Failed
}

// errNoSource is why a secondary keeps its data.
var errNoSource = waitFor("the node keeps its former data until the primary can replace them")

// awaitPrimary returns nil if the secondary may give up its complete replica, which is the last replica if the primary has died. A dead
// primary's report looks well, so the secondary raises the epoch, and waits for a report with that epoch.
func (l *localReplica) awaitPrimary(ctx context.Context, in input) error {
	if !l.protocol.current(in) {
		return errNoSource
	}
	if l.askedAt == 0 {
		if err := l.protocol.endJoin(ctx, replicas.Leave); err != nil {
			return err
		}
		l.askedAt = l.protocol.stored.Record.Epoch
	}
	if r := in.replication; !primaryServes(r) || r.Reports[r.Primary].Epoch < l.askedAt {
		return errNoSource
	}
	return nil
}

// errOlderDisk means that a primary's disk has gone back in time.
var errOlderDisk = errors.New("the volume's data on this node are older than the data that the node has had: " +
	"check that the right disk is mounted for volume-dir")

// refuseOlderDisk returns errOlderDisk until the control plane has committed Fail, if the primary's disk lacks a record that the node
// has reported. That happens if volume-dir is restored from a backup or a snapshot, or an old copy lies below its mount point.
// The primary would overwrite the secondary with these data. Meanwhile the worker must neither store a record nor send a report,
// since both destroy the evidence.
func (p *protocolState) refuseOlderDisk(ctx context.Context, in input) error {
	cfg := p.cfg
	r := in.replication
	report := r.Reports[cfg.Node]
	lacksReportedEpoch := p.stored.ID == r.ID && p.stored.Record.Epoch < report.Epoch
	lacksAnyRecord := p.stored.ID == "" && report.Promoted
	behind := lacksReportedEpoch || lacksAnyRecord
	if !behind || report.Problem != "" { // a node with a problem also reports an epoch that it could not store
		return nil
	}
	if r.Primary != cfg.Node || !r.PrimaryHasAllWrites() { // the record already keeps the node from starting with these data
		return nil
	}
	if found, err := cfg.Disk.Inspect(p.handle); err != nil || found.Kind == local.Missing {
		return err
	}
	if !in.synced {
		return errOlderDisk
	}
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	fail := replicas.Change{Kind: replicas.Fail, Node: cfg.Node, Epoch: r.Epoch}
	if _, err := cfg.ControlPlane.ChangeReplica(ctx, p.name, r.ID, fail); err != nil {
		return fmt.Errorf("%w (%w)", errOlderDisk, err)
	}
	return errOlderDisk
}
