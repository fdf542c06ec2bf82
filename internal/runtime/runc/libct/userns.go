//go:build cgo && seccomp

package libct

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/opencontainers/runc/libcontainer/configs"
	"github.com/opencontainers/runtime-spec/specs-go"
	"golang.org/x/sys/unix"

	"github.com/wherry-project/wherry/internal/base/beneath"
	"github.com/wherry-project/wherry/internal/runtime"
	"github.com/wherry-project/wherry/internal/runtime/shim"
)

// userNS is the user namespace of a pod. The zero value is the host's.
type userNS struct {
	first int // the host's ID of the pod's root
	fd    int
}

// openUserNS opens the user namespace that owns the pod's network namespace, if the container needs one.
func openUserNS(l *shim.Launch, cfg runtime.ContainerConfig) (userNS, error) {
	if cfg.FirstID == 0 {
		return userNS{}, nil
	}
	if sharesMounts(cfg.Mounts) {
		return userNS{}, shim.Errorf(shim.KindInvalid, "mounts cannot propagate from a user namespace to the node; %s", useHostUsers)
	}
	net, err := os.Open(l.NetNS)
	if err != nil {
		return userNS{}, err
	}
	defer net.Close()
	fd, err := unix.IoctlRetInt(int(net.Fd()), unix.NS_GET_USERNS)
	if err != nil {
		return userNS{}, fmt.Errorf("open the pod's user namespace: %w", err)
	}
	if owner, err := unix.IoctlGetUint32(fd, unix.NS_GET_OWNER_UID); err != nil {
		return userNS{}, fmt.Errorf("look at the pod's user namespace: %w", err)
	} else if owner != cfg.FirstID {
		return userNS{}, shim.Errorf(shim.KindInvalid, "the pod's network namespace does not belong to its user namespace; delete the pod")
	}
	return userNS{first: int(cfg.FirstID), fd: fd}, nil
}

const useHostUsers = "set hostUsers: true in the pod's spec"

// hostID returns the host's ID for an ID in the namespace. An ID that the namespace lacks counts as root.
func (u userNS) hostID(id uint32) int {
	if u.first != 0 && id >= runtime.IDs {
		return u.first
	}
	return u.first + int(id)
}

// mapLayers returns other paths of the layers, below dir, at which their files belong to the pod's users.
func (u userNS) mapLayers(dir string, layers []string) ([]string, error) {
	if u.first == 0 {
		return layers, nil
	}
	base := commonDir(layers)
	if err := u.bind(base, dir, 0, unix.MOUNT_ATTR_IDMAP); err != nil {
		return nil, err
	}
	mapped := make([]string, len(layers))
	for i, l := range layers {
		mapped[i] = beneath.Path(dir, strings.TrimPrefix(strings.TrimPrefix(l, base), "/"))
	}
	return mapped, nil
}

// bind mounts source at target, which it creates if necessary. recursive is 0 or AT_RECURSIVE; the attributes are only for the topmost mount.
func (u userNS) bind(source, target string, recursive uint, attributes uint64) error {
	tree, err := unix.OpenTree(unix.AT_FDCWD, source, unix.OPEN_TREE_CLONE|unix.OPEN_TREE_CLOEXEC|recursive)
	if err != nil {
		return &os.PathError{Op: "open_tree", Path: source, Err: err}
	}
	defer unix.Close(tree)
	err = unix.MountSetattr(tree, "", unix.AT_EMPTY_PATH, &unix.MountAttr{Attr_set: attributes, Userns_fd: uint64(u.fd)})
	if errors.Is(err, unix.EINVAL) {
		return shim.Errorf(shim.KindInvalid, "the file system of %s has no id-mapped mounts on this kernel; %s", source, useHostUsers)
	} else if err != nil {
		return &os.PathError{Op: "mount_setattr", Path: source, Err: err}
	}
	return attach(tree, target)
}

// attach mounts a detached tree at target, which it creates if necessary.
func attach(tree int, target string) (err error) {
	var st unix.Stat_t
	if err := unix.Fstat(tree, &st); err != nil {
		return err
	}
	if st.Mode&unix.S_IFMT == unix.S_IFDIR {
		err = os.MkdirAll(target, 0o755)
	} else {
		err = os.WriteFile(target, nil, 0o644)
	}
	if err != nil {
		return err
	}
	return os.NewSyscallError("move_mount", unix.MoveMount(tree, "", unix.AT_FDCWD, target, unix.MOVE_MOUNT_F_EMPTY_PATH))
}

