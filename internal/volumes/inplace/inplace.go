// Package inplace reads and replaces directories of the machine where they are, for backups and restores.
//
// Pods and the machine's users can swap any of these directories for a link at any time. So a path is resolved once, without
// following a link, and all further work is relative to open directories.
package inplace

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/moby/sys/mountinfo"
	"golang.org/x/sys/unix"

	"github.com/wherry-project/wherry/internal/base/beneath"
	"github.com/wherry-project/wherry/internal/base/fstab"
	"github.com/wherry-project/wherry/internal/base/keyed"
	"github.com/wherry-project/wherry/internal/base/mounts"
)

// Directories gives access to the machine's directories. It must not be copied.
type Directories struct {
	// RecordDir has a file for each recent replacement.
	RecordDir string
	// Reserved has Wherry's own directories, with which no path may overlap.
	Reserved []string
	// KeepFor is how long a former directory stays. Only the time counts in which the node runs.
	KeepFor time.Duration
	// PodsApart returns the UIDs of the pods that cannot reach a directory of the node. It is optional, and keeps such pods from
	// slowing down the search for a directory's users.
	PodsApart func() []string

	// changing allows one replacement or sweep of each path.
	changing keyed.Locks
	// arrived has the bytes that the running replacement of a path has written.
	arrived sync.Map
	// unsaved has the age of each record that could not be written. A former directory must also expire on a full disk.
	unsaved sync.Map
	// afterStep lets tests end a replacement between two steps.
	afterStep func()
}

// checkPath refuses Wherry's own directories, also if their settings name them through links.
func (d *Directories) checkPath(path string) error {
	for _, reserved := range d.Reserved {
		resolved, _ := filepath.EvalSymlinks(reserved) // a missing directory has no other name
		if beneath.Overlap(path, reserved) || beneath.Overlap(path, resolved) {
			return fmt.Errorf("%s overlaps with Wherry's own %s: keep the data in a directory of their own", path, reserved)
		}
	}
	return nil
}

// Tree is an open directory, without the mounts below it.
type Tree struct {
	// Dir is the directory in the machine's own mount.
	Dir *os.File
	// Mount is the mount point of the directory's file system, and Submounts are the mount points below the directory.
	Mount     string
	Submounts []string

	view *os.File
}

// Open opens a directory for a backup.
func (d *Directories) Open(path string) (*Tree, error) {
	if err := cmp.Or(d.checkPath(path), fstab.Check(path)); err != nil {
		return nil, err
	}
	table, err := mountinfo.GetMounts(nil)
	if err != nil {
		return nil, err
	}
	dir, err := openPath(path)
	if err != nil {
		return nil, err
	}
	view, err := withoutMounts(dir)
	if err != nil {
		return nil, errors.Join(err, dir.Close())
	}
	return &Tree{Dir: dir, Mount: mountOf(table, path).Mountpoint, Submounts: mountsBelow(table, path), view: view}, nil
}

// Path returns a path of the tree that is valid in this process.
func (t *Tree) Path() string { return mounts.PathOf(t.view) }

// Sync writes the tree's file system to its disk. Afterwards the next write to a mapped page changes its file's ctime.
func (t *Tree) Sync() error { return syncFileSystem(t.Dir) }

// Used returns the space that the files take, in bytes.
func (t *Tree) Used(ctx context.Context) (int64, error) {
	s, err := survey(ctx, t.view)
	return s.Bytes, err
}

// Close closes the tree.
func (t *Tree) Close() error { return errors.Join(t.Dir.Close(), t.view.Close()) }

// State describes a path, which need not exist.
type State struct {
	// HasData means that the path is a directory with at least one entry.
	HasData bool
	// Mount is the mount point of the path's file system, and Room the bytes that a replacement may add there.
	Mount string
	Room  int64
}

// Inspect describes a path, and returns an error if Replace would refuse it. The mounts and processes of the pods with the given UIDs
// do not count.
func (d *Directories) Inspect(path string, stoppedPods []string) (State, error) {
	if err := fstab.Check(path); err != nil {
		return State{}, err
	}
	table, err := mountinfo.GetMounts(nil)
	if err != nil {
		return State{}, err
	}
	nearest, missing, err := openNearest(path)
	if err != nil {
		return State{}, err
	}
	defer nearest.Close()
	s := State{Mount: mountOf(table, path).Mountpoint, HasData: len(missing) == 0 && hasEntries(nearest)}
	if s.Room, err = roomOf(nearest); err != nil {
		return s, err
	}
	if d.PodsApart != nil {
		stoppedPods = slices.Concat(stoppedPods, d.PodsApart())
	}
	if err := cmp.Or(d.checkPath(path), checkUnused(table, path, stoppedPods)); err != nil {
		return s, err
	}
	return s, checkMounts(table, path)
}

// checkMounts returns an error if mounts keep a directory from being replaced.
func checkMounts(table []*mountinfo.Info, path string) error {
	if mountOf(table, path).Mountpoint == path {
		return errors.New("it is a mount point, which cannot be replaced")
	}
	if below := mountsBelow(table, path); len(below) > 0 {
		return fmt.Errorf("a file system is mounted below it, at %q: unmount that", below[0])
	}
	return nil
}

// Arrived returns about how many bytes the running replacement of a path has written.
func (d *Directories) Arrived(path string) int64 {
	stored, _ := d.arrived.Load(path)
	arrived, _ := stored.(int64)
	return arrived
}

// maxReserve limits the space that a replacement leaves free, which is otherwise a twentieth of the file system.
const maxReserve = 1 << 30

// roomOf returns the bytes that may be added to a directory's file system. The result is negative if the reserve is in use.
func roomOf(dir *os.File) (int64, error) {
	var st unix.Statfs_t
	if err := unix.Fstatfs(int(dir.Fd()), &st); err != nil {
		return 0, os.NewSyscallError("statfs", err)
	}
	return int64(st.Bavail)*st.Frsize - min(int64(st.Blocks)*st.Frsize/20, maxReserve), nil
}
