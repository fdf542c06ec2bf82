package raftdisk

import (
	"errors"

	"github.com/hashicorp/raft"

	"github.com/wherry-project/wherry/internal/raftstore/raftlog"
)

// wherryLog keeps the log in the segments of package raftlog.
type wherryLog struct{ l *raftlog.Log }

// FirstIndex implements raft.LogStore.
func (w wherryLog) FirstIndex() (uint64, error) { return w.l.First(), nil }

// LastIndex implements raft.LogStore.
func (w wherryLog) LastIndex() (uint64, error) { return w.l.Last(), nil }

// GetLog implements raft.LogStore.
func (w wherryLog) GetLog(index uint64, to *raft.Log) error {
	e, err := w.l.Get(index)
	if errors.Is(err, raftlog.ErrNotFound) {
		return raft.ErrLogNotFound
	}
	if err != nil {
		return err
	}
	*to = raft.Log{Index: e.Index, Term: e.Term, Type: raft.LogType(e.Type), Data: e.Data}
	return nil
}

// DeleteRange implements raft.LogStore. The range must be at the beginning or the end of the log.
func (w wherryLog) DeleteRange(first, last uint64) error {
	if last >= w.l.Last() {
		return w.l.TruncateBack(max(first, w.l.First()))
	}
	return w.l.TruncateFront(last)
}

func (w wherryLog) write(logs []*raft.Log) error {
	entries := make([]raftlog.Entry, len(logs))
	for i, l := range logs {
		entries[i] = raftlog.Entry{Index: l.Index, Term: l.Term, Type: uint8(l.Type), Data: l.Data}
	}
	err := w.l.Write(entries)
	if !errors.Is(err, raftlog.ErrGap) || logs[0].Index <= w.l.Last() {
		return err
	}
	// The missing entries are covered by a snapshot; otherwise Raft would not have accepted the new
	// entries.
	if err := w.l.TruncateBack(w.l.First()); err != nil {
		return err
	}
	return w.l.Write(entries)
}

func (w wherryLog) sync() error { return w.l.Sync() }
func (w wherryLog) syncs() bool { return true }
func (w wherryLog) full() bool  { return w.l.Full() }
func (w wherryLog) prepare()    { w.l.Prepare() }

func (w wherryLog) room() (left, segment int64) { return w.l.Room() }

// follows returns true: the log requires consecutive indexes.
func (w wherryLog) follows() bool { return true }
