package testbed

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"github.com/moby/sys/mountinfo"
	"golang.org/x/sys/unix"

	"github.com/wherry-project/wherry/internal/base/backoff"
)

// hierarchy is one mounted cgroup tree. A machine has one with cgroup v2, several with v1, and both
// kinds in hybrid mode.
type hierarchy struct {
	Mount string `json:"mount"`
	V2    bool   `json:"v2"`
	// Options are the mount options of a v1 hierarchy.
	Options string `json:"options"`
	// Delegating means that v2 is mounted with nsdelegate: a process in a cgroup namespace cannot
	// move in processes from outside that namespace.
	Delegating bool `json:"delegating"`
}

func (h hierarchy) cpuset() bool {
	for o := range strings.SplitSeq(h.Options, ",") {
		if o == "cpuset" {
			return !h.V2
		}
	}
	return false
}

func hierarchies() ([]hierarchy, error) {
	all, err := mountinfo.GetMounts(mountinfo.FSTypeFilter("cgroup", "cgroup2"))
	if err != nil {
		return nil, err
	}
	var out []hierarchy
	seen := map[[2]int]bool{} // by device: a tree that is mounted twice counts once
	for _, m := range all {
		if seen[[2]int{m.Major, m.Minor}] {
			continue
		}
		seen[[2]int{m.Major, m.Minor}] = true
		h := hierarchy{Mount: m.Mountpoint, V2: m.FSType == "cgroup2", Delegating: strings.Contains(m.VFSOptions, "nsdelegate")}
		if !h.V2 {
			h.Options = v1Options(m.VFSOptions)
		}
		out = append(out, h)
	}
	if len(out) == 0 {
		return nil, errors.New("no cgroup hierarchy is mounted below /sys/fs/cgroup")
	}
	return out, nil
}

// v1Options selects the mount options that identify the hierarchy.
func v1Options(super string) string {
	var keep []string
	for o := range strings.SplitSeq(super, ",") {
		switch {
		case o == "rw", o == "ro", o == "xattr", o == "clone_children", o == "noprefix", strings.HasPrefix(o, "release_agent="):
		case strings.HasPrefix(o, "name="):
			keep = append(keep, "none", o)
		default:
			keep = append(keep, o)
		}
	}
	return strings.Join(keep, ",")
}

// cgroupBase is the testbed's subtree in every hierarchy. It is derived from the directory, so that
// Down finds it without any other record.
func (b *bedFiles) cgroupBase() string {
	sum := sha256.Sum256([]byte(b.dir))
	return fmt.Sprintf("wherry-testbed/%s-%x", b.name, sum[:4])
}

func (b *bedFiles) hostCgroup(host string) string {
	return b.cgroupBase() + "/" + host
}

// makeCgroup makes rel below base in every hierarchy. With handDown, it also enables the available
// v2 controllers on the path to rel; base and the cgroups in between must then contain no
// processes.
func makeCgroup(all []hierarchy, base, rel string, handDown bool) error {
	for _, h := range all {
		at := filepath.Join(h.Mount, base)
		for part := range strings.SplitSeq(rel, "/") {
			parent := at
			at = filepath.Join(at, part)
			if h.V2 && handDown {
				delegate(parent)
			}
			if err := os.Mkdir(at, 0o755); err != nil && !errors.Is(err, fs.ErrExist) {
				return fmt.Errorf("create cgroup: %w", err)
			}
			if h.cpuset() {
				if err := inherit(parent, at, "cpuset.cpus", "cpuset.mems"); err != nil {
					return err
				}
			}
		}
	}
	return nil
}

// delegate enables every controller of the cgroup for its children. It skips controllers that
// cannot be enabled: a host then has no limits of that kind.
func delegate(dir string) {
	have, _ := os.ReadFile(filepath.Join(dir, "cgroup.controllers"))
	for c := range strings.FieldsSeq(string(have)) {
		_ = os.WriteFile(filepath.Join(dir, "cgroup.subtree_control"), []byte("+"+c), 0)
	}
}

// inherit fills in the settings that a v1 cpuset needs before it accepts processes.
func inherit(parent, child string, files ...string) error {
	for _, f := range files {
		if own, err := os.ReadFile(filepath.Join(child, f)); err != nil || strings.TrimSpace(string(own)) != "" {
			continue
		}
		v, err := os.ReadFile(filepath.Join(parent, f))
		if err != nil {
			return err
		}
		if err := os.WriteFile(filepath.Join(child, f), v, 0); err != nil {
			return fmt.Errorf("inherit %s: %w", f, err)
		}
	}
	return nil
}

