package main

import (
	"context"
	"slices"
	"strings"

	"github.com/wherry-project/wherry/gen/internalv1"
	"github.com/wherry-project/wherry/internal/cluster"
	"github.com/wherry-project/wherry/internal/dispatch"
	"github.com/wherry-project/wherry/internal/health"
	"github.com/wherry-project/wherry/internal/health/imageupdates"
	"github.com/wherry-project/wherry/internal/health/problems"
	"github.com/wherry-project/wherry/internal/nodecalls/nodeusage"
	"github.com/wherry-project/wherry/internal/store"
)

// newStatus connects the search for problems to the other parts.
func (d *controld) newStatus() *health.Server {
	nodes := struct {
		*dispatch.Server
		*nodeusage.Reader
	}{d.nodes, d.calls.Usage}
	return &health.Server{
		Store: d.raft, Nodes: nodes, Identify: d.users.Call, Authorize: d.api.Authorize, Log: d.log,
		Images:       &imageupdates.Checker{Store: d.raft, Nodes: d.nodes},
		Routes:       d.routes.Compiled,
		Members:      d.memberRoles,
		CheckRestore: d.newHistory().CheckRestore,
		Self:         backupUser(),
		Ask: func(ctx context.Context, address string) (*internalv1.VersionResponse, error) {
			if address == d.address {
				return d.cluster.OwnVersion(), nil
			}
			return d.dial.Version(ctx, address)
		},
	}
}

// memberRoles implements health.Server.Members.
func (d *controld) memberRoles() (out []problems.Member) {
	members := d.raft.Members()
	snap, err := d.raft.Snapshot(context.Background(), store.At{Level: store.Any}) // does not wait
	for _, m := range members {
		standby := err == nil && cluster.IsStandby(snap, members, m.ID)
		if m.ID == d.member.ID && !m.Voter && d.membership.IsStandby() {
			standby = true // a standby that has started without its voter has not applied its log
		}
		out = append(out, problems.Member{
			Name: cluster.MemberName(m.ID), Address: m.Address, Leader: m.Leader, Voter: m.Voter, Standby: standby,
		})
	}
	slices.SortFunc(out, func(a, b problems.Member) int { return strings.Compare(a.Name, b.Name) })
	return out
}
