package stats

import (
	"fmt"
	"io/fs"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/wherry-project/wherry/internal/base/beneath"
	"github.com/wherry-project/wherry/internal/base/keyed"
	"github.com/wherry-project/wherry/internal/runtime/shim"
)

// Meter reads how near cgroups are to their limits. If a cgroup or its controller does not exist, the error is fs.ErrNotExist.
type Meter struct {
	memory, pids *shim.Hierarchy
	scanning     keyed.Locks   // by cgroup, while Deleted reads the cgroup's processes
	scanTimeout  time.Duration // of Deleted; 0 means walkTimeout
}

// OpenMeter returns a Meter for the machine's hierarchies.
func OpenMeter() (*Meter, error) {
	all, err := shim.FindCgroups()
	if err != nil {
		return nil, fmt.Errorf("find cgroups: %w", err)
	}
	return NewMeter(all), nil
}

// NewMeter returns a Meter for the given hierarchies.
func NewMeter(all shim.Cgroups) *Meter {
	m := &Meter{}
	for _, h := range all.Hierarchies {
		if slices.Contains(h.Controllers, "memory") {
			m.memory = &h
		}
		if slices.Contains(h.Controllers, "pids") {
			m.pids = &h
		}
	}
	return m
}

func readCgroup(h *shim.Hierarchy, cgroup, file string) (string, error) {
	if h == nil || cgroup == "" {
		return "", fs.ErrNotExist
	}
	b, err := os.ReadFile(beneath.Join(beneath.Path(h.Mount, cgroup), file))
	return strings.TrimSpace(string(b)), err
}

// Memory returns the bytes of a cgroup that the kernel cannot reclaim. Unlike the working set, they exclude all cached files, so
// that a pod that reads much does not look like a shortage.
func (m *Meter) Memory(cgroup string) (int64, error) {
	text, err := readCgroup(m.memory, cgroup, "memory.stat")
	if err != nil {
		return 0, err
	}
	keys := []string{"total_rss", "total_shmem"}
	if m.memory.V2 {
		keys = []string{"anon", "shmem", "kernel_stack", "pagetables", "sock", "slab_unreclaimable"}
	}
	var sum int64
	for line := range strings.SplitSeq(text, "\n") {
		if key, value, _ := strings.Cut(line, " "); slices.Contains(keys, key) {
			n, err := strconv.ParseInt(value, 10, 64)
			if err != nil {
				return 0, err
			}
			sum += n
		}
	}
	return sum, nil
}

// Tasks returns the tasks of a cgroup and their limit. Both are 0 if the cgroup has no limit.
func (m *Meter) Tasks(cgroup string) (t Tasks, err error) {
	text, err := readCgroup(m.pids, cgroup, "pids.max")
	if err != nil || text == "max" {
		return Tasks{}, err
	}
	if t.Limit, err = strconv.ParseInt(text, 10, 64); err != nil {
		return Tasks{}, err
	}
	if text, err = readCgroup(m.pids, cgroup, "pids.current"); err != nil {
		return Tasks{}, err
	}
	t.Used, err = strconv.ParseInt(text, 10, 64)
	return t, err
}

// Refused reports whether the kernel has counted a task that a limit refused in the cgroup.
func (m *Meter) Refused(cgroup string) bool {
	text, err := readCgroup(m.pids, cgroup, "pids.events")
	return err == nil && strings.HasPrefix(text, "max ") && !strings.HasPrefix(text, "max 0")
}
