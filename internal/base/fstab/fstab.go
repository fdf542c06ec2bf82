// Package fstab finds out whether the disk of a path is mounted. It knows the mount points of /etc/fstab and of systemd's mount
// units.
package fstab

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/moby/sys/mountinfo"

	"github.com/wherry-project/wherry/internal/base/messages"
)

// Check returns a [messages.MissingDisk] if a path is at or below a mount point at which nothing is mounted, or leads there by a
// symbolic link. The path need not exist. For an automount point, Check waits as long as systemd waits for the disk.
func Check(path string) error { return check("/", path) }

// check reads the mount points from the files below root.
func check(root, path string) error {
	if !filepath.IsAbs(path) {
		return nil
	}
	disks, err := declared(root)
	if err != nil || len(disks) == 0 {
		return err
	}
	table, err := mountinfo.GetMounts(nil)
	if err != nil {
		return fmt.Errorf("find out which disks are mounted: %w", err)
	}
	types := map[string]string{} // of the topmost mounts
	for _, m := range table {
		types[m.Mountpoint] = m.FSType
	}
	disks = resolveMountPoints(disks, types)
	_, err = resolve(path, func(dir string) error {
		i := slices.IndexFunc(disks, func(d messages.MissingDisk) bool { return d.MountPoint == dir })
		if i < 0 || ensureMounted(dir, types[dir]) {
			return nil
		}
		return disks[i]
	})
	return err
}

const automount = "autofs"

// resolveMountPoints gives the mount points the names that the kernel lists. It looks only at local file systems that are not
// mounted on demand, because a file server that hangs must not delay the paths on other disks.
func resolveMountPoints(disks []messages.MissingDisk, types map[string]string) []messages.MissingDisk {
	stopAtServers := func(dir string) error {
		if kind, _, _ := strings.Cut(types[dir], "."); slices.Contains([]string{automount, "nfs", "nfs4", "cifs", "smb3", "fuse"}, kind) {
			return fs.SkipAll
		}
		return nil
	}
	for i, d := range disks {
		if types[d.MountPoint] != "" {
			continue
		}
		if resolved, err := resolve(d.MountPoint, stopAtServers); err == nil {
			disks[i].MountPoint = resolved
		}
	}
	return disks
}

// ensureMounted triggers an automount, and reports whether dir has its disk. kind is the type of the mount at dir, or "".
func ensureMounted(dir, kind string) bool {
	if kind != automount {
		return kind != ""
	}
	_, err := os.Stat(dir + "/.")
	return err == nil || errors.Is(err, fs.ErrPermission)
}

// maxLinks is the number of symbolic links that Linux follows in one path.
const maxLinks = 40

// resolve is like filepath.EvalSymlinks, but also follows links whose targets are missing. It calls visit before it looks at each
// element, and returns the first error of visit.
func resolve(path string, visit func(resolved string) error) (string, error) {
	resolved := "/"
	rest := strings.Split(path, "/")
	for links := 0; len(rest) > 0; {
		next := filepath.Join(resolved, rest[0])
		rest = rest[1:]
		if err := visit(next); err != nil {
			return "", err
		}
		target, err := os.Readlink(next)
		if err != nil || links == maxLinks { // no link, or an error that the path's user gets too
			resolved = next
			continue
		}
		links++
		if filepath.IsAbs(target) {
			resolved = "/"
		}
		rest = append(strings.Split(target, "/"), rest...)
	}
	return resolved, nil
}
