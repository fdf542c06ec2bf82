package main

import (
	"cmp"
	"context"
	"strings"
	"time"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/kinds"
	"github.com/wherry-project/wherry/internal/backup/restic"
	"github.com/wherry-project/wherry/internal/base/seal"
	"github.com/wherry-project/wherry/internal/cluster"
	"github.com/wherry-project/wherry/internal/cluster/backupcatalog"
	"github.com/wherry-project/wherry/internal/cluster/backupscheduler"
	"github.com/wherry-project/wherry/internal/cluster/statefile"
	"github.com/wherry-project/wherry/internal/pki"
	"github.com/wherry-project/wherry/internal/store"
)

// newBackupScheduler connects the scheduled backups to the other parts.
func (d *controld) newBackupScheduler() *backupscheduler.Scheduler {
	backupscheduler.Register(d.metrics, d.raft)
	return &backupscheduler.Scheduler{
		Cluster: d.member.Settings.ClusterID, Store: d.raft, Event: d.events.Event, Log: d.log,
		Transport: backupscheduler.Tunnels{Dial: d.nodes.DialBackend}, LastHeartbeat: d.nodes.LastHeartbeat,
		Writer: d.api.As(api.User{Name: "system:apiserver", Groups: []string{pki.MastersGroup}}),
		Source: d.cluster.Source, Drill: d.drillInSubprocess, Identify: d.users.Call, Connect: d.dial.connect,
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

// repositoryFlags select a backup in a repository.
type repositoryFlags struct{ address, loginFile, at string }

// read reads the state from the repository, and changes it so that the cluster recovers its volumes from there.
func (f repositoryFlags) read(ctx context.Context, cfg config, passphrase []byte) (*statefile.Backup, error) {
	at, invalid := statefile.ParseTime(f.at, time.Now())
	login, err := statefile.Login(f.loginFile)
	if err = cmp.Or(invalid, err); err != nil {
		return nil, err
	}
	location, _, err := restic.Resolve(ctx, f.address, login)
	if err != nil {
		return nil, err
	}
	b, err := backupscheduler.ReadState(ctx, restic.Repository{Location: location, Password: string(passphrase)}, kinds.Table(), at, nil)
	if err != nil {
		return nil, err
	}
	keyring := cluster.OpenKeyring(b.Keys)
	b.State.Use(keyring)
	command, err := backupcatalog.Restored(b.State.Snapshot(), at, func(former restic.Location) restic.Location {
		// Unless all machines had the directory, only this machine has it now.
		if strings.HasPrefix(location.Address, "/") && !strings.HasPrefix(former.Address, "/") {
			location.Address = cfg.Name + ":" + location.Address
		}
		return location
	})
	if err == nil {
		command, err = command.Sealed(keyring)
	}
	if err == nil {
		_, err = b.State.Apply(command)
	}
	return b, err
}
