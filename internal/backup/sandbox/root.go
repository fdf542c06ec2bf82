package sandbox

import (
	"errors"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/sys/unix"
)

const (
	// newRoot is where the root directory is assembled: a directory that every machine has and no sandbox
	// needs.
	newRoot     = "/sys"
	programFile = "/program"
	// shared lists what a sandbox may read of the machine: programs, and the files for name resolution and
	// TLS.
	shared = "/usr /bin /lib /lib64 /dev/null /dev/urandom /etc/ld.so.cache /etc/resolv.conf /etc/hosts " +
		"/etc/ssl/certs /etc/pki/tls/certs /etc/pki/ca-trust /var/lib/ca-certificates"
	restricted = unix.MS_NOSUID | unix.MS_NODEV | unix.MS_NOEXEC
	// volumeFlags keep a program within the volume, although pods may replace its directories by links.
	volumeFlags = restricted | unix.MS_NOSYMFOLLOW
	// stNoSymFollow is ST_NOSYMFOLLOW of statfs(2).
	stNoSymFollow = 0x2000
	// hostname is the name by which restic finds the previous backup.
	hostname = "wherry"
)

// enter moves the calling thread into the sandbox, and returns a reference to GateFile.
func (c Command) enter(program string) (*os.File, error) {
	attach := c.mountDevice
	if dir := c.Volume.Directory; dir != nil { // the kernel clones only the mounts of the thread's present namespace
		clone, err := unix.OpenTree(int(dir.Fd()), "", unix.AT_EMPTY_PATH|unix.OPEN_TREE_CLONE|unix.OPEN_TREE_CLOEXEC)
		if err != nil {
			return nil, os.NewSyscallError("open_tree", err)
		}
		defer unix.Close(clone)
		attach = func() error { return mountClone(clone) }
	}
	for _, step := range []func() error{
		func() error { return unix.Unshare(unix.CLONE_NEWNS | unix.CLONE_NEWUTS | unix.CLONE_NEWIPC) },
		func() error { return unix.Mount("", "/", "", unix.MS_REC|unix.MS_PRIVATE, "") },
		func() error { return unix.Mount("sandbox", newRoot, "tmpfs", restricted, "size=256m,mode=700") },
		func() error { return bind(program, programFile, unix.MS_RDONLY) },
		c.populate,
		func() error { return c.mountVolume(attach) },
		func() error { return unix.Chdir(newRoot) },
		func() error { return unix.PivotRoot(".", ".") },
		func() error { return unix.Unmount(".", unix.MNT_DETACH) },
		func() error { return unix.Sethostname([]byte(hostname)) },
		func() error { return unix.Mkfifo(GateFile, 0o600) },
		c.dropCapabilities,
	} {
		if err := step(); err != nil {
			return nil, err
		}
	}
	return os.OpenFile(GateFile, unix.O_PATH, 0)
}

