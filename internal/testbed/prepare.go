package testbed

import (
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"syscall"
	"time"

	"github.com/moby/sys/mountinfo"
	"golang.org/x/sys/unix"
)

// File descriptors passed to a host's init.
const (
	fdSpec    = 3 // hostSpec as JSON, read again by the second stage
	fdControl = 4 // listening socket of the control protocol
	fdReady   = 5 // the starter reads "ready" or an error message from it
)

// hostArg0 marks a process as a host's init.
const hostArg0 = "wherry-testbed-host"

// hostSpec is the configuration of a host's init.
type hostSpec struct {
	Name        string      `json:"name"`
	MachineID   string      `json:"machineID"`
	Disk        string      `json:"disk"` // hosts/NAME of the testbed's directory
	FileSystem  string      `json:"fileSystem"`
	HostsFile   string      `json:"hostsFile"`
	Path        string      `json:"path"` // PATH in the host
	Cgroup      string      `json:"cgroup"`
	Hierarchies []hierarchy `json:"hierarchies"`
}

// IsHost reports whether this process was started as the init of a host.
func IsHost(args []string) bool { return len(args) > 0 && args[0] == hostArg0 }

// Host is the main function of a host's init. It does not return while the host is on. The first
// stage, on its own thread, sets up the host's mount and cgroup namespaces and executes the program
// again, so that all threads of the second stage are in them.
func Host(args []string) error {
	ready := os.NewFile(fdReady, "ready")
	var spec hostSpec
	b := make([]byte, 1<<20)
	n, err := unix.Pread(fdSpec, b, 0) // not os.File: its finalizer would close the descriptor that the second stage needs
	if err == nil {
		err = json.Unmarshal(b[:n], &spec)
	}
	if err == nil && os.Getpid() != 1 {
		err = errors.New("a host's init must be process 1 of its PID namespace; `wherry testbed up` starts it")
	}
	if err == nil && len(args) == 3 && args[2] == "serve" {
		return serveHost(spec, os.NewFile(fdControl, "control"), ready)
	}
	if err == nil {
		runtime.LockOSThread()
		err = prepare(spec)
	}
	if err == nil {
		err = syscall.Exec("/proc/self/exe", []string{hostArg0, args[1], "serve"}, hostEnv(spec.Path))
	}
	err = fmt.Errorf("host %s: %w", spec.Name, err)
	fmt.Fprint(ready, err)
	return err
}

func hostEnv(path string, more ...string) []string {
	return append([]string{"PATH=" + path, "HOME=/root", "USER=root", "LANG=C.UTF-8"}, more...)
}

// prepare sets up the host. It runs on a locked thread of process 1, in new mount, UTS, IPC,
// network and PID namespaces and in the host's cgroup.
func prepare(s hostSpec) error {
	if err := ownCgroup(s); err != nil {
		return err
	}
	if err := unix.Mount("", "/", "", unix.MS_REC|unix.MS_PRIVATE, ""); err != nil {
		return fmt.Errorf("set the propagation of mounts to private: %w", err)
	}
	if err := unmountNamespacePins(); err != nil {
		return err
	}
	if err := kernelMounts(s); err != nil {
		return err
	}
	if err := diskMounts(s.Disk, s.FileSystem); err != nil {
		return err
	}
	if err := ownHome(); err != nil {
		return err
	}
	if err := files(s); err != nil {
		return err
	}
	if err := unix.Sethostname([]byte(s.Name)); err != nil {
		return fmt.Errorf("set host name: %w", err)
	}
	// As under systemd, later mounts propagate to copies of the namespace.
	if err := unix.Mount("", "/", "", unix.MS_REC|unix.MS_SHARED, ""); err != nil {
		return fmt.Errorf("share mounts within the host: %w", err)
	}
	return os.Chdir("/")
}

// ownCgroup makes the host's cgroup the root of its cgroup namespace, then moves the process to a
// leaf, because a v2 cgroup may not have both processes and controllers enabled for its children.
func ownCgroup(s hostSpec) error {
	if err := unix.Unshare(unix.CLONE_NEWCGROUP); err != nil {
		return fmt.Errorf("unshare cgroup namespace: %w", err)
	}
	for _, h := range s.Hierarchies {
		dir := filepath.Join(h.Mount, s.Cgroup)
		if err := os.WriteFile(filepath.Join(dir, initCgroup, "cgroup.procs"), []byte("0"), 0); err != nil {
			return fmt.Errorf("enter cgroup: %w", err)
		}
		if h.V2 {
			delegate(dir)
		}
	}
	return nil
}

