// Package disk notices when a node's file systems do not accept writes, and keeps a reserve of blocks and inodes that it
// releases when the disk is full. It writes nothing while the disks are well.
//
// The reserve lets containers start on a full disk. Another program may take the released space first, so stopping pods and
// deleting data must not depend on it.
package disk

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"sync"
	"time"

	"github.com/wherry-project/wherry/internal/base/writable"
)

// Config names the directories to watch. A missing directory is no problem.
type Config struct {
	// DataDir gets the reserve.
	DataDir string
	// LogDir may be on another file system, which must have free space too.
	LogDir string
	// VolumeDir may be full, since the space of volumes is allocated in advance.
	VolumeDir string
	Log       *slog.Logger
}

// Problem says why the node cannot write. It is zero if the node can write.
type Problem struct{ Reason, Message string }

// The reasons of problems.
const (
	ReadOnly    = "ReadOnlyFileSystem"
	WriteFailed = "WriteFailed"
	Full        = "DiskFull"
	NoInodes    = "NoFreeInodes"
)

const (
	// A file system is full if less than one part in fullBelow of a reserve is free, and until wellAbove reserves are free.
	fullBelow, wellAbove = 16, 3
	// failureHold is how long a failed write counts after writes succeed again: a dying disk fails only at times.
	failureHold = 5 * time.Minute
)

// Watch watches a node's file systems. It is safe for concurrent use.
type Watch struct {
	cfg Config

	mu       sync.Mutex
	probes   map[string]string  // by directory: a regular file in it
	full     map[string]Problem // by directory
	lastErr  error              // of the last write
	failure  error              // the last error of a write for another reason than space
	failedAt time.Time
}

// New returns a Watch. The first Check creates the reserve, or releases it.
func New(cfg Config) *Watch {
	return &Watch{cfg: cfg, probes: map[string]string{}, full: map[string]Problem{}}
}

// Wrote records the result of a synced write to DataDir, which the caller repeats until it succeeds. It reports whether
// writes have begun or ceased to fail.
func (w *Watch) Wrote(err error) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	changed := (err == nil) != (w.lastErr == nil)
	w.lastErr = err
	if err != nil && !writable.Full(err) {
		w.failure = err
		w.failedAt = time.Now()
	}
	return changed
}

// Check releases or restores the reserve as needed, and returns the most serious problem. Its message stays the same while
// the problem lasts.
func (w *Watch) Check() Problem {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, dir := range []string{w.cfg.DataDir, w.cfg.LogDir, w.cfg.VolumeDir} {
		if err := writable.Check(w.probeLocked(dir)); err != nil {
			return Problem{ReadOnly, fmt.Sprintf("the file system of %s accepts no writes: %v", dir, err)}
		}
	}
	data := w.reserveLocked()
	logs, _ := w.spaceLocked(w.cfg.LogDir, false)
	if w.failure != nil && time.Since(w.failedAt) < failureHold {
		return Problem{WriteFailed, fmt.Sprintf("a write to %s failed: %v; %s", w.cfg.DataDir, cause(w.failure), writable.Remedy)}
	}
	return cmp.Or(data, logs)
}

// probeLocked returns a regular file in or below dir, or "".
func (w *Watch) probeLocked(dir string) string {
	if _, err := os.Lstat(w.probes[dir]); !errors.Is(err, fs.ErrNotExist) {
		return w.probes[dir]
	}
	w.probes[dir] = ""
	left := 100
	// The slash follows a symbolic link. A directory that cannot be read is skipped.
	_ = filepath.WalkDir(dir+string(filepath.Separator)+".", func(path string, d fs.DirEntry, err error) error {
		if err == nil && d.Type().IsRegular() {
			w.probes[dir] = path
			left = 0
		}
		left--
		if left < 0 {
			return fs.SkipAll
		}
		return nil
	})
	return w.probes[dir]
}

// reserveLocked releases the reserve if DataDir is full, and otherwise creates the reserve if it is missing.
func (w *Watch) reserveLocked() Problem {
	dir := filepath.Join(w.cfg.DataDir, ReserveDir)
	has := hasReserve(dir)
	p, size := w.spaceLocked(w.cfg.DataDir, !has)
	if p == (Problem{}) && writable.Full(w.lastErr) { // a quota, or a file that is larger than the free space
		p = noSpace(w.cfg.DataDir)
		w.full[w.cfg.DataDir] = p
	}
	var err error
	switch full := p != (Problem{}); {
	case full && has:
		w.cfg.Log.Warn("the disk is full; releasing the reserve", "dir", dir)
		err = removeReserve(dir)
	case !full && !has:
		if err = makeReserve(dir, size); err != nil && !writable.Full(err) {
			w.failure = err
			w.failedAt = time.Now()
		}
	}
	if err != nil {
		w.cfg.Log.Warn("change the reserve failed", "dir", dir, "err", err)
	}
	return p
}

// spaceLocked returns whether dir is full, and the size of a reserve there. released means that the directory may have been
// full before noded started.
func (w *Watch) spaceLocked(dir string, released bool) (Problem, space) {
	free, reserve, err := measure(dir)
	if err != nil {
		return Problem{}, reserve // the condition DiskPressure reports the error
	}
	need := space{reserve.bytes / fullBelow, reserve.inodes / fullBelow}
	if released || w.full[dir] != (Problem{}) {
		need = space{reserve.bytes * wellAbove, reserve.inodes * wellAbove}
	}
	var p Problem
	switch {
	case free.bytes < need.bytes:
		p = noSpace(dir)
	case free.inodes < need.inodes:
		p = Problem{NoInodes, fmt.Sprintf("the file system of %s has no free inodes: remove files there; `du --inodes -x` finds them", dir)}
	}
	w.full[dir] = p
	return p, reserve
}

func noSpace(dir string) Problem {
	return Problem{Full, fmt.Sprintf("the file system of %s is full: free space there; `du -xh` finds what uses it", dir)}
}

// cause returns the error of the system call, without the name of a file, which may differ from one attempt to the next.
func cause(err error) error {
	if path, ok := errors.AsType[*fs.PathError](err); ok {
		return path.Err
	}
	return err
}
