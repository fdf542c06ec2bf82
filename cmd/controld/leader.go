package main

import (
	"context"
	"net/netip"

	"github.com/wherry-project/wherry/internal/api/events"
	"github.com/wherry-project/wherry/internal/base/daemon"
	"github.com/wherry-project/wherry/internal/cluster"
	"github.com/wherry-project/wherry/internal/cluster/bootstrap"
	"github.com/wherry-project/wherry/internal/cluster/history"
	"github.com/wherry-project/wherry/internal/cluster/restore"
	"github.com/wherry-project/wherry/internal/cluster/updatepoints"
	"github.com/wherry-project/wherry/internal/cluster/upkeep"
	"github.com/wherry-project/wherry/internal/controllers"
	"github.com/wherry-project/wherry/internal/health/alerts"
	"github.com/wherry-project/wherry/internal/health/imageupdates"
)

// leaderParts returns the parts that run only on the leader. It is called once per term.
func (d *controld) leaderParts(uint64) []daemon.Part {
	grace := daemon.Part{Name: "nodes' grace", Run: func(ctx context.Context, ready func()) error {
		d.nodes.Lead()
		ready()
		<-ctx.Done()
		return nil
	}}
	parts := []daemon.Part{grace, daemon.Ready("sealing", d.cluster.Reseal), daemon.Ready("removed members", d.cluster.RemoveFormerMembers),
		daemon.Ready("token keys", d.maintainTokenKeys)}
	backups := daemon.Ready("backups", d.backups.Run)
	backups.Grace = daemon.Grace + restore.DrillStopTimeout
	messages := daemon.Ready("alerts", d.status.Alerts().Run)
	messages.Grace = daemon.Grace + alerts.StopTimeout
	parts = append(parts, messages, backups, daemon.Ready("restores", d.runRestores), daemon.Ready("update points", d.expireUpdatePoints))
	parts = append(parts, d.imageUpdates()...)
	return append(parts, controllers.All(controllers.Config{
		Source: d.raft, API: d.api, LastSeen: d.nodes.LastSeen, Nodes: d.nodes, Metrics: d.aggregated,
		RolloutHold:     d.cfg.RolloutHold.Std(),
		EmptyAggregated: d.aggregated.Empty, Lag: d.nodes.Lag, Domain: d.member.Settings.Domain,
		Serving:  d.serving,
		Fixtures: bootstrap.Fixtures(d.cfg.Bootstrap(d.member.Settings, d.api.Kinds(), controllers.Roles())),
		CA:       d.cluster.CAs().Trusted, Schemas: d.openapi.V3, Authority: d.cluster.CAs().UserAuthority, Rewound: cluster.Rewound,
		Lineage: history.Lineage,
		Tokens:  d.tokens, Queues: d.queues, Scheduler: d.scheduler, Host: d.member.Name, Log: d.log,
	})...)
}

// imageUpdates returns the daily check of images and their automatic updates.
func (d *controld) imageUpdates() []daemon.Part {
	id := controllers.ImageUpdates
	writer := d.api.As(id.User)
	recorder := events.New(writer, d.api.Codec().Catalog(), id.EventSource, d.member.Name, d.log)
	maker := updatepoints.Maker{Store: d.raft, Nodes: d.nodes, API: writer, Lineage: cluster.Lineage}
	updater := imageupdates.Updater{Checker: d.status.Images, Writer: writer, Points: maker, Events: recorder, Log: d.log}
	return []daemon.Part{daemon.Ready("events of "+id.EventSource, recorder.Run), daemon.Ready("image updates", updater.Run)}
}

func (d *controld) maintainTokenKeys(ctx context.Context) error {
	return upkeep.TokenKeys(ctx, d.log, func(ctx context.Context) error { return d.tokens.MaintainKeys(ctx, d.raft) })
}

// serving returns the HTTPS addresses of the members that currently respond. The
// port is the same on all members.
func (d *controld) serving(ctx context.Context) []netip.AddrPort {
	var out []netip.AddrPort
	for _, address := range d.cluster.Answering(ctx) {
		if a, err := netip.ParseAddrPort(address); err == nil {
			out = append(out, netip.AddrPortFrom(a.Addr(), d.cfg.HTTPSPort))
		}
	}
	return out
}
