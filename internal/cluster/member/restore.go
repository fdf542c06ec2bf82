package member

import (
	"log/slog"
	"time"

	"github.com/wherry-project/wherry/internal/cluster"
	"github.com/wherry-project/wherry/internal/cluster/statefile"
	"github.com/wherry-project/wherry/internal/pki"
	"github.com/wherry-project/wherry/internal/raftstore"
)

// Restored is a member that was created from a backup.
type Restored struct {
	Member
	CA       *pki.Authority
	Keys     *pki.KeyPair
	Revision uint64   // at which the cluster continues
	Others   []string // the former members, by name
}

// Restore creates a member in dir from a backup: a new identity from the cluster's
// CA, and a Raft group of one member with the state. In a trial, the identity is
// from a CA that nobody trusts.
func (n New) Restore(b *statefile.Backup, dir string, trial bool) (r Restored, err error) {
	now := time.Now()
	keyring := cluster.OpenKeyring(b.Keys)
	b.State.Use(keyring)
	snap := b.State.Snapshot()
	r.Name = n.Name
	r.Level = snap.Level()
	if r.Settings, err = cluster.ReadSettings(snap); err != nil {
		return r, err
	}
	if err := n.Check(r.Settings); err != nil {
		return r, err
	}
	if r.CA, err = cluster.Authority(snap); err != nil {
		return r, err
	}
	if r.ID, err = cluster.NewMemberID(n.Name); err != nil {
		return r, err
	}
	if r.Revision, err = cluster.RevivedRevision(b.Revision, now, b.Created); err != nil {
		return r, err
	}
	if err := makeEmpty(dir); err != nil {
		return r, err
	}
	signer := r.CA
	if trial {
		if signer, err = pki.NewAuthority("trial", now); err != nil {
			return r, err
		}
	}
	var founder cluster.Founder
	if r.Keys, founder, err = n.identity(r.Member, dir, signer, now); err != nil {
		return r, err
	}
	alone, others, err := cluster.Alone(snap, keyring, founder, r.Revision)
	if err != nil {
		return r, err
	}
	r.Others = others
	if _, err := b.State.Apply(alone); err != nil {
		return r, err
	}
	b.State.Jump(r.Revision)
	return r, raftstore.Install(r.RaftIn(dir), r.ID, r.Settings.ClusterID, n.Address, n.Log, b.State, slog.New(slog.DiscardHandler))
}
