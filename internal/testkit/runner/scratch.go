package main

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"

	"golang.org/x/sys/unix"

	"github.com/wherry-project/wherry/internal/base/mounts"
)

const (
	// marker is the file by which a directory is known to be a runner's. No other directory is ever emptied.
	marker = ".wherry-test-run"
	// maxRuns limits the simultaneous runs on a machine.
	maxRuns = 100
)

// scratch is the temporary directory of a run, on which the runner holds a lock.
type scratch struct {
	path string
	lock *os.File
}

// acquireScratch returns an empty directory below parent. The name is short, because tests create sockets below it, and it
// is usually the same in each run, because Go's cache of test results depends on $TMPDIR.
func acquireScratch(ctx context.Context, parent string) (*scratch, error) {
	parent, err := filepath.EvalSymlinks(parent) // the kernel reports resolved paths
	if err != nil {
		return nil, err
	}
	for i := range maxRuns {
		s, err := lockScratch(filepath.Join(parent, fmt.Sprintf("wt%d", i)))
		if err != nil {
			return nil, err
		}
		if s == nil {
			continue
		}
		if err := s.empty(ctx); err != nil {
			s.lock.Close()
			return nil, fmt.Errorf("remove the remains of a killed run in %s: %w", s.path, err)
		}
		return s, nil
	}
	return nil, fmt.Errorf("the directories wt0 to wt%d in %s are all in use; set TMPDIR to another directory", maxRuns-1, parent)
}

// lockScratch creates the directory, or takes it over from a killed run. It returns nil if the directory belongs to a
// running runner, to another user or to another program.
func lockScratch(path string) (*scratch, error) {
	// Other users must not write here: the cleanup kills the processes that the files of testbeds name.
	err := os.Mkdir(path, 0o755)
	if err == nil {
		err = os.WriteFile(filepath.Join(path, marker), nil, 0o600)
	}
	if err != nil && !errors.Is(err, fs.ErrExist) {
		return nil, err
	}
	if !isOwnDirectory(path) {
		return nil, nil
	}
	lock := tryLock(filepath.Join(path, marker))
	if lock == nil {
		return nil, nil
	}
	return &scratch{path: path, lock: lock}, nil
}

// isOwnDirectory reports whether path is a directory of this user, and not a link to one.
func isOwnDirectory(path string) bool {
	info, err := os.Lstat(path)
	return err == nil && info.IsDir() && int(info.Sys().(*syscall.Stat_t).Uid) == os.Geteuid()
}

// tryLock returns the locked file, or nil if the file is missing or locked.
func tryLock(path string) *os.File {
	file, err := os.Open(path)
	if err != nil {
		return nil
	}
	var stat unix.Stat_t
	isLocked := unix.Flock(int(file.Fd()), unix.LOCK_EX|unix.LOCK_NB) == nil
	// The previous holder may have removed the file between the two calls.
	if isLocked && unix.Fstat(int(file.Fd()), &stat) == nil && stat.Nlink > 0 {
		return file
	}
	file.Close()
	return nil
}

// empty removes everything that tests have left, but keeps the marker.
func (s *scratch) empty(ctx context.Context) error {
	sweepErr := sweep(ctx, s.path)
	// Tests bind directories of the machine below theirs. Removing files while a mount remains would delete the machine's files.
	if err := errors.Join(sweepErr, mounts.Detach(s.path)); err != nil {
		return err
	}
	entries, err := os.ReadDir(s.path)
	for _, e := range entries {
		if e.Name() != marker {
			err = errors.Join(err, os.RemoveAll(filepath.Join(s.path, e.Name())))
		}
	}
	return err
}

// release removes the directory. After an error the directory remains, and the next run tries again.
func (s *scratch) release(ctx context.Context) error {
	defer s.lock.Close()
	if err := s.empty(ctx); err != nil {
		return fmt.Errorf("clean up %s: %w", s.path, err)
	}
	return errors.Join(os.Remove(filepath.Join(s.path, marker)), os.Remove(s.path))
}
