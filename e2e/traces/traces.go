// Package traces records what a testbed consists of on a machine, and later checks that
// all of it is gone. It observes testbeds only from outside, through the kernel's
// interfaces, and ignores other testbeds that run at the same time.
package traces

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/moby/sys/mountinfo"

	"github.com/wherry-project/wherry/internal/base/wake"
)

// Traces records the resources of one testbed, and the machine's own network
// configuration.
type Traces struct {
	dir, name  string
	processes  map[string]string // start time by process ID
	namespaces map[string]bool   // network namespaces except the machine's own
	cgroup     string            // the testbed's directory below wherry-testbed
	cgroups    int
	mounts     []string
	network    map[string]bool // links and nftables tables of the machine
}

// Before records the state of the machine before the testbed with that name is created
// below dir.
func Before(dir, name string) (*Traces, error) {
	network, err := machineNetwork()
	return &Traces{dir: filepath.Join(dir, name), name: name, network: network}, err
}

// Look records everything that currently belongs to the testbed.
func (t *Traces) Look() error {
	pids, err := filepath.Glob("/proc/[0-9]*")
	if err != nil {
		return err
	}
	for _, p := range pids {
		if argv := strings.Split(read(p+"/cmdline"), "\x00"); len(argv) > 2 && argv[0] == "wherry-testbed-host" &&
			strings.HasPrefix(argv[1], t.name+"/") {
			if in := directory(read(p + "/cgroup")); strings.HasPrefix(in, t.name+"-") {
				t.cgroup = in
			}
		}
	}
	if t.cgroup == "" {
		return fmt.Errorf("no host of the testbed %s runs", t.name)
	}
	own, err := os.Readlink("/proc/self/ns/net")
	if err != nil {
		return err
	}
	others := map[string]bool{} // namespaces that other testbeds have mounted on the machine
	for _, m := range mounts("/proc/self") {
		if !strings.HasPrefix(m.Mountpoint, t.dir+"/") {
			others[m.Root] = true
		}
	}
	t.processes = map[string]string{}
	t.namespaces = map[string]bool{}
	for _, p := range pids {
		if directory(read(p+"/cgroup")) != t.cgroup {
			continue
		}
		t.processes[p] = started(p)
		if ns, err := os.Readlink(p + "/ns/net"); err == nil && ns != own {
			t.namespaces[ns] = true
		}
		for _, m := range mounts(p) {
			if strings.HasPrefix(m.Root, "net:[") && m.Root != own && !others[m.Root] {
				t.namespaces[m.Root] = true
			}
		}
	}
	t.mounts = below(t.dir)
	dirs, err := t.cgroupDirs()
	t.cgroups = len(dirs)
	return err
}

// String returns the numbers of resources that Look found.
func (t *Traces) String() string {
	return fmt.Sprintf("%d processes, %d network namespaces, %d cgroups, %d mounts",
		len(t.processes), len(t.namespaces), t.cgroups, len(t.mounts))
}

// AwaitGone waits up to three minutes for the kernel to release the testbed's resources.
// It returns an error that lists what is left.
func (t *Traces) AwaitGone(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, 3*time.Minute)
	defer cancel()
	for {
		left, err := t.Left()
		if err != nil {
			return err
		}
		if len(left) == 0 {
			return nil
		}
		if !wake.Sleep(ctx, 50*time.Millisecond) {
			return errors.New("left behind:\n  " + strings.Join(left, "\n  "))
		}
	}
}

