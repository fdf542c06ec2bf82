package stats

import (
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/wherry-project/wherry/internal/base/beneath"
)

// Details is all that is known about a cgroup or the machine. Times are in nanoseconds and sizes in bytes. A value that the
// kernel does not report is 0, and so is a limit that is not set.
type Details struct {
	Usage
	User, System uint64
	// Periods counts the periods of the CPU limit in which the cgroup ran; in Throttled of them it used up its Quota.
	Periods, Throttled, ThrottledTime uint64
	Quota, Period                     uint64 // microseconds

	RSS, Cache, Mapped, Swap, Peak, Limit uint64
	// SwapFree is set for the machine only.
	SwapFree            uint64
	Faults, MajorFaults uint64
	OOMKills            uint64

	Threads, MaxThreads uint64
	IO                  []IO
	// Pressure is nil unless the kernel reports pressure stall information.
	Pressure *Pressures
}

// IO is the traffic to one block device.
type IO struct {
	Device                               string // MAJOR:MINOR
	Reads, Writes, ReadBytes, WriteBytes uint64
}

// Pressures tells how long tasks waited for each resource.
type Pressures struct{ CPU, Memory, IO Pressure }

// Pressure tells how long some tasks waited, and how long all tasks did.
type Pressure struct{ Some, Full Stall }

// Stall is a total waiting time in microseconds, and its share of the last 10, 60 and 300 seconds in per cent.
type Stall struct {
	Total                uint64
	Avg10, Avg60, Avg300 float64
}

// noLimit is below the number with which cgroup v1 reports that memory is not limited.
const noLimit = 1 << 62

// Overview reads the counters and limits of a cgroup, except User, System, Peak, the threads and IO. With cgroup v1 it also omits
// OOMKills, which would not include the cgroups below. Opening files is most of a scrape's cost. Errors are those of Cgroup.
func (r *Reader) Overview(path string) (Details, error) {
	u, cpuStat, memoryStat, err := r.usage(path)
	if err != nil {
		return Details{}, err
	}
	d := Details{Usage: u}
	r.readCPU(&d, path, cpuStat)
	r.readMemory(&d, path, memoryStat)
	if r.memory.v2 {
		d.Pressure = pressures(func(resource string) string { return r.memory.optional(path, resource+".pressure") })
	}
	return d, nil
}

// Details reads all counters and limits of a cgroup. Errors are those of Cgroup.
func (r *Reader) Details(path string) (Details, error) {
	d, err := r.Overview(path)
	if err != nil {
		return d, err
	}
	if !r.cpu.v2 {
		ticks := r.cpu.optional(path, "cpuacct.stat")
		d.User = field(ticks, "user") * tick
		d.System = field(ticks, "system") * tick
	}
	if r.memory.v2 {
		d.Peak = number(r.memory.optional(path, "memory.peak"))
	} else {
		d.Peak = number(r.memory.optional(path, "memory.max_usage_in_bytes"))
		d.OOMKills = field(r.memory.optional(path, "memory.oom_control"), "oom_kill")
	}
	d.Threads = number(r.pids.optional(path, "pids.current"))
	d.MaxThreads = number(r.pids.optional(path, "pids.max"))
	if r.io.v2 {
		d.IO = parseIO(r.io.optional(path, "io.stat"))
	} else if bytes := r.io.optional(path, "blkio.throttle.io_service_bytes_recursive"); strings.Contains(bytes, ":") {
		d.IO = parseBlkio(bytes, r.io.optional(path, "blkio.throttle.io_serviced_recursive"))
	}
	return d, nil
}