// joinThread moves the calling thread into rel of each v1 hierarchy, so that its child processes
// start there. It returns the v2 cgroup to start them in, or nil without v2. The thread must be
// discarded afterwards.
func joinThread(all []hierarchy, rel string) (*os.File, error) {
	var v2 *os.File
	for _, h := range all {
		dir := filepath.Join(h.Mount, rel)
		if h.V2 {
			f, err := os.OpenFile(dir, unix.O_DIRECTORY|unix.O_RDONLY|unix.O_CLOEXEC, 0)
			if err != nil {
				return nil, err
			}
			v2 = f
			continue
		}
		if err := os.WriteFile(filepath.Join(dir, "tasks"), []byte("0"), 0); err != nil {
			if v2 != nil {
				v2.Close()
			}
			return nil, fmt.Errorf("enter cgroup: %w", err)
		}
	}
	return v2, nil
}

// cgroupProcesses returns the processes in rel and below it whose PID namespace is not ours. (While a
// command enters a host, one of its threads is in the host's cgroup too, but the process does not
// belong to the host.)
func cgroupProcesses(all []hierarchy, rel string) []int {
	mine, _ := os.Readlink("/proc/self/ns/pid")
	found := map[int]bool{}
	for _, h := range all {
		_ = filepath.WalkDir(filepath.Join(h.Mount, rel), func(path string, d fs.DirEntry, err error) error {
			if err != nil || d.Name() != "cgroup.procs" {
				return nil //nolint:nilerr // a cgroup may be removed meanwhile
			}
			b, _ := os.ReadFile(path)
			for f := range strings.FieldsSeq(string(b)) {
				if pid, err := strconv.Atoi(f); err == nil && pid > 0 {
					found[pid] = true
				}
			}
			return nil
		})
	}
	var out []int
	for pid := range found {
		ns, err := os.Readlink(fmt.Sprintf("/proc/%d/ns/pid", pid))
		if err == nil && ns != mine {
			out = append(out, pid)
		}
	}
	return out
}

// killProcesses kills all processes of rel and waits until they have ended. It thaws the file systems of the hosts in dirs.
func killProcesses(ctx context.Context, all []hierarchy, rel string, dirs ...string) error {
	thaw(all, rel)
	began := time.Now()
	retry := backoff.Backoff{First: time.Millisecond, Last: 50 * time.Millisecond}
	for {
		pids := cgroupProcesses(all, rel)
		for _, pid := range pids {
			if err := unix.Kill(pid, unix.SIGKILL); err != nil && !errors.Is(err, unix.ESRCH) {
				return fmt.Errorf("kill process %d: %w", pid, err)
			}
		}
		// A process cannot die while it writes to a frozen file system. The last thaw comes when no process is left to freeze one.
		if len(pids) == 0 || time.Since(began) > 200*time.Millisecond {
			for _, dir := range dirs {
				thawFileSystems(dir)
			}
		}
		if len(pids) == 0 {
			return nil
		}
		if err := retry.Wait(ctx); err != nil {
			return fmt.Errorf("processes %v do not exit: %w", pids, err)
		}
	}
}

// thaw resumes frozen processes, because in v1 they cannot die while frozen.
func thaw(all []hierarchy, rel string) {
	for _, h := range all {
		_ = filepath.WalkDir(filepath.Join(h.Mount, rel), func(path string, d fs.DirEntry, err error) error {
			if err == nil && d.Name() == "freezer.state" {
				_ = os.WriteFile(path, []byte("THAWED"), 0) // a process that stays frozen is reported as not ending
			}
			return nil
		})
	}
}

// removeCgroup removes rel and everything below it from every hierarchy. It waits for processes
// that are exiting.
func removeCgroup(ctx context.Context, all []hierarchy, rel string) error {
	for _, h := range all {
		retry := backoff.Backoff{First: time.Millisecond, Last: 50 * time.Millisecond}
		for {
			err := removeTree(filepath.Join(h.Mount, rel))
			if err == nil {
				break
			}
			if retry.Wait(ctx) != nil {
				return fmt.Errorf("remove cgroup: %w", err)
			}
		}
	}
	return nil
}

func removeTree(dir string) error {
	entries, err := os.ReadDir(dir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	for _, e := range entries {
		if e.IsDir() {
			err = errors.Join(err, removeTree(filepath.Join(dir, e.Name())))
		}
	}
	if err != nil {
		return err
	}
	if err := unix.Rmdir(dir); err != nil && !errors.Is(err, unix.ENOENT) {
		return &fs.PathError{Op: "rmdir", Path: dir, Err: err}
	}
	return nil
}
