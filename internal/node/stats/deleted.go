package stats

import (
	"cmp"
	"context"
	"os"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/wherry-project/wherry/internal/base/beneath"
)

// Deleted returns the disk usage of the files that have no name any more, but that the processes of a cgroup still have open or
// mapped. It counts the files on the file system of dir and, if inRoot is set, those in the processes' own root file systems.
// Processes that cannot be read, usually because they have just ended, do not count.
//
// A process that waits for a suspended volume can hold the lock of its memory map, and so block the scan for any time. Deleted
// abandons such a scan after walkTimeout, and starts no other scan of the cgroup until it has ended. The result is then Incomplete.
func (m *Meter) Deleted(ctx context.Context, cgroup, dir string, inRoot bool) (Disk, error) {
	unlock, idle := m.scanning.TryLock(cgroup)
	if !idle {
		return Disk{Incomplete: true}, nil
	}
	limited, cancel := context.WithTimeout(ctx, cmp.Or(m.scanTimeout, walkTimeout))
	defer cancel()
	type result struct {
		found Disk
		err   error
	}
	done := make(chan result, 1)
	go func() {
		found, err := m.scanDeleted(limited, cgroup, dir, inRoot)
		unlock()
		done <- result{found, err}
	}()
	select {
	case r := <-done:
		return r.found, cmp.Or(r.err, ctx.Err())
	case <-limited.Done():
		return Disk{Incomplete: true}, ctx.Err()
	}
}

// scanDeleted implements Deleted. The result is Incomplete if ctx ends first.
func (m *Meter) scanDeleted(ctx context.Context, cgroup, dir string, inRoot bool) (Disk, error) {
	pids, err := readCgroup(m.memory, cgroup, "cgroup.procs")
	if err != nil {
		return Disk{}, err
	}
	disk, err := statCached(dir)
	if err != nil {
		return Disk{}, &os.PathError{Op: "stat", Path: dir, Err: err}
	}
	var sum Disk
	seen := map[[2]uint64]bool{}
	for pid := range strings.FieldsSeq(pids) {
		process := beneath.Join("/proc", pid)
		devices := []uint64{deviceOf(disk)}
		if root, err := statCached(beneath.Join(process, "root")); err == nil && inRoot {
			devices = append(devices, deviceOf(root))
		}
		for _, links := range []string{beneath.Join(process, "fd"), beneath.Join(process, "map_files")} {
			entries, _ := os.ReadDir(links)
			for _, e := range entries {
				sum.Incomplete = ctx.Err() != nil
				if sum.Incomplete {
					return sum, nil
				}
				st, err := statCached(beneath.Join(links, e.Name()))
				id := [2]uint64{deviceOf(st), st.Ino}
				deleted := err == nil && st.Nlink == 0
				if deleted && slices.Contains(devices, id[0]) && !seen[id] {
					seen[id] = true
					sum.Bytes += int64(st.Blocks) * 512
					sum.Inodes++
				}
			}
		}
	}
	return sum, nil
}

// statCached follows links, and does not wait for the server of a network file system.
func statCached(path string) (st unix.Statx_t, err error) {
	err = unix.Statx(unix.AT_FDCWD, path, unix.AT_STATX_DONT_SYNC, unix.STATX_NLINK|unix.STATX_INO|unix.STATX_BLOCKS, &st)
	return st, err
}

func deviceOf(st unix.Statx_t) uint64 { return unix.Mkdev(st.Dev_major, st.Dev_minor) }