// A container's init cannot enter Wherry's directories. So podrun, in its own mount namespace, shows the root file system at
// stagedRoot, and the sources of mounts below stage. Both exist on every machine, and have nothing that podrun needs. The
// root's path must also exist on the host, because libcontainer starts each exec in that directory.
const (
	stagedRoot = "/proc/bus"
	stage      = "/proc/fs"
)

// confine changes the spec for the user namespace, and prepares its mounts below stage.
//
// libcontainer could map the IDs of mounts itself, but would make them read-only inside the user namespace, where
// CAP_SYS_ADMIN can undo that. The kernel locks the flags that a mount had before. All mounts but the host's devices
// get nodev: the pod's root owns the device files in its image and its volumes, and a privileged container's cgroup
// allows every device.
func (u userNS) confine(spec *specs.Spec, l *shim.Launch, cfg runtime.ContainerConfig) error {
	if u.first == 0 {
		return nil
	}
	mapping := []specs.LinuxIDMapping{{HostID: cfg.FirstID, Size: runtime.IDs}}
	spec.Linux.UIDMappings = mapping
	spec.Linux.GIDMappings = mapping
	spec.Linux.Namespaces = append(spec.Linux.Namespaces, specs.LinuxNamespace{Type: specs.UserNamespace})
	if err := unix.Mount("stage", stage, "tmpfs", 0, "mode=755"); err != nil {
		return fmt.Errorf("mount a tmpfs at %s: %w", stage, err)
	}
	if err := u.bind(spec.Root.Path, stagedRoot, 0, unix.MOUNT_ATTR_NODEV); err != nil {
		return err
	}
	spec.Root.Path = stagedRoot
	if err := u.coverTun(); err != nil {
		return fmt.Errorf("prepare %s for the user namespace: %w", tunPath, err)
	}
	for i := range spec.Mounts {
		m := &spec.Mounts[i]
		if err := u.stageMount(m, beneath.Join(stage, strconv.Itoa(i)), l, cfg); err != nil {
			return fmt.Errorf("mount %s: %w", m.Destination, err)
		}
	}
	return nil
}

const tunPath = "/dev/net/tun"

// coverTun covers tunPath, in podrun's own mount namespace, with a device file that all of the pod's users can open. So a
// container that gets the device can use it whatever its mode is on the host. The device needs no protection by a mode, since
// the kernel demands CAP_NET_ADMIN in the network namespace. Other devices keep the host's owner and mode.
func (u userNS) coverTun() error {
	info, err := os.Lstat(tunPath)
	switch {
	case errors.Is(err, os.ErrNotExist):
		return nil
	case err != nil:
		return err
	case info.Mode()&os.ModeCharDevice == 0:
		return nil
	}
	const major, minor = 10, 200
	file := filepath.Join(stage, "tun")
	if err := unix.Mknod(file, unix.S_IFCHR, int(unix.Mkdev(major, minor))); err != nil {
		return os.NewSyscallError("mknod", err)
	}
	if err := errors.Join(os.Chown(file, u.first, u.first), os.Chmod(file, 0o666)); err != nil {
		return err
	}
	return os.NewSyscallError("mount", unix.Mount(file, tunPath, "", unix.MS_BIND, ""))
}