// unmountNamespacePins unmounts the pins of network namespaces in this host's mount namespace.
// Otherwise the switches of this and other testbeds would live as long as the host.
func unmountNamespacePins() error {
	pins, err := mountinfo.GetMounts(mountinfo.FSTypeFilter("nsfs"))
	if err != nil {
		return err
	}
	for _, m := range pins {
		if err := detach(m.Mountpoint); err != nil {
			return err
		}
	}
	return nil
}

// detach unmounts all mounts at a path and below it.
func detach(path string) error {
	for {
		err := unix.Unmount(path, unix.MNT_DETACH)
		if errors.Is(err, unix.EINVAL) || errors.Is(err, unix.ENOENT) { // not a mount point
			return nil
		} else if err != nil {
			return fmt.Errorf("unmount %s: %w", path, err)
		}
	}
}

// mount creates the target directory and mounts on it.
func mount(source, target, kind string, flags uintptr, options string) error {
	if err := os.MkdirAll(target, 0o755); err != nil {
		return err
	}
	if err := unix.Mount(source, target, kind, flags, options); err != nil {
		return fmt.Errorf("mount %s at %s: %w", kind, target, err)
	}
	return nil
}

// kernelMounts mounts the file systems that reflect the new namespaces: /proc, /sys and the
// cgroups.
func kernelMounts(s hostSpec) error {
	const safe = unix.MS_NOSUID | unix.MS_NODEV | unix.MS_NOEXEC
	// Remove the machine's mounts first: a covered mount would still be listed in mountinfo, where
	// programs that look for cgroups would find the wrong mount.
	for _, old := range []string{"/sys", "/dev/shm", "/proc", "/run"} {
		if err := detach(old); err != nil {
			return err
		}
	}
	err := errors.Join(
		mount("proc", "/proc", "proc", safe, ""),
		mount("tmpfs", "/dev/shm", "tmpfs", unix.MS_NOSUID|unix.MS_NODEV, "mode=1777"),
		mount("sysfs", "/sys", "sysfs", safe, ""),
	)
	if err != nil {
		return err
	}
	// Hosts get no device-mapper, so that tests have the same results on every machine.
	if _, err := os.Stat("/dev/mapper"); err == nil {
		if err := mount("tmpfs", "/dev/mapper", "tmpfs", safe, "mode=755"); err != nil {
			return err
		}
	}
	for _, h := range s.Hierarchies {
		if h.V2 && h.Mount == "/sys/fs/cgroup" {
			return mount("cgroup2", h.Mount, "cgroup2", safe, "")
		}
	}
	if err := mount("tmpfs", "/sys/fs/cgroup", "tmpfs", safe, "mode=755"); err != nil {
		return err
	}
	for _, h := range s.Hierarchies {
		kind := "cgroup"
		if h.V2 {
			kind = "cgroup2"
		}
		if err := mount(kind, h.Mount, kind, safe, h.Options); err != nil {
			return err
		}
		if h.V2 {
			continue
		}
		// If one hierarchy has several controllers, link to it from the name of each.
		for c := range strings.SplitSeq(h.Options, ",") {
			isController := !strings.Contains(c, "=") && c != "none"
			if dir := filepath.Dir(h.Mount); isController && c != filepath.Base(h.Mount) {
				if err := os.Symlink(filepath.Base(h.Mount), filepath.Join(dir, c)); err != nil && !errors.Is(err, fs.ErrExist) {
					return err
				}
			}
		}
	}
	return nil
}

// diskMounts gives the host its own /run, and overlays on the machine's /etc and /var that keep the
// host's changes. The daemons' data directories are bind-mounted, because an overlay cannot be the
// upper layer of another overlay.
func diskMounts(dir, fileSystem string) error {
	disk, err := mountDisk(dir, fileSystem)
	if err != nil {
		return err
	}
	// Use a descriptor: /var, which may contain dir, is about to be covered.
	at, err := unix.Open(dir, unix.O_PATH|unix.O_DIRECTORY|unix.O_CLOEXEC, 0)
	if err != nil {
		return fmt.Errorf("open the host's directory %s: %w", dir, err)
	}
	defer unix.Close(at)
	base := fmt.Sprintf("/proc/self/fd/%d", at)
	disk = base + strings.TrimPrefix(disk, dir)
	if err := ownLayer(base, "etc"); err != nil {
		return err
	}
	if disk == base {
		err = ownLayer(base, "var")
	} else {
		err = ownVar(disk) // an overlay cannot be mounted on a full disk
	}
	if err != nil {
		return err
	}
	for target, source := range map[string]string{
		"/var/lib/wherry": disk + "/data", "/var/log/pods": disk + "/pods", "/var/log/wherry": base + "/log",
	} {
		if err := os.MkdirAll(source, 0o755); err != nil {
			return err
		}
		if err := mount(source, target, "bind", unix.MS_BIND, ""); err != nil {
			return err
		}
	}
	if err := mount("tmpfs", "/run", "tmpfs", unix.MS_NOSUID|unix.MS_NODEV, "mode=755"); err != nil {
		return err
	}
	return os.MkdirAll("/run/lock", 0o1777)
}

