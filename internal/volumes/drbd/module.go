package drbd

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/wherry-project/wherry/internal/base/beneath"
	"github.com/wherry-project/wherry/internal/base/drbdversion"
)

// A machine's devices have the minors from 0 to Minors-1. A device listens on the port FirstPort plus its minor.
const (
	Minors    = 500
	FirstPort = 24300
)

// AllMinors is the minor with which Host.Watch reports that any device may have changed.
const AllMinors = -1

// Host is DRBD on one machine. Only Load and Watch load the module.
type Host interface {
	// Load makes DRBD ready for Format and Attach, or says why the machine cannot have replicas.
	Load(ctx context.Context) error
	// Available reports whether a new device could use a minor and its port.
	Available(minor int) bool
	// Device returns the device of a resource, which need not exist.
	Device(r Resource) Device
	// Path returns the block device of a minor, or "" if the device does not exist.
	Path(minor int) string
	// Status describes a device without starting a process. It never blocks.
	Status(minor int) (Status, error)
	// Tune prepares a promoted device for a file system on the block device top, which is the device or is stacked on it. Tune may
	// block while the device is suspended.
	Tune(minor int, top string) error
	// Watch is like [Device.Watch] for all devices.
	Watch(ctx context.Context, changed func(minor int)) error
}

// Resource has the fields of a [Kernel] that differ between the devices of a machine.
type Resource struct {
	Minor          int
	Data, Metadata string
	Lock           *os.File
}

// Status is what the users of a device need to know. The zero value is a device that does not exist.
type Status struct {
	Promoted, Suspended, UpToDate bool
	// Percent is the progress of a resync, or 0.
	Percent int
}

// Module is the kernel's [Host].
type Module struct {
	// Timeout is [Kernel.Timeout].
	Timeout time.Duration

	root string // the directory that has proc and sys; only tests set it
}

var _ Host = Module{}

// namePrefix and the minor are the name of a resource.
const namePrefix = "wherry-"

// CheckRelease returns an error if a release of Linux, as `uname -r` prints it, is too old for replicated volumes. Before Linux 6.0,
// a loop device with direct I/O ignores that its file is synchronous, so a power cut would lose acknowledged writes. On btrfs,
// Linux 6.0 does that too.
func CheckRelease(release string) error {
	var major, minor int
	_, err := fmt.Sscanf(release, "%d.%d", &major, &minor)
	tooOld := slices.Compare([]int{major, minor}, []int{6, 1}) < 0
	if err != nil || tooOld {
		return fmt.Errorf("replicated volumes need Linux 6.1 or later, and this machine runs %s: install a newer kernel", release)
	}
	return nil
}

// Load implements [Host]. The package drbd-utils loads the module at boot, with another helper. The helper is the same for all
// resources, so Load refuses a machine on which another program uses DRBD.
func (m Module) Load(ctx context.Context) error {
	release, err := readLine(filepath.Join(m.root, "/proc/sys/kernel/osrelease"))
	if err != nil {
		return err
	}
	if err := CheckRelease(release); err != nil {
		return err
	}
	if _, err := os.Stat(filepath.Join(m.root, helperParameter)); errors.Is(err, fs.ErrNotExist) {
		if out, err := exec.CommandContext(ctx, "modprobe", "drbd", "usermode_helper="+idleHelper).CombinedOutput(); err != nil {
			return fmt.Errorf("load the kernel module drbd: %w: %s: install a kernel that has the module", err, bytes.TrimSpace(out))
		}
	}
	state, err := os.ReadFile(filepath.Join(m.root, procFile))
	if err != nil {
		return err
	}
	if err := drbdversion.Check(string(state), ""); err != nil {
		return err
	}
	events, err := Kernel{Name: "all resources"}.command(ctx, "drbdsetup", "events2", "--now", "all")
	if err != nil {
		return err
	}
	if name := foreignResource(events); name != "" {
		return fmt.Errorf("another program uses DRBD for the resource %q: remove the resource, or use another node", name)
	}
	if checkModule(m.root) == nil {
		return nil
	}
	return os.WriteFile(filepath.Join(m.root, helperParameter), []byte(idleHelper), 0)
}

func readLine(file string) (string, error) {
	b, err := os.ReadFile(file)
	return strings.TrimSpace(string(b)), err
}

// Available implements [Host].
func (m Module) Available(minor int) bool {
	if m.Path(minor) != "" {
		return false
	}
	l, err := net.ListenTCP("tcp4", &net.TCPAddr{Port: FirstPort + minor})
	return err == nil && l.Close() == nil
}

// Device implements [Host].
func (m Module) Device(r Resource) Device {
	return Kernel{
		Name:     namePrefix + strconv.Itoa(r.Minor),
		Minor:    r.Minor,
		Data:     r.Data,
		Metadata: r.Metadata,
		Timeout:  m.Timeout,
		Lock:     r.Lock,
		root:     m.root,
	}
}

// sysfs returns the path of an attribute of the block device at path.
func (m Module) sysfs(path, directory, attribute string) string {
	return beneath.Join(filepath.Join(m.root, "/sys/block"), filepath.Base(path), directory, attribute)
}

// Path implements [Host].
func (m Module) Path(minor int) string {
	path := fmt.Sprint("/dev/drbd", minor)
	if _, err := os.Stat(m.sysfs(path, "queue", "write_cache")); err != nil {
		return ""
	}
	return path
}

// procFile describes all devices.
const procFile = "/proc/drbd"

// Status implements [Host].
func (m Module) Status(minor int) (Status, error) {
	text, err := os.ReadFile(filepath.Join(m.root, procFile))
	if errors.Is(err, fs.ErrNotExist) {
		return Status{}, nil
	}
	return parseStatus(string(text), minor), err
}

// dirtyPercent is the part of the machine's limit of dirty pages that a volume may use. The dirty pages of a suspended volume
// cannot be reclaimed.
const dirtyPercent = "10"

// Tune implements [Host]. The kernel drops the flushes for a device that claims to write through, so e2fsck and resize2fs cannot
// meet trap 10. From Linux 6.11, DRBD resets that claim whenever it connects, so the file system needs barrier=0 too.
func (m Module) Tune(minor int, top string) error {
	path := m.Path(minor)
	if path == "" {
		return fmt.Errorf("DRBD has no device %d", minor)
	}
	const writeThrough = "write through"
	if now, err := readLine(m.sysfs(path, "queue", "write_cache")); err != nil || now != writeThrough {
		if err := os.WriteFile(m.sysfs(path, "queue", "write_cache"), []byte(writeThrough), 0); err != nil {
			return err
		}
	}
	if err := os.WriteFile(m.sysfs(top, "bdi", "max_ratio"), []byte(dirtyPercent), 0); err != nil {
		return err
	}
	// Before Linux 6.2, the ratio applies only once the machine has reached three quarters of its limit.
	if _, err := os.Stat(m.sysfs(top, "bdi", "strict_limit")); errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return os.WriteFile(m.sysfs(top, "bdi", "strict_limit"), []byte("1"), 0)
}

// Watch implements [Host].
func (m Module) Watch(ctx context.Context, changed func(minor int)) error {
	if err := m.Load(ctx); err != nil {
		return err
	}
	return watch(ctx, m.root, "all", func(line string) { changed(minorOf(resourceOf(line))) })
}
