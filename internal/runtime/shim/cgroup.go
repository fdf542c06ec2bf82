package shim

import (
	"bufio"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"
)

// Cgroups treats the machine's cgroup hierarchies as one: a path names the same directory in each
// of them. There is one hierarchy with cgroup v2, several with v1, and several plus a v2 hierarchy
// without controllers in hybrid mode.
type Cgroups struct {
	Hierarchies []Hierarchy `json:"hierarchies"`
}

// Hierarchy is one mounted cgroup file system.
type Hierarchy struct {
	Mount string `json:"mount"`
	V2    bool   `json:"v2,omitempty"`
	// Controllers lists the controllers of a v1 hierarchy, or the controllers at the root of a v2 hierarchy.
	Controllers []string `json:"controllers,omitempty"`
}

// FindCgroups returns the hierarchies that are mounted at or below
// /sys/fs/cgroup.
func FindCgroups() (Cgroups, error) {
	f, err := os.Open("/proc/self/mountinfo")
	if err != nil {
		return Cgroups{}, err
	}
	defer f.Close()
	var g Cgroups
	seen := map[string]bool{}
	for in := bufio.NewScanner(f); in.Scan(); {
		// 36 35 98:0 /root /mount options … - type source superoptions
		left, right, ok := strings.Cut(in.Text(), " - ")
		a := strings.Fields(left)
		b := strings.Fields(right)
		wellFormed := ok && len(a) >= 5 && len(b) >= 3
		if !wellFormed || seen[a[2]] { // a[2] is the device: a hierarchy may be mounted twice
			continue
		}
		h := Hierarchy{Mount: a[4]}
		if h.Mount != "/sys/fs/cgroup" && !strings.HasPrefix(h.Mount, "/sys/fs/cgroup/") {
			continue
		}
		switch b[0] {
		case "cgroup":
			h.Controllers = strings.Split(b[2], ",")
		case "cgroup2":
			h.V2 = true
			b, err := os.ReadFile(filepath.Join(h.Mount, "cgroup.controllers"))
			if err != nil {
				return Cgroups{}, err
			}
			h.Controllers = strings.Fields(string(b))
		default:
			continue
		}
		seen[a[2]] = true
		g.Hierarchies = append(g.Hierarchies, h)
	}
	if len(g.Hierarchies) == 0 {
		return Cgroups{}, errors.New("no cgroup file system is mounted at /sys/fs/cgroup")
	}
	return g, nil
}

// Unified reports whether cgroup v2 is the only hierarchy.
func (g Cgroups) Unified() bool { return len(g.Hierarchies) == 1 && g.Hierarchies[0].V2 }

func (h Hierarchy) has(controller string) bool { return slices.Contains(h.Controllers, controller) }

// Create makes the cgroup at path in every hierarchy. In a v2 hierarchy it also enables the
// available controllers for the children of each parent. It ignores parents that do not allow this,
// such as a root outside the delegated part.
func (g Cgroups) Create(path string) error {
	for _, h := range g.Hierarchies {
		dir := filepath.Join(h.Mount, path)
		if !h.V2 {
			if err := os.MkdirAll(dir, 0o755); err != nil {
				return err
			}
			continue
		}
		at := h.Mount
		for _, name := range strings.Split(strings.Trim(path, "/"), "/") {
			text, _ := os.ReadFile(filepath.Join(at, "cgroup.subtree_control")) // a write takes the lock of all cgroups
			enabled := strings.Fields(string(text))
			for _, c := range h.Controllers {
				// Enable the controllers one by one, so that a failure affects only one controller. Set
				// reports missing controllers.
				if !slices.Contains(enabled, c) {
					_ = writeCgroup(at, "cgroup.subtree_control", "+"+c)
				}
			}
			at = filepath.Join(at, name)
			if err := os.Mkdir(at, 0o755); err != nil && !errors.Is(err, fs.ErrExist) {
				return err
			}
		}
	}
	return nil
}

// Limits are the limits that Set writes. Zero fields are left unchanged; negative values remove the
// limit.
type Limits struct {
	CPUShares uint64
	CPUQuota  int64 // microseconds of each CPUPeriod
	CPUPeriod uint64
	Memory    int64
	NoSwap    bool            // with v1, it applies to the cgroups below only if they are created later
	HugePages map[int64]int64 // bytes by page size; 0 allows no page
	Pids      int64
	CPUs      string
	Mems      string
	Unified   map[string]string // of v2
}

