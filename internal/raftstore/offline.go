package raftstore

import (
	"errors"
	"fmt"
	"log/slog"

	"github.com/hashicorp/raft"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/raftstore/raftdisk"
	"github.com/wherry-project/wherry/internal/raftstore/raftlog"
	"github.com/wherry-project/wherry/internal/store"
)

// Offline is a replica's data, opened while no daemon uses it. It serves to recover a cluster from
// one member or from a backup.
type Offline struct {
	disk    *raftdisk.Disk
	fsm     *fsm
	servers []raft.Server
	index   uint64
	term    uint64
}

// OpenOffline opens the data of a member and replays its log. No valid data is lost, but
// OpenOffline cleans up like a normal start. It removes unfinished files and dispensable damaged
// snapshots, and begins a new segment after a partially written record. It fails while a daemon
// uses the directory.
func OpenOffline(dir, member, cluster string, codec *api.Codec, log *slog.Logger) (o *Offline, err error) {
	d, err := raftdisk.Open(raftlog.Disk{}, dir, member, cluster, raftdisk.LogAsFound, log)
	if err != nil {
		return nil, err
	}
	o = &Offline{disk: d, fsm: offlineFSM(codec)}
	if err := o.replay(); err != nil {
		return nil, errors.Join(err, o.Close())
	}
	return o, nil
}

func offlineFSM(codec *api.Codec) *fsm {
	return &fsm{
		mem: store.NewMem(codec, store.Limits{}), committed: func(uint64) error { return nil }, batch: func() {}, failed: func(error) {},
		done: func(uint64, uint64, uint64, error) {},
	}
}

// replay restores the newest snapshot and applies the log entries after it.
func (o *Offline) replay() error {
	metas, err := o.disk.Snapshots.List()
	if err != nil {
		return fmt.Errorf("raft data: %w", err)
	}
	if len(metas) > 0 {
		meta, from, err := o.disk.Snapshots.Open(metas[0].ID)
		if err != nil {
			return fmt.Errorf("raft data: snapshot %s: %w", metas[0].ID, err)
		}
		if err := errors.Join(o.fsm.Restore(from), from.Close()); err != nil {
			return fmt.Errorf("raft data: snapshot %s: %w", meta.ID, err)
		}
		o.index = meta.Index
		o.term = meta.Term
		o.servers = meta.Configuration.Servers
	}
	last, err := o.disk.Log.LastIndex()
	if err != nil {
		return fmt.Errorf("raft data: %w", err)
	}
	for i := o.index + 1; i <= last; i++ {
		var l raft.Log
		if err := o.disk.Log.GetLog(i, &l); err != nil {
			return fmt.Errorf("raft data: log entry %d: %w", i, err)
		}
		switch l.Type {
		case raft.LogConfiguration:
			o.servers = raft.DecodeConfiguration(l.Data).Servers
		case raft.LogCommand:
			o.fsm.Apply(&l)
			if err := o.fsm.broken(); err != nil {
				return fmt.Errorf("raft data: %w", err)
			}
		}
		o.index = l.Index
		o.term = l.Term
	}
	if o.index == 0 {
		return errors.New("raft data: this member has never received any state; use another surviving member, or restore a backup")
	}
	return nil
}

// State returns the state after all entries in this replica's log, committed or not.
func (o *Offline) State() *store.Mem { return o.fsm.mem }

// Last returns the index and term of the last entry in this replica's log. Entries that only other
// members received later are missing.
func (o *Offline) Last() (index, term uint64) { return o.index, o.term }

// Members returns the members according to this replica's last known configuration.
func (o *Offline) Members() []Member {
	var out []Member
	for _, m := range o.servers {
		out = append(out, Member{ID: string(m.ID), Address: string(m.Address), Voter: m.Suffrage == raft.Voter})
	}
	return out
}

// StandAlone makes this replica the only member of its cluster, with the present content of State.
// The change is atomic.
func (o *Offline) StandAlone(id, address string) error {
	if err := writeAlone(o.disk, o.fsm, id, address, o.index, o.term); err != nil {
		return err
	}
	first, err := o.disk.Log.FirstIndex()
	if err != nil {
		return fmt.Errorf("raft data: %w", err)
	}
	last, err := o.disk.Log.LastIndex()
	if err != nil {
		return fmt.Errorf("raft data: %w", err)
	}
	if first == 0 || last == 0 {
		return nil
	}
	// The snapshot is newer than every entry and takes effect as soon as it exists.
	if err := o.disk.Log.DeleteRange(first, last); err != nil {
		return fmt.Errorf("raft data: %w", err)
	}
	return nil
}

// writeAlone writes the state as a snapshot of a cluster with a single member.
func writeAlone(d *raftdisk.Disk, f *fsm, id, address string, index, term uint64) (err error) {
	alone := raft.Configuration{Servers: []raft.Server{{
		Suffrage: raft.Voter, ID: raft.ServerID(id), Address: raft.ServerAddress(address),
	}}}
	state, err := f.Snapshot()
	if err != nil {
		return err
	}
	_, codec := raft.NewInmemTransport("") // encodes addresses unchanged
	sink, err := d.Snapshots.Create(raft.SnapshotVersionMax, index, term, alone, 1, codec)
	if err != nil {
		return fmt.Errorf("raft data: write snapshot: %w", err)
	}
	if err := state.Persist(sink); err != nil { // Persist cancels or closes the sink
		return fmt.Errorf("raft data: write snapshot: %w", err)
	}
	return nil
}

// Close closes the files and releases the directory.
func (o *Offline) Close() error { return o.disk.Close() }

// Install creates a data directory for the only member of a cluster, with the given state and kind of log.
func Install(dir, id, cluster, address, kind string, state *store.Mem, log *slog.Logger) (err error) {
	d, err := raftdisk.Open(raftlog.Disk{}, dir, id, cluster, kind, log)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, d.Close()) }()
	if last, err := d.Log.LastIndex(); err != nil || last != 0 {
		return errors.Join(fmt.Errorf("raft data: %s already contains a member's log", dir), err)
	}
	f := offlineFSM(nil)
	f.mem = state
	const first = 1
	if err := d.Stable.SetUint64([]byte(raftdisk.KeyTerm), first); err != nil {
		return fmt.Errorf("raft data: %w", err)
	}
	return writeAlone(d, f, id, address, first, first)
}