// readCPU adds the times and the limit. stat is cpu.stat if it was read already.
func (r *Reader) readCPU(d *Details, path, stat string) {
	if r.cpu.v2 {
		d.User = field(stat, "user_usec") * 1000
		d.System = field(stat, "system_usec") * 1000
	}
	if r.quota.v2 {
		quota, period, _ := strings.Cut(r.quota.optional(path, "cpu.max"), " ")
		d.Quota = number(quota)
		d.Period = number(period)
		d.ThrottledTime = field(stat, "throttled_usec") * 1000
	} else {
		d.Quota = number(r.quota.optional(path, "cpu.cfs_quota_us"))
	}
	if !r.quota.v2 && d.Quota > 0 {
		stat = r.quota.optional(path, "cpu.stat")
		d.Period = number(r.quota.optional(path, "cpu.cfs_period_us"))
		d.ThrottledTime = field(stat, "throttled_time")
	}
	d.Periods = field(stat, "nr_periods")
	d.Throttled = field(stat, "nr_throttled")
}

func (r *Reader) readMemory(d *Details, path, stat string) {
	file := func(name string) string { return r.memory.optional(path, name) }
	if r.memory.v2 {
		d.RSS = field(stat, "anon")
		d.Cache = field(stat, "file")
		d.Mapped = field(stat, "file_mapped")
		d.Faults = field(stat, "pgfault")
		d.MajorFaults = field(stat, "pgmajfault")
		d.Swap = number(file("memory.swap.current"))
		d.Limit = number(file("memory.max"))
		d.OOMKills = field(file("memory.events"), "oom_kill")
		return
	}
	d.RSS = field(stat, "total_rss")
	d.Cache = field(stat, "total_cache")
	d.Mapped = field(stat, "total_mapped_file")
	d.Faults = field(stat, "total_pgfault")
	d.MajorFaults = field(stat, "total_pgmajfault")
	d.Swap = field(stat, "total_swap")
	if limit := number(file("memory.limit_in_bytes")); limit < noLimit {
		d.Limit = limit
	}
}

// Processes returns the number of processes in a cgroup, without the cgroups below it.
func (r *Reader) Processes(path string) uint64 {
	return uint64(strings.Count(r.memory.optional(path, "cgroup.procs"), "\n"))
}

// Own returns the path of this process's cgroup, or "" if it has none of its own.
func (r *Reader) Own() string {
	text, _ := read("/proc/self/cgroup") // without the file there is no path
	for line := range strings.Lines(text) {
		f := strings.SplitN(strings.TrimSpace(line), ":", 3) // ID:CONTROLLERS:PATH
		if len(f) != 3 || f[2] == "/" {
			continue
		}
		memoryOfV2 := r.memory.v2 && f[1] == "" // the line of v2 names no controllers
		if memoryOfV2 || slices.Contains(strings.Split(f[1], ","), "memory") {
			return f[2]
		}
	}
	return ""
}

// parseIO parses the lines of io.stat, such as "8:0 rbytes=1 wbytes=2 rios=3 wios=4".
func parseIO(text string) (out []IO) {
	for line := range strings.Lines(text) {
		if device, _, _ := strings.Cut(line, " "); strings.Contains(line, "rbytes=") {
			n := func(key string) uint64 { return number(assigned(line, key)) }
			out = append(out, IO{device, n("rios"), n("wios"), n("rbytes"), n("wbytes")})
		}
	}
	return out
}

// parseBlkio parses two files with lines such as "8:0 Read 1".
func parseBlkio(bytes, operations string) (out []IO) {
	for line := range strings.Lines(bytes) {
		if device, _, ok := strings.Cut(line, " Read "); ok {
			r := device + " Read"
			w := device + " Write"
			counters := IO{device, field(operations, r), field(operations, w), field(bytes, r), field(bytes, w)}
			if counters.Reads+counters.Writes > 0 {
				out = append(out, counters)
			}
		}
	}
	return out
}

// pressures parses the file of each resource, with lines such as "some avg10=0.00 avg60=0.00 avg300=0.00 total=0".
func pressures(file func(resource string) string) *Pressures {
	parse := func(text string) Pressure {
		some, full, _ := strings.Cut(text, "\n")
		return Pressure{parseStall(some), parseStall(full)}
	}
	cpu := file("cpu")
	if cpu == "" {
		return nil
	}
	return &Pressures{parse(cpu), parse(file("memory")), parse(file("io"))}
}