// ownLayer covers a top directory of the machine with an overlay that keeps the changes in dir.
func ownLayer(dir, top string) error {
	upper := dir + "/" + top
	if err := errors.Join(os.MkdirAll(upper, 0o755), os.MkdirAll(upper+".work", 0o755)); err != nil {
		return err
	}
	return overlay("/"+top, fmt.Sprintf("lowerdir=/%s,upperdir=%s,workdir=%s.work", top, upper, upper))
}

// ownVar replaces /var with a directory of the host's disk.
func ownVar(disk string) error {
	if err := os.MkdirAll(disk+"/var/tmp", 0o755); err != nil {
		return err
	}
	if err := os.Symlink("/run", disk+"/var/run"); err != nil && !errors.Is(err, fs.ErrExist) {
		return err
	}
	return mount(disk+"/var", "/var", "bind", unix.MS_BIND, "")
}

// overlay mounts an overlay. It retries for a moment, because the mount of a host that was just
// powered off may still hold the same directories.
func overlay(target, options string) error {
	for deadline := time.Now().Add(5 * time.Second); ; time.Sleep(5 * time.Millisecond) {
		err := mount("overlay", target, "overlay", 0, options)
		if err == nil || !errors.Is(err, unix.EBUSY) || time.Now().After(deadline) {
			return err
		}
	}
}

// ownHome gives the host its own /root, which shows the machine's current files except .kube.
func ownHome() error {
	real, err := unix.Open("/root", unix.O_PATH|unix.O_DIRECTORY|unix.O_CLOEXEC, 0)
	if err != nil {
		return err
	}
	defer unix.Close(real)
	base := fmt.Sprintf("/proc/self/fd/%d", real)
	entries, err := os.ReadDir(base)
	if err != nil {
		return err
	}
	if err := mount("tmpfs", "/root", "tmpfs", unix.MS_NOSUID|unix.MS_NODEV, "mode=700"); err != nil {
		return err
	}
	for _, e := range entries {
		from := filepath.Join(base, e.Name())
		to := filepath.Join("/root", e.Name())
		if e.Name() == ".kube" {
			continue
		}
		if e.Type()&fs.ModeSymlink != 0 {
			if link, err := os.Readlink(from); err == nil {
				err = os.Symlink(link, to)
				if err != nil {
					return err
				}
			}
			continue
		}
		if e.IsDir() {
			err = os.Mkdir(to, 0o755)
		} else {
			err = os.WriteFile(to, nil, 0o644)
		}
		if err == nil {
			err = unix.Mount(from, to, "", unix.MS_BIND|unix.MS_REC, "")
		}
		if err != nil && !errors.Is(err, fs.ErrNotExist) && !errors.Is(err, unix.ENOENT) { // removed in the meantime
			return fmt.Errorf("keep %s: %w", to, err)
		}
	}
	return os.Mkdir("/root/.kube", 0o700)
}

// files writes the files that identify a host.
func files(s hostSpec) error {
	for dir, mode := range map[string]os.FileMode{"/etc/wherry": 0o755, "/etc/wherry/kube": 0o700, "/run/testbed": 0o700} {
		if err := os.MkdirAll(dir, mode); err != nil {
			return err
		}
	}
	resolv := "# A testbed's host has no name server: names are in /etc/hosts.\n"
	if err := mount("/etc/wherry/kube", "/root/.kube", "bind", unix.MS_BIND, ""); err != nil {
		return err
	}
	err := errors.Join(
		writeFile("/etc/hosts", []byte(s.HostsFile), 0o644),
		writeFile("/etc/hostname", []byte(s.Name+"\n"), 0o644),
		writeFile("/etc/machine-id", []byte(s.MachineID+"\n"), 0o444),
		writeFile("/etc/resolv.conf", []byte(resolv), 0o644),
		writeFile("/run/testbed/boot_id", []byte(bootID()), 0o444),
	)
	if err != nil {
		return err
	}
	return unix.Mount("/run/testbed/boot_id", "/proc/sys/kernel/random/boot_id", "", unix.MS_BIND, "")
}

// bootID returns a new id for each power-on, as on a real machine.
func bootID() string {
	var b [16]byte
	_, _ = rand.Read(b[:]) // never fails
	b[6] = b[6]&0x0f | 0x40
	b[8] = b[8]&0x3f | 0x80
	return fmt.Sprintf("%x-%x-%x-%x-%x\n", b[:4], b[4:6], b[6:8], b[8:10], b[10:])
}
