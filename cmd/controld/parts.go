package main

import (
	"context"
	"errors"
	"path/filepath"
	"time"

	"github.com/wherry-project/wherry/internal/apiserver/listeners"
	"github.com/wherry-project/wherry/internal/base/daemon"
	"github.com/wherry-project/wherry/internal/cluster"
	"github.com/wherry-project/wherry/internal/cluster/manifests"
	"github.com/wherry-project/wherry/internal/cluster/peers"
	"github.com/wherry-project/wherry/internal/store"
)

// parts returns the parts of the daemon in the order in which they start. They
// stop in reverse order.
func (d *controld) parts() []daemon.Part {
	parts := []daemon.Part{
		{Name: "question to the standby", Run: d.askStandby},
		{Name: "gRPC", Run: func(ctx context.Context, ready func()) error { return listeners.ServeGRPC(ctx, d.grpc, d.rpc, ready) }},
		{Name: "raft", Run: d.replica.Run, Grace: 15 * time.Second},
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
		daemon.Ready("events of the disk", func(ctx context.Context) error { return d.events.Run(ctx, d.disk) }),
		daemon.Ready("aggregated APIs", d.aggregated.Run),
		daemon.Ready("API address", d.apiAddress.Run),
		daemon.Ready("manifests", d.applyManifests),
		daemon.Ready("survey of members", d.status.Run),
		daemon.WhileLeading("controllers", d.log, d.replica.Leading, d.leaderParts),
		d.notify.Watchdog(d.log, d.raft.Ping),
	}
	if d.cfg.AdvertiseAddress == "" {
		parts = append(parts, daemon.Ready("address", func(ctx context.Context) error {
			return daemon.StayAt(ctx, d.own, d.cfg.Advertise)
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
		return errors.Join(err, d.replica.Close(ctx))
	}
	return nil
}

func (d *controld) serveHTTPS(ctx context.Context, ready func()) error {
	ready()
	defer d.webhooks.Close()
	return errors.Join(d.kubeapi.Run(ctx, d.http, d.keys.ServerConfig()), d.audit.Close())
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

// relay forwards the heartbeats that this member receives from nodes to the leader.
func (d *controld) relay(ctx context.Context) error {
	leader := &peers.Leader{
		Dialer: d.dial,
		Address: func() string {
			now, _ := d.raft.Leadership()
			return now.Address
		},
	}
	err := d.nodes.RelayHeartbeats(ctx, leader.Relay)
	return errors.Join(err, leader.Close())
}

// applyManifests applies the folder manifests, which is beside the configuration file.
func (d *controld) applyManifests(ctx context.Context) error {
	return manifests.Run(ctx, manifests.Config{
		Dir:       d.cfg.ManifestsDir(),
		Inventory: filepath.Join(d.cfg.DataDir, "manifests.json"),
		Member:    d.member.Name, API: d.api, Event: d.events.Record, Log: d.log,
		IsMember: func(ctx context.Context, name string) (bool, error) {
			snap, err := d.raft.Snapshot(ctx, store.At{Level: store.Linearizable})
			return err == nil && cluster.IsMember(snap, name), err
		},
	})
}
