package eviction

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/sys/unix"
	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/base/beneath"
	"github.com/wherry-project/wherry/internal/node/podworker"
	"github.com/wherry-project/wherry/internal/node/stats"
	"github.com/wherry-project/wherry/internal/runtime"
	"github.com/wherry-project/wherry/internal/volumes/local"
)

// filesystem is one file system, with those of the node's directories that lie on it.
type filesystem struct {
	id   uint64
	dirs []string
}

func (f filesystem) has(dir string) bool { return slices.Contains(f.dirs, dir) }

// filesystems groups the directories by file system. It skips missing directories.
func filesystems(dirs ...string) (list []filesystem, failed error) {
	for _, dir := range dirs {
		var st unix.Stat_t
		var space unix.Statfs_t
		if err := errors.Join(unix.Stat(dir, &st), unix.Statfs(dir, &space)); errors.Is(err, fs.ErrNotExist) {
			continue
		} else if err != nil {
			failed = errors.Join(failed, fmt.Errorf("measure %s: %w", dir, err))
			continue
		}
		id := st.Dev
		if space.Type == unix.BTRFS_SUPER_MAGIC { // its subvolumes share their space, but have device numbers of their own
			id = ^space.Blocks
		}
		if i := slices.IndexFunc(list, func(f filesystem) bool { return f.id == id }); i >= 0 {
			list[i].dirs = append(list[i].dirs, dir)
		} else {
			list = append(list, filesystem{id, []string{dir}})
		}
	}
	return list, failed
}

// read returns the level of the file system's bytes or inodes, and how many are in use. A file system without a fixed number of
// inodes is never low on them.
func (f filesystem) read(s signal) (l level, used int64, err error) {
	var st unix.Statfs_t
	if err := unix.Statfs(f.dirs[0], &st); err != nil {
		return level{}, 0, fmt.Errorf("measure %s: %w", f.dirs[0], err)
	}
	if s == inodesFree {
		return level{int64(st.Ffree), int64(st.Files) / 100 * minFreeInodes}, int64(st.Files - st.Ffree), nil
	}
	return level{int64(st.Bavail) * st.Bsize, int64(st.Blocks) * st.Bsize * MinFreeDisk / 100}, int64(st.Blocks-st.Bfree) * st.Bsize, nil
}

// diskGauges returns the bytes and the inodes of each file system.
func (m *Monitor) diskGauges() (gauges []gauge, err error) {
	d := m.o.Dirs
	list, err := filesystems(d.Containers, d.EmptyDirs, d.Images, d.Pods, d.Logs, d.Volumes)
	for _, f := range list {
		for _, s := range []signal{diskAvailable, inodesFree} {
			g := gauge{signal: s, place: f.dirs[0], read: func() (level, error) {
				l, _, err := f.read(s)
				return l, err
			}}
			if s == diskAvailable && f.has(d.Volumes) {
				g.trash = m.node.Local.Trash
			}
			if f.dirs[0] != d.Volumes { // the volumes' own disk is of no use to pods
				g.collect = func(ctx context.Context, l level, enough func() bool) error { return m.collect(ctx, f, s, l, enough) }
				g.usage = func(ctx context.Context) ([]usage, error) { return m.diskUsage(ctx, f, s) }
				g.explain = func(ctx context.Context, l level, pods int64) string { return m.explain(ctx, f, s, l, pods) }
			}
			if g.trash != nil || g.usage != nil {
				gauges = append(gauges, g)
			}
		}
	}
	return gauges, err
}

func (s signal) of(d stats.Disk) int64 {
	if s == inodesFree {
		return d.Inodes
	}
	return d.Bytes
}