// populate adds everything but the program and the volume.
func (c Command) populate() error {
	for name := range strings.FieldsSeq(shared) {
		if err := bind(name, name, unix.MS_RDONLY); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	if err := os.Mkdir(newRoot+"/tmp", 0o700); err != nil {
		return err
	}
	files := map[string]string{"/etc/passwd": "root:x:0:0::/:/bin/false\n"}
	maps.Copy(files, c.Files)
	for name, text := range files {
		if err := create(name, text); err != nil {
			return err
		}
	}
	if c.Cache == "" {
		return nil
	}
	return bind(c.Cache, Cache, restricted)
}

// create writes a file of the sandbox.
func create(name, text string) error {
	if err := os.MkdirAll(filepath.Dir(newRoot+name), 0o700); err != nil {
		return err
	}
	return os.WriteFile(newRoot+name, []byte(text), 0o600)
}

// bind mounts a file or a directory of the machine in the sandbox.
func bind(from, to string, flags uintptr) error {
	err := createMountPoint(from, to)
	if err == nil {
		err = unix.Mount(from, newRoot+to, "", unix.MS_BIND, "")
	}
	if err == nil {
		err = unix.Mount("", newRoot+to, "", unix.MS_BIND|unix.MS_REMOUNT|unix.MS_NOSUID|flags, "")
	}
	return os.NewSyscallError("mount "+from, err)
}

func createMountPoint(from, to string) error {
	info, err := os.Stat(from)
	if err != nil {
		return err
	}
	if info.IsDir() {
		return os.MkdirAll(newRoot+to, 0o700)
	}
	return create(to, "")
}

// mountDevice shares the file system with the device's other mounts, whose mode it therefore has to match.
func (c Command) mountDevice() error {
	err := unix.Mount(c.Volume.Device, newRoot+Data, "ext4", volumeFlags, "")
	if errors.Is(err, unix.EBUSY) {
		err = unix.Mount(c.Volume.Device, newRoot+Data, "ext4", volumeFlags|unix.MS_RDONLY, "")
	}
	return os.NewSyscallError("mount "+c.Volume.Device, err)
}

// mountClone attaches a detached mount, and keeps the machine's later mounts from appearing in it.
func mountClone(clone int) error {
	if err := unix.MoveMount(clone, "", unix.AT_FDCWD, newRoot+Data, unix.MOVE_MOUNT_F_EMPTY_PATH); err != nil {
		return os.NewSyscallError("move_mount", err)
	}
	return os.NewSyscallError("make the volume private", unix.Mount("", newRoot+Data, "", unix.MS_PRIVATE, ""))
}

// mountVolume lets attach mount the volume, and restricts that mount.
func (c Command) mountVolume(attach func() error) error {
	if c.Volume == (Volume{}) {
		return nil
	}
	if err := os.Mkdir(newRoot+Data, 0o700); err != nil {
		return err
	}
	if err := attach(); err != nil {
		return err
	}
	flags := uintptr(unix.MS_BIND | unix.MS_REMOUNT | volumeFlags)
	if !c.Writable {
		flags |= unix.MS_RDONLY
	}
	if err := unix.Mount("", newRoot+Data, "", flags, ""); err != nil {
		return os.NewSyscallError("restrict the volume", err)
	}
	var st unix.Statfs_t
	if err := unix.Statfs(newRoot+Data, &st); err != nil {
		return os.NewSyscallError("statfs", err)
	}
	if st.Flags&stNoSymFollow == 0 { // older kernels ignore the flag
		return errors.New("the kernel lacks the mount option nosymfollow: upgrade to Linux 5.10 or later")
	}
	return nil
}

// dropCapabilities limits the programs that the thread starts. CAP_DAC_READ_SEARCH would open files outside
// the sandbox.
func (c Command) dropCapabilities() error {
	needed := []uintptr{unix.CAP_DAC_OVERRIDE, unix.CAP_FOWNER}
	if c.Writable {
		needed = append(needed, unix.CAP_CHOWN, unix.CAP_FSETID, unix.CAP_MKNOD, unix.CAP_SETFCAP)
	}
	for n := range uintptr(64) {
		if slices.Contains(needed, n) {
			continue
		}
		err := unix.Prctl(unix.PR_CAPBSET_DROP, n, 0, 0, 0)
		if err != nil && !errors.Is(err, unix.EINVAL) { // no such capability
			return os.NewSyscallError("drop a capability", err)
		}
	}
	if err := clearInheritable(); err != nil {
		return err
	}
	return os.NewSyscallError("set no_new_privs", unix.Prctl(unix.PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0))
}

func clearInheritable() error {
	header := unix.CapUserHeader{Version: unix.LINUX_CAPABILITY_VERSION_3}
	var sets [2]unix.CapUserData
	if err := unix.Capget(&header, &sets[0]); err != nil {
		return os.NewSyscallError("capget", err)
	}
	for i := range sets {
		sets[i].Inheritable = 0
	}
	return os.NewSyscallError("capset", unix.Capset(&header, &sets[0]))
}
