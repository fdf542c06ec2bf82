// Package stats measures the resource usage of cgroups and of the machine. It supports cgroup v1,
// v2 and hybrid mode, and does not depend on Kubernetes.
package stats

import (
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/wherry-project/wherry/internal/base/beneath"
	"github.com/wherry-project/wherry/internal/runtime/shim"
)

// Usage is the resource usage of a cgroup or the machine.
type Usage struct {
	Time time.Time
	// CPU is the CPU time used since the cgroup was created, in nanoseconds.
	CPU uint64
	// Memory is all memory charged to the cgroup, in bytes. WorkingSet excludes inactive file pages,
	// which the kernel reclaims first.
	Memory, WorkingSet uint64
	// Available is the memory still available, in bytes. It is set for the machine only.
	Available uint64
}

// Reader reads the usage of cgroups, given by their path relative to each hierarchy's mount.
type Reader struct {
	cpu, memory              hierarchy
	quota, io, pids, hugetlb hierarchy // without a mount if the machine lacks the controller
}

// hierarchy is the location of one controller's files.
type hierarchy struct {
	mount string
	v2    bool
	dir   int // the mount, opened for the life of the process, because each element of a path costs time
}

// Open finds the machine's cgroup hierarchies.
func Open() (*Reader, error) {
	all, err := shim.FindCgroups()
	if err != nil {
		return nil, fmt.Errorf("find cgroups: %w", err)
	}
	return newReader(all)
}

func newReader(all shim.Cgroups) (*Reader, error) {
	r := &Reader{}
	for _, h := range all.Hierarchies {
		dir, err := unix.Open(h.Mount, unix.O_PATH|unix.O_DIRECTORY|unix.O_CLOEXEC, 0)
		if err != nil {
			return nil, fmt.Errorf("open the cgroups at %s: %w", h.Mount, err)
		}
		// A v2 hierarchy reports CPU time even without controllers, but in hybrid mode the v1
		// hierarchies are the ones in use.
		fallback := h.V2 && r.cpu.mount == ""
		if slices.Contains(h.Controllers, "cpuacct") || fallback {
			r.cpu = hierarchy{h.Mount, h.V2, dir}
		}
		for name, at := range map[string]*hierarchy{
			"memory": &r.memory, "cpu": &r.quota, "io": &r.io, "blkio": &r.io, "pids": &r.pids, "hugetlb": &r.hugetlb,
		} {
			if slices.Contains(h.Controllers, name) {
				*at = hierarchy{h.Mount, h.V2, dir}
			}
		}
	}
	if r.cpu.mount == "" || r.memory.mount == "" {
		return nil, errors.New("find cgroups: no CPU accounting or memory controller is mounted")
	}
	return r, nil
}

// Cgroup reads the usage of one cgroup. If the cgroup no longer exists, the error is
// fs.ErrNotExist.
func (r *Reader) Cgroup(path string) (Usage, error) {
	u, _, _, err := r.usage(path)
	return u, err
}

// usage also returns the files that it has read: memory.stat, and with cgroup v2 cpu.stat.
func (r *Reader) usage(path string) (u Usage, cpuStat, memoryStat string, err error) {
	file := func(h hierarchy, name, key string) (text string) {
		if err == nil {
			if text, err = h.read(path, name); err == nil && !strings.Contains(text, key) {
				err = fmt.Errorf("%s has no %s", name, key)
			}
		}
		return text
	}
	u.Time = time.Now()
	if r.cpu.v2 {
		cpuStat = file(r.cpu, "cpu.stat", "usage_usec")
		u.CPU = field(cpuStat, "usage_usec") * 1000
	} else {
		u.CPU = number(file(r.cpu, "cpuacct.usage", ""))
	}
	total := "memory.usage_in_bytes"
	inactive := "total_inactive_file"
	if r.memory.v2 {
		total = "memory.current"
		inactive = "inactive_file"
	}
	u.Memory = number(file(r.memory, total, ""))
	memoryStat = file(r.memory, "memory.stat", inactive)
	u.WorkingSet = u.Memory - min(field(memoryStat, inactive), u.Memory)
	if err != nil {
		err = fmt.Errorf("read cgroup %s: %w", path, err)
	}
	return u, cpuStat, memoryStat, err
}

