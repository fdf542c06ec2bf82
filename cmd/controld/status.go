package main

import (
	"context"
	"slices"
	"strings"

	wherryv1 "github.com/wherry-project/wherry/gen/wherry/v1"
	"github.com/wherry-project/wherry/internal/cluster"
	"github.com/wherry-project/wherry/internal/dispatch"
	"github.com/wherry-project/wherry/internal/health"
	"github.com/wherry-project/wherry/internal/health/imageupdates"
	"github.com/wherry-project/wherry/internal/health/problems"
	"github.com/wherry-project/wherry/internal/nodecalls/nodeusage"
)

// newStatus connects the search for problems to the other parts.
func (d *controld) newStatus() *health.Server {
	nodes := struct {
		*dispatch.Server
		*nodeusage.Reader
	}{d.nodes, d.calls.Usage}
	return &health.Server{
		Store: d.raft, Nodes: nodes, Identify: d.users.Call, Authorize: d.api.Authorize, Log: d.log,
		Images: &imageupdates.Checker{Store: d.raft, Nodes: d.nodes},
		Members: func() (out []problems.Member) {
			for _, m := range d.raft.Members() {
				out = append(out, problems.Member{Name: cluster.MemberName(m.ID), Address: m.Address, Leader: m.Leader, Voter: m.Voter})
			}
			slices.SortFunc(out, func(a, b problems.Member) int { return strings.Compare(a.Name, b.Name) })
			return out
		},
		Ask: func(ctx context.Context, address string) (*wherryv1.VersionResponse, error) {
			if address == d.address {
				return d.cluster.OwnVersion(), nil
			}
			return d.dial.Version(ctx, address)
		},
	}
}
