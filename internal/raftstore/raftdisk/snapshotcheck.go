package raftdisk

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"syscall"

	"github.com/wherry-project/wherry/internal/raftstore/raftlog"
)

// refuseSnapshots returns an error if there are snapshots of another cluster or a newer version. It
// runs before anything in the directory is changed.
func refuseSnapshots(fs raftlog.FS, dir, cluster string) error {
	s := &Snapshots{fs: fs, dir: filepath.Join(dir, "snap"), cluster: cluster}
	names, err := s.names()
	if errors.Is(err, os.ErrNotExist) {
		return nil
	} else if err != nil {
		return err
	}
	for _, name := range names {
		r, err := s.open(name)
		switch {
		case err == nil:
			err = r.Close()
		case !errors.Is(err, errNewer) && !errors.Is(err, errForeign):
			err = nil // check handles damage later, when the extent of the log is known
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// check verifies that the newest snapshot is intact and that the log continues where it ends. If
// the snapshot is damaged, an older snapshot suffices as long as the log has all later entries.
// Then nothing is lost, and check removes the damaged snapshot.
func (s *Snapshots) check(first, last uint64) error {
	names, err := s.names()
	if err != nil {
		return err
	}
	var damaged []string
	var why error
	for i, name := range names {
		meta, r, err := s.Open(name)
		if errors.Is(err, errNewer) || errors.Is(err, errForeign) {
			return err
		}
		if err != nil {
			damaged = append(damaged, name)
			why = errors.Join(why, err)
			continue
		}
		if err := r.Close(); err != nil {
			return err
		}
		s.newest.Store(meta.Size)
		if err := s.startFrom(name, meta.Index, first, last, damaged, why); err != nil {
			return err
		}
		return s.checkOlder(names[i+1:])
	}
	return s.startFrom("", 0, first, last, damaged, why)
}

// startFrom decides whether a replica can start from the given snapshot, or without a snapshot if
// name is empty.
func (s *Snapshots) startFrom(name string, index, first, last uint64, damaged []string, why error) error {
	if first > index+1 {
		return errors.Join(why, fmt.Errorf("the log begins at entry %d, but the newest intact snapshot ends at %d%w",
			first, index, errSnapshotDamaged))
	}
	for _, d := range damaged {
		var term, end uint64
		if _, err := fmt.Sscanf(d, snapshotPrefix+"%x-%x", &term, &end); err != nil || last < end || first == 0 {
			return why
		}
	}
	for _, d := range damaged {
		s.log.Warn("removed a damaged snapshot; the log still contains its entries", "snapshot", d, "instead", name, "err", why)
		if err := s.fs.Remove(filepath.Join(s.dir, d)); err != nil {
			return fmt.Errorf("remove damaged snapshot: %w", err)
		}
	}
	return nil
}

// checkOlder removes older snapshots with a damaged header. They are not needed, because a newer
// snapshot is intact, but the library's listing would fail on them.
func (s *Snapshots) checkOlder(names []string) error {
	for _, name := range names {
		r, err := s.open(name)
		if errors.Is(err, errSnapshotDamaged) || errors.Is(err, syscall.EIO) {
			s.log.Warn("removed a damaged old snapshot that was no longer needed", "snapshot", name, "err", err)
			err = s.fs.Remove(filepath.Join(s.dir, name))
		} else if err == nil {
			err = r.Close()
		}
		if err != nil {
			return fmt.Errorf("old snapshot %s: %w", name, err)
		}
	}
	return nil
}