// tick is the unit of /proc/stat and cpuacct.stat in nanoseconds. It is the same on every Linux that Go supports.
const tick = uint64(time.Second / 100)

// Machine reads the usage of the whole machine.
func Machine() (Usage, error) {
	h, err := readHost("/proc")
	return h.Usage, err
}

func readHost(proc string) (h Host, err error) {
	h.Time = time.Now()
	stat, err := read(filepath.Join(proc, "stat"))
	if err != nil {
		return h, fmt.Errorf("read the machine's processor time: %w", err)
	}
	first, _, _ := strings.Cut(stat, "\n")
	f := strings.Fields(first) // cpu user nice system idle iowait irq softirq steal
	if len(f) < 9 {
		return h, fmt.Errorf("read the machine's processor time: %s/stat begins with %q", proc, first)
	}
	h.User = (number(f[1]) + number(f[2])) * tick
	h.System = (number(f[3]) + number(f[6]) + number(f[7])) * tick
	h.CPU = h.User + h.System + number(f[8])*tick
	h.Booted = time.Unix(int64(field(stat, "btime")), 0)
	info, err := read(filepath.Join(proc, "meminfo"))
	if err != nil {
		return h, fmt.Errorf("read the machine's memory: %w", err)
	}
	size := func(key string) uint64 { return field(info, key+":") << 10 }
	h.Limit = size("MemTotal")
	h.Available = size("MemAvailable")
	h.SwapFree = size("SwapFree")
	h.Memory = h.Limit - size("MemFree")
	h.WorkingSet = h.Limit - h.Available
	h.Swap = size("SwapTotal") - h.SwapFree
	h.RSS = size("AnonPages")
	h.Cache = size("Cached")
	h.Mapped = size("Mapped")
	return h, nil
}

func (h hierarchy) read(cgroup, name string) (string, error) {
	return readFile(h.dir, beneath.Path(".", cgroup+"/"+name), true)
}

// optional returns a file that only some kernels have, or "". A cgroup may also disappear at any time.
func (h hierarchy) optional(cgroup, name string) string {
	if h.mount == "" {
		return ""
	}
	text, _ := h.read(cgroup, name)
	return text
}

// maxFile limits what is read of a file.
const maxFile = 4 << 20

func read(name string) (string, error) { return readFile(unix.AT_FDCWD, name, false) }

// optional returns a file that may be missing, or "".
func optional(dir, name string) string {
	text, _ := read(beneath.Path(dir, name))
	return text
}

// readFile returns a file of the kernel. A scrape reads thousands; os.ReadFile would triple the system calls. With atOnce, a read
// that leaves half the buffer empty has reached the end, as it does for a cgroup's counters.
func readFile(dir int, name string, atOnce bool) (string, error) {
	fd, err := unix.Openat(dir, name, unix.O_RDONLY|unix.O_CLOEXEC, 0)
	if err != nil {
		return "", &fs.PathError{Op: "open", Path: name, Err: err}
	}
	defer unix.Close(fd)
	var text strings.Builder
	var buffer [4096]byte
	for text.Len() < maxFile {
		n, err := unix.Read(fd, buffer[:])
		if errors.Is(err, unix.EINTR) {
			continue
		} else if err != nil {
			return "", &fs.PathError{Op: "read", Path: name, Err: err}
		}
		text.Write(buffer[:n])
		complete := atOnce && n < len(buffer)/2
		if n == 0 || complete {
			break
		}
	}
	return text.String(), nil
}

// field returns the number in the line "key NUMBER [UNIT]", or 0.
func field(text, key string) uint64 {
	for line := range strings.Lines(text) {
		if rest, ok := strings.CutPrefix(line, key); ok && strings.HasPrefix(rest, " ") {
			value, _, _ := strings.Cut(strings.TrimSpace(rest), " ")
			return number(value)
		}
	}
	return 0
}

// number returns the number in a text, or 0 for anything else, such as the "max" and "-1" that stand for no limit.
func number(text string) uint64 {
	n, err := strconv.ParseUint(strings.TrimSpace(text), 10, 64)
	if err != nil {
		return 0
	}
	return n
}

// Gone reports whether err means that the cgroup no longer exists.
func Gone(err error) bool { return errors.Is(err, fs.ErrNotExist) || errors.Is(err, unix.ENODEV) }
