package stats

import (
	"fmt"
	"os"
	"strconv"
	"strings"
	"syscall"
)

// MemoryTotal returns the machine's memory in bytes, or 0 if it is unknown.
func MemoryTotal() int64 {
	var kib int64
	// A container's /proc/meminfo may show the container's share, which sysinfo(2) does not know.
	if b, err := os.ReadFile("/proc/meminfo"); err == nil {
		if _, err := fmt.Sscanf(string(b), "MemTotal: %d kB", &kib); err == nil {
			return kib << 10
		}
	}
	var info syscall.Sysinfo_t
	if err := syscall.Sysinfo(&info); err != nil {
		return 0
	}
	return int64(info.Totalram) * int64(info.Unit)
}

// HugePages returns the bytes that the machine has set aside as huge pages, by page size. It omits sizes without pages, and
// returns nothing if cgroups cannot limit huge pages.
func (r *Reader) HugePages() map[int64]int64 {
	if r.hugetlb.mount == "" || r.hugetlb.v2 != r.memory.v2 { // in hybrid mode, containers get limits only in v1
		return nil
	}
	return hugePages("/sys/kernel/mm/hugepages")
}

func hugePages(dir string) map[int64]int64 {
	out := map[int64]int64{}
	sizes, _ := os.ReadDir(dir) // a kernel without huge pages lacks the directory
	for _, e := range sizes {
		page := int64(number(strings.TrimSuffix(strings.TrimPrefix(e.Name(), "hugepages-"), "kB"))) << 10
		if count := int64(number(optional(dir, e.Name()+"/nr_hugepages"))); page > 0 && count > 0 {
			out[page] = page * count
		}
	}
	return out
}

// Tasks counts processes and threads, each of which takes a process ID.
type Tasks struct{ Used, Limit int64 }

// MachineTasks returns how many tasks the machine has, and how many the kernel allows.
func MachineTasks() (Tasks, error) {
	ids, err := read("/proc/sys/kernel/pid_max")
	if err != nil {
		return Tasks{}, fmt.Errorf("read pid_max: %w", err)
	}
	threads, err := read("/proc/sys/kernel/threads-max")
	if err != nil {
		return Tasks{}, fmt.Errorf("read threads-max: %w", err)
	}
	load, err := os.ReadFile("/proc/loadavg")
	if err != nil {
		return Tasks{}, err
	}
	_, rest, _ := strings.Cut(string(load), "/") // 0.20 0.18 0.12 RUNNING/ALL 11206
	all, _, _ := strings.Cut(rest, " ")
	used, err := strconv.ParseInt(all, 10, 64)
	if err != nil {
		return Tasks{}, fmt.Errorf("read /proc/loadavg: %w", err)
	}
	return Tasks{Used: used, Limit: int64(min(number(ids), number(threads)))}, nil
}
