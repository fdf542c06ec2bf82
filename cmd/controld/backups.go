package main

import (
	"context"
	"io"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/seal"
	"github.com/wherry-project/wherry/internal/cluster"
	"github.com/wherry-project/wherry/internal/cluster/backupscheduler"
	"github.com/wherry-project/wherry/internal/cluster/history"
	"github.com/wherry-project/wherry/internal/cluster/membercmd"
	"github.com/wherry-project/wherry/internal/cluster/restorer"
	"github.com/wherry-project/wherry/internal/cluster/updatepoints"
	"github.com/wherry-project/wherry/internal/pki"
	"github.com/wherry-project/wherry/internal/store"
	"github.com/wherry-project/wherry/internal/volumestate/transfers"
)

// newBackupScheduler connects the scheduled backups to the other parts.
func (d *controld) newBackupScheduler() *backupscheduler.Scheduler {
	backupscheduler.Register(d.metrics, d.raft)
	return &backupscheduler.Scheduler{
		Cluster: d.member.Settings.ClusterID, Store: d.raft, Event: d.events.Recorder.Event, Log: d.log,
		Transport: d.calls.Backups, LastHeartbeat: d.nodes.LastHeartbeat,
		Writer: d.api.As(backupUser()), Self: backupUser(), Rewound: cluster.Rewound,
		Source: d.cluster.Source, Identify: d.users.Call, Connect: d.dial.Connect, Lineage: cluster.Lineage,
		Drill: func(ctx context.Context, state io.Reader) (string, error) {
			return membercmd.DrillInSubprocess(ctx, d.cfg, state)
		},
		Keyring: func(keys []seal.Key) store.Sealer { return cluster.OpenKeyring(keys) },
		Members: func() map[string]string { return cluster.AddressesByName(d.raft) },
	}
}

// newHistory connects the catalog of restore points to the other parts.
func (d *controld) newHistory() *history.Server {
	return &history.Server{
		Store:      d.raft,
		Nodes:      d.nodes,
		Repository: d.backups,
		As:         func(u api.User) transfers.Objects { return d.api.As(u) },
		Identify:   d.users.Call,
		Authorize:  d.api.Authorize,
	}
}

// runRestores carries out the stored restores, on the leader.
func (d *controld) runRestores(ctx context.Context) error {
	r := &restorer.Restorer{
		Store:      d.raft,
		API:        d.api,
		Repository: d.backups,
		Self:       backupUser(),
		Rewound:    cluster.Rewound,
	}
	return r.Controller().Run(ctx, d.raft, d.log)
}

// expireUpdatePoints removes the outdated records of the restore points before updates, on the leader.
func (d *controld) expireUpdatePoints(ctx context.Context) error {
	return updatepoints.Controller(d.raft).Run(ctx, d.raft, d.log)
}

// backupUser is the user as whom the control plane fences and recovers data.
func backupUser() api.User {
	return api.User{Name: "system:apiserver", Groups: []string{pki.MastersGroup}}
}
