// Package mounts finds and detaches the mounts below a directory, and makes restricted mounts.
package mounts

import (
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"

	"github.com/moby/sys/mountinfo"
	"golang.org/x/sys/unix"
)

// Below lists the mount points at the directories and below them, newest first.
func Below(dirs ...string) ([]string, error) {
	var prefixes, points []string
	for _, dir := range dirs {
		// The kernel lists resolved paths.
		if parent, err := filepath.EvalSymlinks(filepath.Dir(dir)); err == nil {
			dir = filepath.Join(parent, filepath.Base(dir))
		}
		prefixes = append(prefixes, dir+"/")
	}
	found, err := mountinfo.GetMounts(func(m *mountinfo.Info) (skip, stop bool) { // so that the whole table is never in memory
		return !slices.ContainsFunc(prefixes, func(p string) bool { return strings.HasPrefix(m.Mountpoint+"/", p) }), false
	})
	for _, m := range slices.Backward(found) {
		points = append(points, m.Mountpoint)
	}
	return points, err
}

// Detach unmounts everything at the directories and below them. After it has succeeded, removing the
// directories cannot delete files of another mount.
func Detach(dirs ...string) error {
	points, err := Below(dirs...)
	if err != nil || len(points) == 0 {
		return err
	}
	for _, p := range points {
		err := unix.Unmount(p, unix.MNT_DETACH|unix.UMOUNT_NOFOLLOW)
		if err != nil && !errors.Is(err, unix.EINVAL) && !errors.Is(err, unix.ENOENT) {
			return fmt.Errorf("unmount %s: %w", p, err)
		}
	}
	if points, err = Below(dirs...); err == nil && len(points) > 0 {
		err = fmt.Errorf("%s is still mounted", points[0])
	}
	return err
}
