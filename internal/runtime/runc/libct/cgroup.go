//go:build cgo && seccomp

package libct

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"github.com/opencontainers/cgroups"
	"github.com/opencontainers/runtime-spec/specs-go"
	"golang.org/x/sys/unix"

	"github.com/wherry-project/wherry/internal/base/beneath"
	"github.com/wherry-project/wherry/internal/runtime/shim"
)

// cgroupTree mounts the container's cgroup of each v1 hierarchy below the container's directory, and returns the mount that
// puts them in place. libcontainer would mount the hierarchies one by one in the image, with checks of each path that take a
// fifth of the init's time. No part of these paths comes from the image.
func cgroupTree(l *shim.Launch, writable bool) (specs.Mount, error) {
	tree := filepath.Join(l.Dir, "cgroup")
	mount := specs.Mount{Destination: "/sys/fs/cgroup", Type: "bind", Source: tree, Options: []string{"rbind", "rprivate"}}
	hierarchies, err := cgroups.GetCgroupMounts(false)
	if err != nil {
		return mount, err
	}
	if err := os.Mkdir(tree, 0o755); err != nil {
		return mount, err
	}
	flags := uintptr(unix.MS_NOSUID | unix.MS_NODEV | unix.MS_NOEXEC)
	if err := unix.Mount("tmpfs", tree, "tmpfs", flags, "mode=755"); err != nil {
		return mount, fmt.Errorf("mount a tmpfs at %s: %w", tree, err)
	}
	if !writable {
		flags |= unix.MS_RDONLY
	}
	for _, h := range hierarchies {
		if !strings.HasPrefix(h.Mountpoint, "/sys/fs/cgroup/") { // the container has no cgroup there
			continue
		}
		if err := bindCgroup(tree, h.Mountpoint, l.Cgroup, flags); err != nil {
			return mount, fmt.Errorf("mount the container's cgroup in %s: %w", h.Mountpoint, err)
		}
	}
	return mount, nil
}

// bindCgroup creates a cgroup in a hierarchy, and mounts it in tree under the hierarchy's name.
func bindCgroup(tree, hierarchy, cgroup string, flags uintptr) error {
	name := filepath.Base(hierarchy)
	source := beneath.Path(hierarchy, cgroup)
	target := beneath.Join(tree, name)
	if err := os.Mkdir(source, 0o755); err != nil && !errors.Is(err, os.ErrExist) {
		return err
	}
	if err := os.Mkdir(target, 0o755); err != nil {
		return err
	}
	if err := unix.Mount(source, target, "", unix.MS_BIND, ""); err != nil {
		return err
	}
	if controllers := strings.Split(name, ","); len(controllers) > 1 { // such as cpu,cpuacct
		for _, c := range controllers {
			if err := os.Symlink(name, beneath.Join(tree, c)); err != nil {
				return err
			}
		}
	}
	return unix.Mount("", target, "", unix.MS_BIND|unix.MS_REMOUNT|flags, "")
}