// stageMount prepares one mount at the path at.
func (u userNS) stageMount(m *specs.Mount, at string, l *shim.Launch, cfg runtime.ContainerConfig) error {
	switch {
	case m.Type == "proc" && l.SharedProc != "":
		m.Type = "bind"
		m.Source = l.SharedProc
		m.Options = []string{"rbind"}
	case m.Type == "proc", m.Type == "sysfs", m.Type == "mqueue":
		// A user namespace may mount proc and sysfs only if it sees an instance of which no part is covered. It may not
		// mount the message queues at all, because the pod's IPC namespace belongs to the host.
		if err := os.Mkdir(at, 0o755); err != nil {
			return err
		}
		err := unix.Mount(m.Source, at, m.Type, unix.MS_NOSUID|unix.MS_NODEV|unix.MS_NOEXEC, "")
		if m.Type == "mqueue" {
			m.Type = "bind"
			m.Source = at
			m.Options = []string{"rbind"}
		}
		return err
	case m.Type != "bind":
		return nil
	}
	attributes := uint64(unix.MOUNT_ATTR_NODEV)
	if isHostDevice(m.Source) {
		attributes = 0 // the device keeps the host's owner, so the pod can use it only if every user can
	} else if slices.ContainsFunc(cfg.Mounts, func(c runtime.Mount) bool { return c.Source == m.Source && !c.Shifted }) {
		attributes |= unix.MOUNT_ATTR_IDMAP
	}
	if slices.Contains(m.Options, "ro") {
		attributes |= unix.MOUNT_ATTR_RDONLY
	}
	if err := u.bind(m.Source, at, unix.AT_RECURSIVE, attributes); err != nil {
		return err
	}
	m.Source = at
	if slices.Contains(m.Options, "rro") {
		return unix.MountSetattr(unix.AT_FDCWD, at, unix.AT_RECURSIVE, &unix.MountAttr{Attr_set: unix.MOUNT_ATTR_RDONLY})
	}
	return nil
}

// isHostDevice reports whether a path names a device file in the host's /dev. A pod may have created device files elsewhere.
func isHostDevice(path string) bool {
	path, err := filepath.EvalSymlinks(path)
	if err != nil || !strings.HasPrefix(path, "/dev/") || strings.HasPrefix(path, "/dev/shm/") {
		return false
	}
	info, err := os.Lstat(path)
	return err == nil && info.Mode()&os.ModeDevice != 0
}

// join makes the container join the namespace. With the path in the spec, libcontainer would start two processes to read
// the mappings.
func (u userNS) join(config *configs.Config) {
	if u.first != 0 {
		config.Namespaces.Add(configs.NEWUSER, fmt.Sprintf("/proc/%d/fd/%d", os.Getpid(), u.fd))
	}
}

// openDir opens a directory of the root file system with O_PATH, and creates what is missing for the pod's root. It follows no link,
// because another container may hold a descriptor of a retained layer's former mount, and so change the files meanwhile.
func (u userNS) openDir(rootfs, dir string) (int, error) {
	const flags = unix.O_PATH | unix.O_DIRECTORY | unix.O_CLOEXEC
	fd, err := unix.Open(rootfs, flags, 0)
	if err != nil {
		return -1, &os.PathError{Op: "open", Path: rootfs, Err: err}
	}
	for _, name := range strings.FieldsFunc(dir, func(r rune) bool { return r == '/' }) {
		parent := fd
		if err = u.mkdirAt(parent, name); err == nil {
			fd, err = unix.Openat(parent, name, flags|unix.O_NOFOLLOW, 0)
		}
		unix.Close(parent)
		if err != nil {
			return -1, &os.PathError{Op: "mkdir", Path: dir, Err: err}
		}
	}
	return fd, nil
}

func (u userNS) mkdirAt(parent int, name string) error {
	err := unix.Mkdirat(parent, name, 0o755)
	switch {
	case errors.Is(err, unix.EEXIST):
		return nil
	case err != nil || u.first == 0:
		return err
	default:
		return unix.Fchownat(parent, name, u.first, u.first, unix.AT_SYMLINK_NOFOLLOW)
	}
}

// handOverStreams checks that the user namespace has the IDs of a program, and gives the program its pipes, so that it can
// open /dev/stdout. The container's init does so only on the host.
func handOverStreams(first uint32, id identity) error {
	if first == 0 {
		return nil
	}
	if most := max(id.uid, id.gid, slices.Max(id.groups)); most >= runtime.IDs {
		return shim.Errorf(shim.KindInvalid, "the pod's user namespace has no ID %d; use users and groups below %d, or %s",
			most, runtime.IDs, useHostUsers)
	}
	for fd := range 3 {
		var st unix.Stat_t
		err := unix.Fstat(fd, &st)
		if err == nil && st.Mode&unix.S_IFMT == unix.S_IFIFO {
			err = unix.Fchown(fd, int(first)+id.uid, int(first)+id.gid)
		}
		if err != nil {
			return fmt.Errorf("change the owner of the program's streams: %w", err)
		}
	}
	return nil
}
