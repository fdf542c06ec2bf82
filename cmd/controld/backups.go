package main

import (
	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/seal"
	"github.com/wherry-project/wherry/internal/cluster"
	"github.com/wherry-project/wherry/internal/cluster/backupscheduler"
	"github.com/wherry-project/wherry/internal/pki"
	"github.com/wherry-project/wherry/internal/store"
)

// newBackupScheduler connects the scheduled backups to the other parts.
func (d *controld) newBackupScheduler() *backupscheduler.Scheduler {
	backupscheduler.Register(d.metrics, d.raft)
	return &backupscheduler.Scheduler{
		Cluster: d.member.Settings.ClusterID, Store: d.raft, Event: d.events.Event, Log: d.log,
		Transport: d.calls.Backups, LastHeartbeat: d.nodes.LastHeartbeat,
		Writer: d.api.As(api.User{Name: "system:apiserver", Groups: []string{pki.MastersGroup}}),
		Source: d.cluster.Source, Drill: d.cfg.drillInSubprocess, Identify: d.users.Call, Connect: d.dial.Connect,
		Keyring: func(keys []seal.Key) store.Sealer { return cluster.OpenKeyring(keys) },
		Members: func() map[string]string {
			addresses := map[string]string{}
			for _, m := range d.raft.Members() {
				addresses[cluster.MemberName(m.ID)] = m.Address
			}
			return addresses
		},
	}
}
