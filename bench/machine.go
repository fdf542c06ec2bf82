package main

import (
	"bufio"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"time"

	"golang.org/x/sys/unix"
)

// describeMachine prints the properties of the machine that affect the results.
func (b *bench) describeMachine() error {
	var uts unix.Utsname
	if err := unix.Uname(&uts); err != nil {
		return err
	}
	sync, err := b.syncTime()
	if err != nil {
		return fmt.Errorf("time of a sync: %w", err)
	}
	busy, err := busyProcessors()
	if err != nil {
		return err
	}
	t := &table{title: "The machine", head: []string{"", ""}}
	t.add("when", time.Now().UTC().Format("2006-01-02 15:04 UTC")+", "+b.version())
	t.add("processors", fmt.Sprintf("%d × %s", runtime.NumCPU(), field("/proc/cpuinfo", "model name")))
	t.add("memory", field("/proc/meminfo", "MemTotal"))
	t.add("system", fmt.Sprintf("Linux %s %s, %s, cgroup %s",
		unix.ByteSliceToString(uts.Release[:]), unix.ByteSliceToString(uts.Machine[:]),
		strings.Trim(field("/etc/os-release", "PRETTY_NAME"), `"`), cgroups()))
	t.add("disk", fmt.Sprintf("%s; fdatasync of a growing file p50 %s, p99 %s", fileSystem(b.dir), sync.p50(), sync.p99()))
	t.add("Go", runtime.Version())
	t.add("load before", fmt.Sprintf("%.2f processors", busy))
	if busy > 0.25 {
		t.note("**The machine was not quiet**: other work was running, and the figures are worse than they would be.")
	}
	b.out.show(t)
	return nil
}

// busyProcessors returns how many processors work during the next seconds. The load average would still show the build.
func busyProcessors() (float64, error) {
	var up, idle [2]float64 // seconds
	for i := range up {
		time.Sleep(time.Duration(i) * 3 * time.Second)
		if _, err := fmt.Sscan(firstLine("/proc/uptime"), &up[i], &idle[i]); err != nil {
			return 0, fmt.Errorf("read /proc/uptime: %w", err)
		}
	}
	return max(float64(runtime.NumCPU())-(idle[1]-idle[0])/(up[1]-up[0]), 0), nil
}

// version returns the output of controld --version.
func (b *bench) version() string {
	out, err := exec.Command(filepath.Join(b.bin, "controld"), "--version").Output()
	if err != nil {
		return "version unknown (" + err.Error() + ")"
	}
	return strings.TrimSpace(string(out))
}

// syncTime measures a file sync, the minimum cost of every durable write.
func (b *bench) syncTime() (samples, error) {
	f, err := os.Create(filepath.Join(b.dir, "sync"))
	if err != nil {
		return nil, err
	}
	defer os.Remove(f.Name())
	defer f.Close()
	var s samples
	block := make([]byte, 512)
	for range 300 {
		start := time.Now()
		if _, err := f.Write(block); err != nil {
			return nil, err
		}
		if err := unix.Fdatasync(int(f.Fd())); err != nil {
			return nil, err
		}
		s = append(s, time.Since(start))
	}
	return s, nil
}

func firstLine(file string) string {
	b, err := os.ReadFile(file)
	if err != nil {
		return "unknown"
	}
	line, _, _ := strings.Cut(string(b), "\n")
	return line
}

// field returns the value in the first line that begins with key.
func field(file, key string) string {
	f, err := os.Open(file)
	if err != nil {
		return "unknown"
	}
	defer f.Close()
	for s := bufio.NewScanner(f); s.Scan(); {
		if rest, ok := strings.CutPrefix(s.Text(), key); ok {
			return strings.Trim(rest, " \t:=")
		}
	}
	return "unknown"
}

func cgroups() string {
	var st unix.Statfs_t
	switch {
	case unix.Statfs("/sys/fs/cgroup", &st) == nil && st.Type == unix.CGROUP2_SUPER_MAGIC:
		return "v2"
	case unix.Statfs("/sys/fs/cgroup/unified", &st) == nil && st.Type == unix.CGROUP2_SUPER_MAGIC:
		return "v1 with a v2 tree beside it"
	}
	return "v1"
}

// fileSystem returns the name of a directory's file system.
func fileSystem(dir string) string {
	var st unix.Statfs_t
	if err := unix.Statfs(dir, &st); err != nil {
		return "unknown"
	}
	names := map[int64]string{
		unix.EXT4_SUPER_MAGIC: "ext4", unix.XFS_SUPER_MAGIC: "xfs", unix.BTRFS_SUPER_MAGIC: "btrfs",
		unix.TMPFS_MAGIC: "tmpfs (no disk at all: give -dir)", unix.OVERLAYFS_SUPER_MAGIC: "overlay",
	}
	if n := names[int64(st.Type)]; n != "" {
		return n
	}
	return fmt.Sprintf("file system %#x", st.Type)
}
