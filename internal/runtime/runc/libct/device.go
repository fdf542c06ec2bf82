//go:build cgo && seccomp

package libct

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/opencontainers/runtime-spec/specs-go"
	"golang.org/x/sys/unix"

	"github.com/wherry-project/wherry/internal/runtime"
	"github.com/wherry-project/wherry/internal/runtime/shim"
)

// addDevices adds the configured devices of the host to a container; a privileged container also gets
// those that hostDevices lists.
func addDevices(spec *specs.Spec, cfg runtime.ContainerConfig) error {
	wanted := cfg.Devices
	if cfg.Privileged {
		all, err := hostDevices()
		if err != nil {
			return fmt.Errorf("list the host's devices: %w", err)
		}
		wanted = slices.Concat(wanted, slices.DeleteFunc(all, func(d runtime.Device) bool {
			return slices.ContainsFunc(cfg.Devices, func(c runtime.Device) bool { return cmp.Or(c.Target, c.Source) == d.Source })
		}))
	}
	for i, d := range wanted {
		target := d.Target
		access := d.Access
		target = cmp.Or(target, d.Source)
		access = cmp.Or(access, "rwm")
		var st unix.Stat_t
		if err := unix.Stat(d.Source, &st); err != nil {
			if i >= len(cfg.Devices) && errors.Is(err, unix.ENOENT) {
				continue // removed since it was listed
			}
			return shim.Errorf(shim.KindInvalid, "device %s: %v", d.Source, err)
		}
		kind, ok := map[uint32]string{unix.S_IFBLK: "b", unix.S_IFCHR: "c", unix.S_IFIFO: "p"}[st.Mode&unix.S_IFMT]
		if !ok {
			return shim.Errorf(shim.KindInvalid, "%s is not a device", d.Source)
		}
		major := int64(unix.Major(st.Rdev))
		minor := int64(unix.Minor(st.Rdev))
		mode := os.FileMode(st.Mode & 0o7777)
		spec.Linux.Devices = append(spec.Linux.Devices, specs.LinuxDevice{
			Path: target, Type: kind, Major: major, Minor: minor, FileMode: &mode, UID: &st.Uid, GID: &st.Gid,
		})
		if kind != "p" {
			spec.Linux.Resources.Devices = append(spec.Linux.Resources.Devices,
				specs.LinuxDeviceCgroup{Allow: true, Type: kind, Major: &major, Minor: &minor, Access: access})
		}
	}
	return nil
}

// isTerminal reports whether a path in /dev names a terminal of the host.
func isTerminal(path string) bool {
	return path == "/dev/console" || path == "/dev/ptmx" || strings.HasPrefix(path, "/dev/tty")
}

// hostDevices lists the device nodes in /dev, except terminals and the devices that every container
// already has.
func hostDevices() ([]runtime.Device, error) {
	var found []runtime.Device
	err := filepath.WalkDir("/dev", func(path string, d fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return nil //nolint:nilerr // removed meanwhile
		case d.IsDir():
			switch path {
			case "/dev/pts", "/dev/shm", "/dev/fd", "/dev/mqueue", "/dev/.lxc", "/dev/.lxd-mounts", "/dev/.udev":
				return fs.SkipDir
			}
		case d.Type()&fs.ModeDevice != 0 && !isTerminal(path):
			found = append(found, runtime.Device{Source: path})
		}
		return nil
	})
	return found, err
}