// Set writes the limits of the cgroup at path.
func (g Cgroups) Set(path string, l Limits) error {
	period := l.CPUPeriod
	if period == 0 && l.CPUQuota != 0 {
		period = 100_000
	}
	for _, h := range g.Hierarchies {
		dir := filepath.Join(h.Mount, path)
		var err error
		set := func(controller, file, value string) {
			if err == nil && h.has(controller) {
				err = writeCgroup(dir, file, value)
			}
		}
		if h.V2 {
			if l.CPUShares != 0 {
				set("cpu", "cpu.weight", strconv.FormatUint(Weight(l.CPUShares), 10))
			}
			if l.CPUQuota != 0 {
				set("cpu", "cpu.max", maxed(l.CPUQuota)+" "+strconv.FormatUint(period, 10))
			}
			if l.Memory != 0 {
				set("memory", "memory.max", maxed(l.Memory))
			}
			// A kernel without swap lacks the file.
			if _, missing := os.Stat(filepath.Join(dir, "memory.swap.max")); l.NoSwap && missing == nil {
				set("memory", "memory.swap.max", "0")
			}
			for file, value := range l.Unified {
				controller, _, _ := strings.Cut(file, ".")
				available := controller == "cgroup" || h.has(controller) // the files cgroup.* need no controller
				if err == nil && available {
					err = writeCgroup(dir, file, value)
				}
			}
		} else {
			if l.CPUShares != 0 {
				set("cpu", "cpu.shares", strconv.FormatUint(l.CPUShares, 10))
			}
			if l.CPUQuota != 0 {
				set("cpu", "cpu.cfs_period_us", strconv.FormatUint(period, 10))
				set("cpu", "cpu.cfs_quota_us", strconv.FormatInt(max(l.CPUQuota, -1), 10))
			}
			if l.Memory != 0 {
				set("memory", "memory.limit_in_bytes", strconv.FormatInt(max(l.Memory, -1), 10))
			}
			if l.NoSwap {
				set("memory", "memory.swappiness", "0")
			}
			if h.has("cpuset") && (l.CPUs != "" || l.Mems != "") {
				err = inheritCpuset(h.Mount, dir)
			}
		}
		for page, limit := range l.HugePages {
			prefix := "hugetlb." + PageName(page)
			suffix := ".limit_in_bytes"
			if h.V2 {
				suffix = ".max"
			}
			set("hugetlb", prefix+suffix, strconv.FormatInt(limit, 10))
			// With a limit on reservations mmap fails, where otherwise the first access would raise SIGBUS.
			set("hugetlb", prefix+".rsvd"+suffix, strconv.FormatInt(limit, 10))
		}
		if l.Pids != 0 {
			set("pids", "pids.max", maxed(l.Pids))
		}
		if l.CPUs != "" {
			set("cpuset", "cpuset.cpus", l.CPUs)
		}
		if l.Mems != "" {
			set("cpuset", "cpuset.mems", l.Mems)
		}
		if err != nil {
			return fmt.Errorf("limit cgroup %s: %w", path, err)
		}
	}
	return nil
}

// PageName returns the size of a huge page as in the names of a cgroup's files, such as 2MB.
func PageName(size int64) string {
	switch {
	case size >= 1<<30:
		return strconv.FormatInt(size>>30, 10) + "GB"
	case size >= 1<<20:
		return strconv.FormatInt(size>>20, 10) + "MB"
	}
	return strconv.FormatInt(size>>10, 10) + "KB"
}

// Weight converts v1 CPU shares to a v2 weight. It must agree with libcontainer, which sets the weight at a container's start:
// otherwise a larger request could lower the weight.
func Weight(shares uint64) uint64 {
	// On logarithmic scales, the curve is the parabola that maps 2 to 1, 1024 to 100, and 262144 to 10000.
	x := math.Log2(float64(min(max(shares, 2), 262144)))
	return uint64(math.Ceil(math.Pow(10, (x-1)*(x+126)/612)))
}

func maxed(n int64) string {
	if n < 0 {
		return "max"
	}
	return strconv.FormatInt(n, 10)
}

// inheritCpuset fills in the empty cpusets from the mount down to dir, because v1 accepts no
// processes in a cgroup with an empty cpuset.
func inheritCpuset(mount, dir string) error {
	if dir == mount {
		return nil
	}
	if err := inheritCpuset(mount, filepath.Dir(dir)); err != nil {
		return err
	}
	for _, file := range []string{"cpuset.cpus", "cpuset.mems"} {
		b, err := os.ReadFile(filepath.Join(dir, file))
		if err != nil {
			return err
		}
		if strings.TrimSpace(string(b)) != "" {
			continue
		}
		if b, err = os.ReadFile(filepath.Join(filepath.Dir(dir), file)); err != nil {
			return err
		}
		if err := writeCgroup(dir, file, strings.TrimSpace(string(b))); err != nil {
			return err
		}
	}
	return nil
}

func writeCgroup(dir, file, value string) error {
	f, err := os.OpenFile(filepath.Join(dir, file), os.O_WRONLY, 0)
	if err != nil {
		return err
	}
	_, err = f.WriteString(value)
	if cerr := f.Close(); err == nil {
		err = cerr
	}
	return err
}

