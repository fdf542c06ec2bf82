package main

import (
	"context"
	"errors"
	"time"

	"github.com/wherry-project/wherry/internal/base/daemon"
	"github.com/wherry-project/wherry/internal/cluster/upkeep"
)

// parts returns the parts of the daemon in the order in which they start. They
// stop in reverse order.
func (d *controld) parts() []daemon.Part {
	parts := []daemon.Part{
		{Name: "question to the standby", Run: d.askStandby},
		{Name: "gRPC", Run: d.serveGRPC},
		{Name: "raft", Run: d.runRaft, Grace: 15 * time.Second},
		daemon.Ready("history compaction", d.raft.CompactHistory),
		daemon.Ready("custom resources", func(ctx context.Context) error { return d.definitions.Run(ctx, d.log) }),
		{Name: "HTTPS", Run: d.serveHTTPS, Grace: 15 * time.Second},
		daemon.Ready("takeover", d.standby.YieldData),
		{Name: "membership", Run: d.membership.Enter},
		daemon.Ready("certificate", d.certificate.Run),
		daemon.Ready("pinned keys", d.recheck),
		daemon.Ready("users", d.followUsers),
		daemon.Ready("CA", d.followCA),
		daemon.Ready("administrator's kubeconfig", d.kubeconfig.Run),
		daemon.Ready("member.json", d.membership.Maintain),
		daemon.Ready("last contact", d.standby.RecordContact),
		daemon.Ready("label of the node", func(ctx context.Context) error { return d.cluster.LabelNode(ctx, d.nodes.AwaitLocal) }),
		daemon.Ready("relay of heartbeats", d.relay),
		daemon.Ready("events of the disk", d.recordDiskEvents),
		daemon.Ready("aggregated APIs", d.aggregated.Run),
		daemon.Ready("API address", d.apiAddress.Run),
		daemon.Ready("manifests", d.applyManifests),
		daemon.Ready("survey of members", d.status.Run),
		daemon.WhileLeading("controllers", d.log, d.leading, d.leaderParts),
		d.notify.Watchdog(d.log, d.raft.Ping),
	}
	if d.cfg.AdvertiseAddress == "" {
		parts = append(parts, daemon.Ready("address", func(ctx context.Context) error {
			return daemon.StayAt(ctx, d.own, d.cfg.advertise)
		}))
	}
	if d.providers != nil {
		parts = append(parts, daemon.Ready("OpenID providers", d.providers.Run))
	}
	if d.cfg.DebugSocket != "" {
		parts = append(parts, daemon.Debug(d.cfg.DebugSocket, nil))
	}
	return parts
}

// askStandby is the first part, so that a voter serves nothing before it has asked its standby. A deposed voter closes its
// replica at once, since the other parts may take seconds to stop.
func (d *controld) askStandby(ctx context.Context, ready func()) error {
	if err := d.voter.Run(ctx, ready); err != nil {
		return errors.Join(err, d.closeRaft(ctx))
	}
	return nil
}

// runRaft returns when the replica fails. When ctx ends, it closes the replica.
func (d *controld) runRaft(ctx context.Context, ready func()) error {
	ready()
	var err error
	select {
	case <-ctx.Done():
	case <-d.raft.Failed():
		err = d.raft.Err()
	}
	return errors.Join(err, d.closeRaft(ctx))
}

func (d *controld) closeRaft(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), daemon.Grace)
	defer cancel()
	return d.raft.Close(ctx)
}

func (d *controld) serveHTTPS(ctx context.Context, ready func()) error {
	ready()
	defer d.webhooks.Close()
	return errors.Join(d.kubeapi.Run(ctx, d.http, d.keys.ServerConfig()), d.audit.Close())
}

// alive is the check for /livez.
func (d *controld) alive(context.Context) error { return d.raft.Err() }

// current is the check for /readyz: it succeeds if this member has the current
// state.
func (d *controld) current(ctx context.Context) error { return upkeep.CheckQuorum(ctx, d.raft) }

// writable is the check for /readyz that fails while this member's disk is full or read-only.
func (d *controld) writable(context.Context) error { return d.raft.Writable() }

// leading reports the leadership to daemon.WhileLeading.
func (d *controld) leading() (uint64, bool, <-chan struct{}) {
	now, changed := d.raft.Leadership()
	return now.Term, now.Ready && !now.Interim, changed
}

// recheck closes the connections of members and nodes as soon as their keys are
// no longer accepted.
func (d *controld) recheck(ctx context.Context) error {
	return d.cluster.FollowIdentities(ctx, d.users.Recheck)
}

// followCA adopts the cluster's current CA, and closes the connections of users
// whose certificates are from another CA.
func (d *controld) followCA(ctx context.Context) error {
	return d.cluster.CAs().Follow(ctx, func(cas []byte) error {
		err := d.keys.Adopt(cas)
		if err != nil {
			d.log.Warn("adopt the cluster's CA failed; retrying", "err", err)
		}
		d.users.Recheck()
		d.kubeconfig.Changed.Send()
		return err
	})
}