// diskUsage measures the writable layers, FilledDirs and emptyDirs that the pods have on a file system, and the deleted files that they
// hold open. Claims and hostPath volumes do not count, since they outlive an eviction.
func (m *Monitor) diskUsage(ctx context.Context, f filesystem, s signal) ([]usage, error) {
	l, all, err := f.read(s)
	if err != nil {
		return nil, err
	}
	return m.measure(ctx, func(u *usage, sb runtime.Sandbox) (failed error) {
		count := func(container string, d stats.Disk, err error) {
			n := s.of(d)
			if d.Incomplete { // a pod must not gain by being too large to measure
				n = max(n, all)
			}
			u.total += n
			u.containers[container] += n
			failed = errors.Join(failed, err)
		}
		add := func(root, dir, container string) {
			if f.has(root) {
				d, err := m.node.Disks.Usage(ctx, dir, 0)
				count(container, d, err)
			}
		}
		retained := map[string]bool{} // the runs of a container share a kept layer
		for _, c := range sb.Containers {
			switch {
			case !c.UpperRetained:
				add(m.o.Dirs.Containers, c.Upper, c.Name)
			case f.has(m.o.Dirs.Containers) && !retained[c.Upper]:
				retained[c.Upper] = true
				// No backup has these files, so they must not go for a shortage that something else has caused.
				d, err := m.node.Disks.Usage(ctx, c.Upper, 0)
				failed = errors.Join(failed, err)
				if s.of(d) >= l.threshold {
					count(c.Name, d, nil)
					u.discards = true
				}
			}
			if c.State == runtime.Running {
				d, err := m.o.Meter.Deleted(ctx, c.Cgroup, f.dirs[0], f.has(m.o.Dirs.Containers))
				count(c.Name, d, ignoreGone(err))
			}
		}
		for _, dir := range podworker.FilledDirs(m.o.Dirs.Pods, m.o.Dirs.Logs, u.pod) {
			add(dir.Root, dir.Path, dir.Container)
		}
		for _, v := range u.pod.Spec.Volumes {
			if v.EmptyDir != nil && v.EmptyDir.Medium != corev1.StorageMediumMemory {
				add(m.o.Dirs.EmptyDirs, beneath.Join(m.o.Dirs.EmptyDirs, string(u.pod.UID), v.Name), "")
			}
		}
		return failed
	})
}

func containerStatuses(pod *corev1.Pod) []corev1.ContainerStatus {
	return slices.Concat(pod.Status.InitContainerStatuses, pod.Status.ContainerStatuses, pod.Status.EphemeralContainerStatuses)
}

// explain says who uses a file system, and what an administrator can do.
func (m *Monitor) explain(ctx context.Context, f filesystem, s signal, l level, pods int64) string {
	_, rest, err := f.read(s)
	if err != nil {
		return err.Error()
	}
	amount := func(n int64) string { return fmt.Sprintf("%d inodes", n) }
	if s == diskAvailable {
		amount = func(n int64) string { return fmt.Sprintf("%d MiB", n>>20) }
	}
	var parts []string
	add := func(n int64, who string, err error) {
		rest -= n
		if err == nil {
			parts = append(parts, amount(n)+" by "+who)
		}
	}
	add(pods, "pods", nil)
	if dir := m.node.Instances.LayersDir(); dir != "" && f.has(m.o.Dirs.Containers) {
		d, err := m.node.Disks.Usage(ctx, dir, 0)
		add(s.of(d), "the containers of Compose services, also stopped ones (`wherry compose down` removes them)", err)
	}
	if f.has(m.o.Dirs.Images) {
		d, err := m.node.Disks.Usage(ctx, m.o.Dirs.Images, 0)
		add(s.of(d), "images that are in use or imported (`wherry image list`)", err)
	}
	if f.has(m.o.Dirs.Volumes) && s == diskAvailable {
		live, err := m.node.Local.Images.List()
		deleted, trashErr := m.node.Local.Trash.List()
		add(local.SizeOf(live)+local.SizeOf(deleted), "volumes (`wherry volume list`)", errors.Join(err, trashErr))
		if snapshots, err := m.node.Local.Snapshots.List(); len(snapshots) > 0 {
			var size int64
			for _, snapshot := range snapshots {
				size += snapshot.Size
			}
			add(size, "snapshots (`wherry get volumesnapshots -A`)", err)
		}
	}
	add(max(rest, 0), "other files of the machine, including hostPath volumes (`du -x`)", nil)
	dir := f.dirs[0]
	if dir != m.o.Dirs.Logs {
		dir = filepath.Dir(dir) // the data directory
	}
	return fmt.Sprintf("the file system of %s has %s free and needs %s. Nothing is left to collect, and no eviction would help. In use: %s",
		dir, amount(l.available), amount(l.threshold), strings.Join(parts, ", "))
}