// Home returns the directory of the cgroup at path in the hierarchy that identifies services: v2,
// or v1's systemd hierarchy if there is no v2. Processes without limits join only this hierarchy,
// because each move between cgroups costs an RCU grace period of the kernel. In a v2 hierarchy, a
// process can be started in its cgroup instead.
func (g Cgroups) Home(path string) (dir string, v2 bool) {
	for _, h := range g.Hierarchies {
		if h.V2 {
			return filepath.Join(h.Mount, path), true
		}
		if h.has("name=systemd") {
			dir = filepath.Join(h.Mount, path)
		}
	}
	return dir, false
}

// Join moves a process into the cgroup at path, in the hierarchy that Home selects.
func (g Cgroups) Join(path string, pid int) error {
	dir, _ := g.Home(path)
	if dir == "" {
		return nil
	}
	if err := writeCgroup(dir, "cgroup.procs", strconv.Itoa(pid)); err != nil {
		return fmt.Errorf("join cgroup %s: %w", path, err)
	}
	return nil
}

// Wake prepares the kernel for moving processes between cgroups. After a pause, the first move
// waits about 10 ms for a grace period; further moves do not. Call Wake ahead of an expected move.
// It moves this process to the cgroup that it is already in.
func (g Cgroups) Wake() {
	b, err := os.ReadFile("/proc/self/cgroup")
	if err != nil {
		return
	}
	for line := range strings.Lines(string(b)) {
		// The line is 0::/path for v2, and for example 5:name=systemd:/path for v1.
		parts := strings.SplitN(strings.TrimSpace(line), ":", 3)
		if len(parts) != 3 || strings.HasPrefix(parts[2], "/..") {
			continue
		}
		for _, h := range g.Hierarchies {
			isOfLine := h.V2
			if parts[0] != "0" {
				isOfLine = !h.V2 && h.has(parts[1])
			}
			if isOfLine {
				_ = writeCgroup(filepath.Join(h.Mount, parts[2]), "cgroup.procs", strconv.Itoa(os.Getpid()))
				return
			}
		}
	}
}

// Exists reports whether the cgroup at path exists in any hierarchy.
func (g Cgroups) Exists(path string) bool {
	for _, h := range g.Hierarchies {
		if _, err := os.Stat(filepath.Join(h.Mount, path)); err == nil {
			return true
		}
	}
	return false
}

// Pids returns all processes in the cgroup at path and below it.
func (g Cgroups) Pids(path string) ([]int, error) {
	found := map[int]bool{}
	for _, h := range g.Hierarchies {
		err := eachDir(filepath.Join(h.Mount, path), func(dir string) error {
			b, err := os.ReadFile(filepath.Join(dir, "cgroup.procs"))
			if err != nil {
				if gone(err) {
					return nil
				}
				return err
			}
			for _, f := range strings.Fields(string(b)) {
				if pid, err := strconv.Atoi(f); err == nil && pid > 0 {
					found[pid] = true
				}
			}
			return nil
		})
		if err != nil {
			return nil, err
		}
	}
	return slices.Sorted(maps.Keys(found)), nil
}

// Hold freezes the processes in the cgroup at path until release is called. It moves them to a
// cgroup below, so that other processes can join the cgroup and run meanwhile. Only one caller may
// hold a cgroup at a time.
func (g Cgroups) Hold(path string) (release func(), err error) {
	dir, err := g.freezer(path)
	if err != nil {
		return func() {}, err
	}
	aside := filepath.Join(dir, "held")
	release = func() {
		_ = moveAll(aside, dir)
		_ = freeze(aside, false) // resume any process that could not be moved
		_ = removeCgroup(aside)
	}
	if err := os.Mkdir(aside, 0o755); err != nil && !errors.Is(err, fs.ErrExist) {
		return release, err
	}
	// The cgroup stays frozen until all its processes have been moved, so none can fork and escape.
	return release, errors.Join(stop(dir, freezeTimeout), freeze(aside, true), moveAll(dir, aside), freeze(dir, false))
}

const (
	// freezeTimeout bounds the wait for system calls that the held processes were in when they were
	// frozen. Such a call may still read files of other processes.
	freezeTimeout = 10 * time.Second
	// killTimeout bounds the same wait when the processes are frozen in order to be killed.
	killTimeout = time.Second
)

// Freeze stops all processes in the cgroup at path and below it until Thaw, which the caller must also call after an error.
func (g Cgroups) Freeze(path string) error {
	dir, err := g.freezer(path)
	if err != nil {
		return err
	}
	return stop(dir, freezeTimeout)
}

