package raftstore

import (
	"encoding/binary"
	"fmt"
	"path/filepath"
	"slices"
	"time"

	"github.com/wherry-project/wherry/internal/base/backoff"
	"github.com/wherry-project/wherry/internal/base/writable"
	"github.com/wherry-project/wherry/internal/raftstore/raftlog"
	"github.com/wherry-project/wherry/internal/store"
)

// The log always has its next segment allocated. On a full disk that segment is the reserve: the leader spends it on the
// writes that lead out of the situation, and keeps its end for Raft's own entries.

// priorityShift places a command's priority in the highest bits of its proposal's number. So the priority reaches the
// leader, and a version that does not know priorities ignores it.
const priorityShift = 62

// priority returns the priority of a command, as the bits of a proposal's number.
func priority(c store.Command) uint64 {
	if slices.ContainsFunc(c.Changes, func(c store.Change) bool { return c.Op == store.Delete }) {
		c.Priority = store.PriorityDelete
	}
	return uint64(c.Priority) << priorityShift
}

// ration returns the proposals for which a full disk has room, and refuses the rest.
func (w *writer) ration(batch []*proposal) (accepted []*proposal) {
	left, segment := w.entries.Room()
	var refused []*proposal
	for _, p := range batch {
		keep := segment
		switch store.Priority(binary.LittleEndian.Uint64(p.data[8:]) >> priorityShift) {
		case store.PriorityUpdate:
			keep = segment / 2
		case store.PriorityStatus:
			keep = segment / 4
		case store.PriorityDelete:
			keep = segment / 16
		}
		if size := int64(len(p.data)); left-size >= keep {
			accepted = append(accepted, p)
			left -= size
		} else {
			refused = append(refused, p)
		}
	}
	w.refuse(refused)
	return accepted
}

// yielding says when a leader with a full disk gives up leadership. The others' disks may be full too, and each election
// takes an entry of the reserve, so the attempts become rare.
type yielding struct {
	attempts int
	next     time.Time
}

func (y *yielding) due(now time.Time) bool { return !now.Before(y.next) }

func (y *yielding) attempted(now time.Time) {
	y.next = now.Add(backoff.Delay(10*time.Minute, 6*time.Hour, y.attempts))
	y.attempts++
}

// Writable returns why this replica's disk does not accept all writes, or nil. It writes nothing.
func (s *Store) Writable() error {
	if err := writable.Check(filepath.Join(s.cfg.Dir, raftlog.LockFile)); err != nil {
		return fmt.Errorf("the file system of %s accepts no writes: %w", s.cfg.Dir, err)
	}
	if s.disk.Log.Full() {
		return fmt.Errorf("the disk of %s is full: free some space there", s.cfg.Dir)
	}
	return nil
}
