// Package stats measures the resource usage of cgroups and of the machine. It supports cgroup v1,
// v2 and hybrid mode, and does not depend on Kubernetes.
package stats

import (
	"bufio"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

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
type Reader struct{ cpu, memory hierarchy }

// hierarchy is the location of one controller's files.
type hierarchy struct {
	mount string
	v2    bool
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
		// A v2 hierarchy reports CPU time even without controllers, but in hybrid mode the v1
		// hierarchies are the ones in use.
		if slices.Contains(h.Controllers, "cpuacct") || h.V2 && r.cpu.mount == "" {
			r.cpu = hierarchy{h.Mount, h.V2}
		}
		if slices.Contains(h.Controllers, "memory") {
			r.memory = hierarchy{h.Mount, h.V2}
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
	u := Usage{Time: time.Now()}
	dir := beneath.Path(r.cpu.mount, path)
	var err error
	if r.cpu.v2 {
		u.CPU, err = field(filepath.Join(dir, "cpu.stat"), "usage_usec")
		u.CPU *= 1000
	} else {
		u.CPU, err = number(filepath.Join(dir, "cpuacct.usage"))
	}
	if err != nil {
		return u, fmt.Errorf("read cgroup %s: %w", path, err)
	}
	dir = beneath.Path(r.memory.mount, path)
	total, inactive := "memory.usage_in_bytes", "total_inactive_file"
	if r.memory.v2 {
		total, inactive = "memory.current", "inactive_file"
	}
	if u.Memory, err = number(beneath.Join(dir, total)); err != nil {
		return u, fmt.Errorf("read cgroup %s: %w", path, err)
	}
	droppable, err := field(filepath.Join(dir, "memory.stat"), inactive)
	if err != nil {
		return u, fmt.Errorf("read cgroup %s: %w", path, err)
	}
	u.WorkingSet = u.Memory - min(droppable, u.Memory)
	return u, nil
}

// userHz is the number of clock ticks per second in /proc/stat. It is the same on every Linux that
// Go supports.
const userHz = 100

// Machine reads the usage of the whole machine.
func Machine() (Usage, error) { return machine("/proc") }

func machine(proc string) (Usage, error) {
	u := Usage{Time: time.Now()}
	err := lines(filepath.Join(proc, "stat"), func(f []string) error {
		if f[0] != "cpu" || len(f) < 9 {
			return nil
		}
		for i, s := range f[1:9] { // user nice system idle iowait irq softirq steal
			n, err := strconv.ParseUint(s, 10, 64)
			if err != nil {
				return err
			}
			if i != 3 && i != 4 {
				u.CPU += n * uint64(time.Second/userHz)
			}
		}
		return nil
	})
	if err != nil {
		return u, fmt.Errorf("read the machine's processor time: %w", err)
	}
	info := map[string]uint64{}
	err = lines(filepath.Join(proc, "meminfo"), func(f []string) error {
		if len(f) < 2 {
			return nil
		}
		n, err := strconv.ParseUint(f[1], 10, 64)
		info[f[0]] = n << 10
		return err
	})
	if err != nil {
		return u, fmt.Errorf("read the machine's memory: %w", err)
	}
	u.Memory = info["MemTotal:"] - info["MemFree:"]
	u.Available = info["MemAvailable:"]
	u.WorkingSet = info["MemTotal:"] - info["MemAvailable:"]
	return u, nil
}

// lines calls do with the fields of each line of a file.
func lines(name string, do func([]string) error) error {
	f, err := os.Open(name)
	if err != nil {
		return err
	}
	defer f.Close()
	in := bufio.NewScanner(f)
	for in.Scan() {
		if fields := strings.Fields(in.Text()); len(fields) > 0 {
			if err := do(fields); err != nil {
				return fmt.Errorf("%s: %w", name, err)
			}
		}
	}
	return in.Err()
}

func field(name, key string) (uint64, error) {
	var value uint64
	found := false
	err := lines(name, func(f []string) (err error) {
		if f[0] == key && len(f) == 2 {
			found = true
			value, err = strconv.ParseUint(f[1], 10, 64)
		}
		return err
	})
	if err == nil && !found {
		err = fmt.Errorf("%s has no %s", name, key)
	}
	return value, err
}

func number(name string) (uint64, error) {
	b, err := os.ReadFile(name)
	if err != nil {
		return 0, err
	}
	return strconv.ParseUint(strings.TrimSpace(string(b)), 10, 64)
}

// Gone reports whether err means that the cgroup no longer exists.
func Gone(err error) bool { return errors.Is(err, fs.ErrNotExist) }
