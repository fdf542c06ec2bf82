package sandbox

import (
	"cmp"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/sys/unix"
)

const (
	// newRoot is where the root directory is assembled: a directory that every machine has and no sandbox needs.
	newRoot     = "/sys"
	programFile = "/program"
	// shared lists what a sandbox may read of the machine: programs, and the files for name resolution and TLS.
	shared = "/usr /bin /lib /lib64 /dev/null /dev/urandom /etc/ld.so.cache /etc/resolv.conf /etc/hosts " +
		"/etc/ssl/certs /etc/pki/tls/certs /etc/pki/ca-trust /var/lib/ca-certificates"
	restricted = unix.MS_NOSUID | unix.MS_NODEV | unix.MS_NOEXEC
)

// enter moves the calling thread into the sandbox, and returns a reference to GateFile.
func (c Command) enter(program string) (*os.File, error) {
	for _, step := range []func() error{
		func() error { return unix.Unshare(unix.CLONE_NEWNS | unix.CLONE_NEWUTS | unix.CLONE_NEWIPC) },
		func() error { return unix.Mount("", "/", "", unix.MS_REC|unix.MS_PRIVATE, "") },
		func() error { return unix.Mount("sandbox", newRoot, "tmpfs", restricted, "size=256m,mode=700") },
		func() error { return bind(program, programFile, unix.MS_RDONLY) },
		c.populate,
		c.mountVolume,
		func() error { return unix.Chdir(newRoot) },
		func() error { return unix.PivotRoot(".", ".") },
		func() error { return unix.Unmount(".", unix.MNT_DETACH) },
		func() error { return unix.Sethostname([]byte("wherry")) }, // restic finds the previous backup by this name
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
	err := errors.Join(os.Mkdir(newRoot+"/tmp", 0o700), create("/etc/passwd", "root:x:0:0::/:/bin/false\n"))
	for name, text := range c.Files {
		err = errors.Join(err, create(name, text))
	}
	if c.Cache != "" {
		err = errors.Join(err, bind(c.Cache, Cache, restricted))
	}
	return err
}

func create(name, text string) error {
	return cmp.Or(os.MkdirAll(filepath.Dir(newRoot+name), 0o700), os.WriteFile(newRoot+name, []byte(text), 0o600))
}

func bind(from, to string, flags uintptr) error {
	info, err := os.Stat(from)
	if err == nil && info.IsDir() {
		err = os.MkdirAll(newRoot+to, 0o700)
	} else if err == nil {
		err = create(to, "")
	}
	if err == nil {
		err = unix.Mount(from, newRoot+to, "", unix.MS_BIND, "")
	}
	if err == nil {
		err = unix.Mount("", newRoot+to, "", unix.MS_BIND|unix.MS_REMOUNT|unix.MS_NOSUID|flags, "")
	}
	return os.NewSyscallError("mount "+from, err)
}

// mountVolume shares the file system with the device's other mounts, whose mode it therefore has to match.
func (c Command) mountVolume() error {
	if c.Device == "" {
		return nil
	}
	if err := os.Mkdir(newRoot+Data, 0o700); err != nil {
		return err
	}
	err := unix.Mount(c.Device, newRoot+Data, "ext4", restricted, "")
	if errors.Is(err, unix.EBUSY) {
		err = unix.Mount(c.Device, newRoot+Data, "ext4", restricted|unix.MS_RDONLY, "")
	}
	if err == nil && !c.Writable {
		err = unix.Mount("", newRoot+Data, "", unix.MS_BIND|unix.MS_REMOUNT|restricted|unix.MS_RDONLY, "")
	}
	return os.NewSyscallError("mount "+c.Device, err)
}

// dropCapabilities limits the programs that the thread starts. CAP_DAC_READ_SEARCH would open files outside the sandbox.
func (c Command) dropCapabilities() error {
	needed := []uintptr{unix.CAP_DAC_OVERRIDE, unix.CAP_FOWNER}
	if c.Writable {
		needed = append(needed, unix.CAP_CHOWN, unix.CAP_FSETID, unix.CAP_MKNOD, unix.CAP_SETFCAP)
	}
	for n := range uintptr(64) {
		if slices.Contains(needed, n) {
			continue
		}
		if err := unix.Prctl(unix.PR_CAPBSET_DROP, n, 0, 0, 0); err != nil && !errors.Is(err, unix.EINVAL) { // no such capability
			return os.NewSyscallError("drop a capability", err)
		}
	}
	header, sets := unix.CapUserHeader{Version: unix.LINUX_CAPABILITY_VERSION_3}, [2]unix.CapUserData{}
	if err := unix.Capget(&header, &sets[0]); err != nil {
		return os.NewSyscallError("capget", err)
	}
	sets[0].Inheritable, sets[1].Inheritable = 0, 0
	return cmp.Or(unix.Capset(&header, &sets[0]), unix.Prctl(unix.PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0))
}