// Thaw undoes Freeze.
func (g Cgroups) Thaw(path string) error {
	dir, err := g.freezer(path)
	if err != nil {
		return err
	}
	return freeze(dir, false)
}

// stop freezes a cgroup and waits until none of its processes runs.
func stop(dir string, within time.Duration) error {
	for end := time.Now().Add(within); ; time.Sleep(time.Millisecond) {
		if err := freeze(dir, true); err != nil {
			return err
		}
		state, err := os.ReadFile(filepath.Join(dir, "freezer.state"))
		if errors.Is(err, fs.ErrNotExist) { // v2
			state, err = os.ReadFile(filepath.Join(dir, "cgroup.events"))
		}
		if text := string(state); err != nil || strings.Contains(text, "FROZEN") || strings.Contains(text, "frozen 1") {
			return err
		}
		if time.Now().After(end) {
			return fmt.Errorf("processes of cgroup %s were not frozen within %v", dir, within)
		}
	}
}

// freezer returns the directory through which the cgroup at path can be frozen.
func (g Cgroups) freezer(path string) (string, error) {
	for _, h := range g.Hierarchies {
		if h.has("freezer") || g.Unified() {
			return filepath.Join(h.Mount, path), nil
		}
	}
	return "", errors.New("no cgroup file system with the freezer is mounted")
}

// freeze stops the processes in a cgroup before they return to user space, or resumes them.
func freeze(dir string, frozen bool) error {
	v1 := "THAWED"
	v2 := "0"
	if frozen {
		v1 = "FROZEN"
		v2 = "1"
	}
	err := writeCgroup(dir, "freezer.state", v1)
	if errors.Is(err, fs.ErrNotExist) { // v2
		err = writeCgroup(dir, "cgroup.freeze", v2)
	}
	return err
}

// moveAll moves the processes of a frozen cgroup into another one.
func moveAll(from, to string) error {
	var last string
	for {
		b, err := os.ReadFile(filepath.Join(from, "cgroup.procs"))
		// Read again in case a process was forking. A process that is still listed after its move
		// has no running thread.
		if err != nil || string(b) == last {
			return err
		}
		last = string(b)
		for _, pid := range strings.Fields(last) {
			if err := writeCgroup(to, "cgroup.procs", pid); err != nil && !errors.Is(err, syscall.ESRCH) {
				return err
			}
		}
	}
}

// Remove removes the cgroup at path and those below it, which must be empty.
func (g Cgroups) Remove(path string) error {
	if strings.Trim(path, "/") == "" {
		return errors.New("refusing to remove the root cgroup")
	}
	for _, h := range g.Hierarchies {
		var dirs []string
		err := eachDir(filepath.Join(h.Mount, path), func(dir string) error {
			dirs = append(dirs, dir)
			return nil
		})
		if err != nil {
			return err
		}
		for _, dir := range slices.Backward(dirs) {
			if err := removeCgroup(dir); err != nil {
				return err
			}
		}
	}
	return nil
}

// removeCgroup retries a few times: the kernel reports a cgroup as busy for a moment after its last
// process has ended, and offers no notification for the end of that state.
func removeCgroup(dir string) error {
	for wait := time.Millisecond; ; wait *= 2 {
		err := syscall.Rmdir(dir)
		if err == nil || err == syscall.ENOENT {
			return nil
		}
		if err != syscall.EBUSY || wait > 256*time.Millisecond {
			return &fs.PathError{Op: "rmdir", Path: dir, Err: err}
		}
		<-time.After(wait)
	}
}

// OOMKills returns how many processes in the cgroup at path the kernel's OOM killer has killed.
func (g Cgroups) OOMKills(path string) int {
	for _, h := range g.Hierarchies {
		if !h.has("memory") {
			continue
		}
		file := "memory.oom_control"
		if h.V2 {
			file = "memory.events"
		}
		b, err := os.ReadFile(filepath.Join(h.Mount, path, file))
		if err != nil {
			return 0
		}
		for line := range strings.Lines(string(b)) {
			if n, ok := strings.CutPrefix(strings.TrimSpace(line), "oom_kill "); ok {
				kills, _ := strconv.Atoi(n)
				return kills
			}
		}
	}
	return 0
}

// eachDir visits dir and the cgroups below it, parents first. It skips cgroups that no longer
// exist.
func eachDir(dir string, visit func(string) error) error {
	entries, err := os.ReadDir(dir)
	if err != nil {
		if gone(err) {
			return nil
		}
		return err
	}
	if err := visit(dir); err != nil {
		return err
	}
	for _, e := range entries {
		if e.IsDir() {
			if err := eachDir(filepath.Join(dir, e.Name()), visit); err != nil {
				return err
			}
		}
	}
	return nil
}

func gone(err error) bool {
	return errors.Is(err, fs.ErrNotExist) || errors.Is(err, syscall.ENODEV)
}