func parseStall(line string) Stall {
	average := func(key string) float64 {
		f, _ := strconv.ParseFloat(assigned(line, key), 64) // 0 if it is missing
		return f
	}
	return Stall{number(assigned(line, "total")), average("avg10"), average("avg60"), average("avg300")}
}

// assigned returns VALUE from a line that contains " key=VALUE".
func assigned(line, key string) string {
	_, rest, _ := strings.Cut(line, " "+key+"=")
	value, _, _ := strings.Cut(strings.TrimSpace(rest), " ")
	return value
}

// Host is the state of the whole machine. Limit is its memory, and MaxThreads the number of process IDs.
type Host struct {
	Details
	Booted time.Time
}

// ReadHost reads the state of the machine.
func ReadHost() (Host, error) {
	h, err := readHost("/proc")
	if err != nil {
		return h, err
	}
	tasks, err := MachineTasks()
	if err != nil {
		return h, err
	}
	h.Threads = uint64(tasks.Used)
	h.MaxThreads = uint64(tasks.Limit)
	vm := optional("/proc", "vmstat")
	h.Faults = field(vm, "pgfault")
	h.MajorFaults = field(vm, "pgmajfault")
	h.OOMKills = field(vm, "oom_kill")
	h.Pressure = pressures(func(resource string) string { return optional("/proc/pressure", resource) })
	return h, nil
}

// Interface holds the counters of a network interface.
type Interface struct {
	Name           string
	Received, Sent Traffic
}

// Traffic holds the counters of one direction.
type Traffic struct{ Bytes, Packets, Errors, Dropped uint64 }

// maxInterfaces limits the interfaces of one network namespace, since a pod may be allowed to create interfaces.
const maxInterfaces = 16

// Interfaces returns the interfaces in the network namespace of a process, except loopback and the virtual links with which a
// machine connects containers. The result is empty if the process has ended.
func Interfaces(pid int) []Interface {
	return parseInterfaces(optional("/proc", strconv.Itoa(pid)+"/net/dev"))
}

func parseInterfaces(text string) (out []Interface) {
	for line := range strings.Lines(text) {
		name, counters, ok := strings.Cut(strings.TrimSpace(line), ":")
		internal := name == "lo" || strings.HasPrefix(name, "whp") || strings.HasPrefix(name, "veth")
		unprintable := strings.ContainsFunc(name, func(r rune) bool { return r < ' ' || r > '~' })
		if !ok || internal || unprintable {
			continue
		}
		if f := strings.Fields(counters); len(f) >= 12 && len(out) < maxInterfaces {
			traffic := func(f []string) Traffic { return Traffic{number(f[0]), number(f[1]), number(f[2]), number(f[3])} }
			out = append(out, Interface{name, traffic(f), traffic(f[8:])})
		}
	}
	return out
}

// DeviceName returns the path below /dev of the block device MAJOR:MINOR, or the number if there is no such device.
func DeviceName(device string) string {
	target, _ := os.Readlink(beneath.Join("/sys/dev/block", device)) // empty after an error
	if target == "" {
		return device
	}
	return "/dev/" + filepath.Base(target)
}

// Topology returns the number of physical cores and of sockets, or 0 if the kernel does not tell them.
func Topology() (cores, sockets uint64) {
	distinct := func(file string) uint64 {
		names, _ := fs.Glob(os.DirFS(processors), "cpu[0-9]*/topology") // the pattern is valid
		seen := map[string]bool{}
		for _, name := range names {
			seen[optional(processors, name+"/"+file)] = true
		}
		delete(seen, "")
		return uint64(len(seen))
	}
	return distinct("thread_siblings_list"), distinct("physical_package_id")
}

const processors = "/sys/devices/system/cpu"