// Left lists the resources recorded by Look that still exist, and those that have the
// testbed's name.
func (t *Traces) Left() (left []string, err error) {
	pids, err := filepath.Glob("/proc/[0-9]*")
	if err != nil {
		return nil, err
	}
	for _, p := range pids {
		isRecorded := t.processes[p] != "" && t.processes[p] == started(p)
		isInCgroup := t.cgroup != "" && directory(read(p+"/cgroup")) == t.cgroup
		if isRecorded || isInCgroup {
			left = append(left, "process "+p+" "+strings.ReplaceAll(read(p+"/cmdline"), "\x00", " "))
		}
		if ns, err := os.Readlink(p + "/ns/net"); err == nil && t.namespaces[ns] {
			left = append(left, "network namespace "+ns+" of process "+p)
		}
	}
	for _, m := range mounts("/proc/self") {
		if t.namespaces[m.Root] {
			left = append(left, "network namespace "+m.Root+" at "+m.Mountpoint)
		}
	}
	for _, m := range below(t.dir) {
		left = append(left, "mount at "+m)
	}
	dirs, err := t.cgroupDirs()
	if err != nil {
		return nil, err
	}
	for _, d := range dirs {
		left = append(left, "cgroup "+d)
	}
	if _, err := os.Lstat(t.dir); !errors.Is(err, fs.ErrNotExist) {
		left = append(left, "directory "+t.dir)
	}
	network, err := machineNetwork()
	if err != nil {
		return nil, err
	}
	for thing := range network {
		if !t.network[thing] {
			left = append(left, thing+" on the machine itself")
		}
	}
	slices.Sort(left)
	return left, nil
}

func (t *Traces) cgroupDirs() (dirs []string, err error) {
	if t.cgroup == "" {
		return nil, nil
	}
	err = filepath.WalkDir("/sys/fs/cgroup", func(path string, d fs.DirEntry, err error) error {
		if err != nil || !d.IsDir() {
			return nil //nolint:nilerr // a cgroup may go while it is being looked at
		}
		if strings.Contains(path+"/", "/wherry-testbed/"+t.cgroup+"/") {
			dirs = append(dirs, path)
		}
		return nil
	})
	return dirs, err
}

// directory returns the testbed's directory from the text of a process's cgroup file.
func directory(cgroups string) string {
	_, rest, ok := strings.Cut(cgroups, "/wherry-testbed/")
	if !ok {
		return ""
	}
	end := strings.IndexAny(rest, "/\n")
	return rest[:max(end, 0)]
}

// mounts lists the mounts of the process whose directory in /proc is given; none if it has ended.
func mounts(process string) []*mountinfo.Info {
	all, _ := mountinfo.GetMountsFromReader(strings.NewReader(read(process+"/mountinfo")), nil)
	return all
}

// below lists the machine's mounts at or below dir.
func below(dir string) (at []string) {
	for _, m := range mounts("/proc/self") {
		if strings.HasPrefix(m.Mountpoint+"/", dir+"/") {
			at = append(at, m.Mountpoint)
		}
	}
	return at
}

// started returns the start time of a process, which distinguishes it from a later one
// with the same ID.
func started(process string) string {
	_, rest, _ := strings.Cut(read(process+"/stat"), ") ")
	if f := strings.Fields(rest); len(f) > 19 && f[0] != "Z" {
		return f[19]
	}
	return ""
}

// read returns the content of a file, or "" if it no longer exists.
func read(file string) string {
	b, _ := os.ReadFile(file)
	return string(b)
}

// machineNetwork lists the links of this network namespace and, if nft is installed,
// its nftables tables.
func machineNetwork() (map[string]bool, error) {
	all := map[string]bool{}
	links, err := os.ReadDir("/sys/class/net")
	if err != nil {
		return nil, err
	}
	for _, l := range links {
		all["link "+l.Name()] = true
	}
	nft, err := exec.LookPath("nft")
	if err != nil {
		return all, nil //nolint:nilerr // not installed
	}
	out, err := exec.Command(nft, "list", "tables").CombinedOutput()
	if err != nil {
		return nil, fmt.Errorf("nft list tables: %w: %s", err, out)
	}
	for line := range strings.Lines(string(out)) {
		all["nftables "+strings.TrimSpace(line)] = true
	}
	return all, nil
}
