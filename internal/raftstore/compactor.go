package raftstore

import (
	"errors"
	"log/slog"
	"time"

	"github.com/hashicorp/raft"

	"github.com/wherry-project/wherry/internal/base/wake"
	"github.com/wherry-project/wherry/internal/raftstore/raftdisk"
)

// logBytes is the size of the log at which a snapshot is made, and trailingBytes roughly how much of
// the log is kept after it.
const (
	logBytes      = 64 << 20
	trailingBytes = 32 << 20
)

// compactor keeps the log short by making snapshots.
type compactor struct {
	limits    Limits
	log       *slog.Logger
	life      *lifetime
	lib       *library
	entries   *raftdisk.Log
	snapshots *raftdisk.Snapshots

	due wake.Signal
}

// wakeIfDue makes run take a snapshot if the log has grown enough.
func (c *compactor) wakeIfDue() {
	bytes, entries := c.entries.SinceSnapshot()
	if snapshotDue(bytes, entries, c.limits.SnapshotEntries, uint64(c.snapshots.Newest())) {
		c.due.Send()
	}
}

// snapshotDue reports whether the log has grown enough for a snapshot. The log must reach at least
// half the size of the last snapshot, so that each byte of log costs at most about two bytes of
// snapshots, however large the state is. The threshold is also limited by the size of the state, or
// a constant, so that a restart never reads much more than the state.
func snapshotDue(bytes, entries, limit, last uint64) bool {
	long := bytes >= logBytes || entries >= limit
	return long && bytes >= last/2
}

// snapshotRetry is the delay after a failed snapshot, for example on a full disk: the next write
// alone would not make it succeed.
const snapshotRetry = 5 * time.Second

// run makes a snapshot whenever the log has grown enough, and lets the library truncate the
// log before it.
func (c *compactor) run() {
	for {
		if !wake.Wait(c.life.ctx, c.due, nil) {
			return
		}
		bytes, entries := c.entries.SinceSnapshot()
		if entries == 0 {
			continue
		}
		trailing := min(c.limits.TrailingEntries, max(64, trailingBytes/max(1, bytes/entries)))
		err := c.lib.reload(func(r *raft.ReloadableConfig) { r.TrailingLogs = trailing })
		if err == nil {
			err = c.lib.raft().Snapshot().Error()
		}
		switch {
		case err == nil:
			c.entries.Snapshotted()
		case !errors.Is(err, raft.ErrNothingNewToSnapshot) && c.life.ctx.Err() == nil:
			c.log.Warn("create snapshot failed", "err", err, "retry", snapshotRetry)
			wake.Sleep(c.life.ctx, snapshotRetry)
		}
	}
}
