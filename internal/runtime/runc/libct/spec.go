//go:build cgo && seccomp

package libct

import (
	"cmp"
	"fmt"
	"maps"
	"os"
	"path"
	"slices"
	"strconv"
	"strings"

	securejoin "github.com/cyphar/filepath-securejoin"
	"github.com/opencontainers/runtime-spec/specs-go"
	"golang.org/x/sys/unix"

	"github.com/wherry-project/wherry/internal/base/beneath"
	"github.com/wherry-project/wherry/internal/runtime"
	"github.com/wherry-project/wherry/internal/runtime/shim"
)

// newSpec returns the container's OCI specification.
func newSpec(l *shim.Launch, cfg runtime.ContainerConfig, rootfs string, users userNS) (*specs.Spec, error) {
	caps, err := capabilities(cfg)
	if err != nil {
		return nil, err
	}
	spec := &specs.Spec{
		Version: specs.Version,
		Root:    &specs.Root{Path: rootfs, Readonly: cfg.ReadOnlyRoot},
		Process: &specs.Process{
			Args: cfg.Args, Cwd: cwd(cfg.Cwd), Terminal: cfg.TTY, NoNewPrivileges: cfg.NoNewPrivileges,
			Capabilities: &specs.LinuxCapabilities{Bounding: caps, Effective: caps, Permitted: caps},
		},
		Linux: &specs.Linux{
			CgroupsPath: l.Cgroup,
			Resources:   resources(cfg),
			Namespaces:  namespaces(l, cfg),
			// Later mounts of the host propagate to the container; see isolate.
			RootfsPropagation: "rslave",
		},
	}
	if spec.Mounts, err = mounts(l, cfg, rootfs, users); err != nil {
		return nil, err
	}
	if sharesMounts(cfg.Mounts) {
		spec.Linux.RootfsPropagation = "rshared"
	}
	if !cfg.Privileged && !cfg.UnmaskedProc {
		spec.Linux.MaskedPaths = maskedPaths()
		spec.Linux.ReadonlyPaths = []string{"/proc/bus", "/proc/fs", "/proc/irq", "/proc/sys", "/proc/sysrq-trigger"}
	}
	if !cfg.Privileged && !unifiedCgroups() && !mountsAt(cfg, "/sys/fs/cgroup") {
		// The v1 hierarchies are mounted read-only, but the directory that contains them is not.
		spec.Linux.ReadonlyPaths = append(spec.Linux.ReadonlyPaths, "/sys/fs/cgroup")
	}
	if err := addDevices(spec, cfg); err != nil {
		return nil, err
	}
	return spec, nil
}

func maskedPaths() []string {
	return []string{
		"/proc/asound", "/proc/acpi", "/proc/interrupts", "/proc/kcore", "/proc/keys", "/proc/latency_stats",
		"/proc/timer_list", "/proc/timer_stats", "/proc/sched_debug", "/proc/scsi",
		"/sys/firmware", "/sys/devices/virtual/powercap",
	}
}

// namespaces returns the container's namespaces. Its UTS and IPC namespaces are those of podrun,
// which are the pod's.
func namespaces(l *shim.Launch, cfg runtime.ContainerConfig) []specs.LinuxNamespace {
	ns := []specs.LinuxNamespace{{Type: specs.MountNamespace}}
	if l.NetNS != "" {
		ns = append(ns, specs.LinuxNamespace{Type: specs.NetworkNamespace, Path: l.NetNS})
	}
	switch {
	case l.HostPID:
	case l.PIDNS != "":
		ns = append(ns, specs.LinuxNamespace{Type: specs.PIDNamespace, Path: l.PIDNS})
	default:
		ns = append(ns, specs.LinuxNamespace{Type: specs.PIDNamespace})
	}
	if unifiedCgroups() && !sharesCgroups(cfg) {
		// With cgroup v1 the container sees its own cgroup through bind mounts.
		ns = append(ns, specs.LinuxNamespace{Type: specs.CgroupNamespace})
	}
	return ns
}

func sharesCgroups(cfg runtime.ContainerConfig) bool { return cfg.HostCgroups && cfg.FirstID == 0 }

func unifiedCgroups() bool {
	var fs unix.Statfs_t
	return unix.Statfs("/sys/fs/cgroup", &fs) == nil && fs.Type == unix.CGROUP2_SUPER_MAGIC
}

// mounts returns the default mounts, the image's volumes and the container's mounts, which take
// precedence at the same target. The result is sorted so that no mount hides another.
func mounts(l *shim.Launch, cfg runtime.ContainerConfig, rootfs string, users userNS) ([]specs.Mount, error) {
	all := usualMounts(l, cfg.Privileged)
	volumes := slices.DeleteFunc(slices.Clone(cfg.Volumes), func(v string) bool {
		v = path.Clean(v)
		return mountsAt(cfg, v) || slices.ContainsFunc(all, func(m specs.Mount) bool { return m.Destination == v })
	})
	all = slices.DeleteFunc(all, func(m specs.Mount) bool {
		if mountsAt(cfg, m.Destination) {
			return true
		}
		// A container that mounts its own /dev also provides its own terminals.
		partOfDev := m.Type == "devpts" || m.Type == "mqueue"
		return partOfDev && mountsAt(cfg, "/dev")
	})
	if i := slices.IndexFunc(all, func(m specs.Mount) bool { return m.Type == "cgroup" }); i >= 0 {
		switch {
		case !unifiedCgroups():
			var err error
			if all[i], err = cgroupTree(l, cfg.Privileged); err != nil {
				return nil, err
			}
		case sharesCgroups(cfg):
			// A new mount in the host's cgroup namespace would reset options such as nsdelegate for the whole machine.
			const dir = "/sys/fs/cgroup"
			all[i] = specs.Mount{Destination: dir, Type: "bind", Source: dir, Options: []string{"bind", "private"}}
		}
	}
	fromImage, err := imageVolumes(l.Dir, rootfs, volumes, users)
	if err != nil {
		return nil, err
	}
	all = append(all, fromImage...)
	for _, m := range cfg.Mounts {
		out, err := mount(m)
		if err != nil {
			return nil, err
		}
		all = append(all, out)
	}
	return all, outerFirst(all, rootfs)
}

// usualMounts returns the default mounts of every container.
func usualMounts(l *shim.Launch, privileged bool) []specs.Mount {
	sys := "ro"
	if privileged {
		sys = "rw"
	}
	usual := []specs.Mount{
		{Destination: "/proc", Type: "proc", Source: "proc", Options: []string{"nosuid", "noexec", "nodev"}},
		{Destination: "/dev", Type: "tmpfs", Source: "tmpfs", Options: []string{"nosuid", "strictatime", "mode=755", "size=65536k"}},
		{Destination: "/dev/pts", Type: "devpts", Source: "devpts",
			Options: []string{"nosuid", "noexec", "newinstance", "ptmxmode=0666", "mode=0620", "gid=5"}},
		{Destination: "/dev/mqueue", Type: "mqueue", Source: "mqueue", Options: []string{"nosuid", "noexec", "nodev"}},
		{Destination: "/sys", Type: "sysfs", Source: "sysfs", Options: []string{"nosuid", "noexec", "nodev", sys}},
		{Destination: "/sys/fs/cgroup", Type: "cgroup", Source: "cgroup", Options: []string{"nosuid", "noexec", "nodev", "relatime", sys}},
	}
	if l.Shm != "" {
		usual = append(usual, specs.Mount{Destination: "/dev/shm", Type: "bind", Source: l.Shm,
			Options: []string{"rbind", "nosuid", "noexec", "nodev"}})
	}
	return usual
}

// mount converts m to its OCI form.
func mount(m runtime.Mount) (specs.Mount, error) {
	out := specs.Mount{Destination: path.Clean(m.Target), Source: cmp.Or(m.Source, m.Type), Type: m.Type}
	if m.Type == "" || m.Type == "bind" {
		out.Type = "bind"
		out.Options = append(out.Options, "rbind")
		switch m.Propagation {
		case runtime.PropagationPrivate:
			out.Options = append(out.Options, "rprivate")
		case runtime.PropagationFromHost:
			out.Options = append(out.Options, "rslave")
		case runtime.PropagationBoth:
			out.Options = append(out.Options, "rshared")
		default:
			return out, shim.Errorf(shim.KindInvalid, "mount %s: unknown propagation %q", m.Target, m.Propagation)
		}
	}
	switch {
	case m.RecursiveReadOnly:
		out.Options = append(out.Options, "ro", "rro")
	case m.ReadOnly:
		out.Options = append(out.Options, "ro")
	}
	if out.Type == "bind" && (m.ReadOnly || m.RecursiveReadOnly) {
		// With any flag among the options, libcontainer replaces all flags of the source.
		var st unix.Statfs_t
		if err := unix.Statfs(m.Source, &st); err != nil {
			return out, startError(fmt.Errorf("mount %s: %w", m.Target, &os.PathError{Op: "statfs", Path: m.Source, Err: err}))
		}
		for flag, option := range map[int64]string{unix.ST_NOSUID: "nosuid", unix.ST_NODEV: "nodev", unix.ST_NOEXEC: "noexec"} {
			if st.Flags&flag != 0 {
				out.Options = append(out.Options, option)
			}
		}
	}
	out.Options = append(out.Options, m.Options...)
	return out, nil
}

// imageVolumes bind-mounts the image's volumes from the root file system, before other mounts
// cover them, and returns the mounts that put them in place. Because they are separate mounts,
// they stay writable when the root is read-only.
func imageVolumes(dir, rootfs string, volumes []string, users userNS) ([]specs.Mount, error) {
	var out []specs.Mount
	for i, v := range volumes {
		v = path.Clean(v)
		if strings.HasPrefix(v, "/proc/") || strings.HasPrefix(v, "/sys/") {
			continue // managed by the kernel
		}
		from, err := securejoin.SecureJoin(rootfs, v)
		if err != nil {
			return nil, fmt.Errorf("the image's volume %q: %w", v, err)
		}
		fd, err := users.openDir(rootfs, strings.TrimPrefix(from, rootfs))
		if err != nil {
			return nil, shim.Errorf(shim.KindInvalid, "the image's volume %q: %v", v, err)
		}
		source := beneath.Join(dir, "volumes", strconv.Itoa(i))
		err = os.MkdirAll(source, 0o700)
		if err == nil {
			err = unix.Mount(fmt.Sprint("/proc/self/fd/", fd), source, "", unix.MS_BIND, "")
		}
		unix.Close(fd)
		if err != nil {
			return nil, fmt.Errorf("mount the image's volume %q: %w", v, err)
		}
		out = append(out, specs.Mount{Destination: v, Type: "bind", Source: source, Options: []string{"rbind", "rprivate"}})
	}
	return out, nil
}

// outerFirst sorts mounts by their depth in the root file system, after resolving symbolic links.
func outerFirst(mounts []specs.Mount, rootfs string) error {
	depth := map[string]int{}
	for _, m := range mounts {
		at, err := securejoin.SecureJoin(rootfs, m.Destination)
		if err != nil {
			return fmt.Errorf("mount %s: %w", m.Destination, err)
		}
		depth[m.Destination] = strings.Count(at, "/")
	}
	slices.SortStableFunc(mounts, func(a, b specs.Mount) int { return depth[a.Destination] - depth[b.Destination] })
	return nil
}

// mountsAt reports whether the container has its own mount for a target.
func mountsAt(cfg runtime.ContainerConfig, target string) bool {
	return slices.ContainsFunc(cfg.Mounts, func(m runtime.Mount) bool { return path.Clean(m.Target) == target })
}

func resources(cfg runtime.ContainerConfig) *specs.LinuxResources {
	r := cfg.Resources
	deny := specs.LinuxDeviceCgroup{Allow: false, Access: "rwm"}
	if cfg.Privileged {
		deny.Allow = true
	}
	out := &specs.LinuxResources{Devices: []specs.LinuxDeviceCgroup{deny}}
	cpu := &specs.LinuxCPU{Cpus: r.CPUs, Mems: r.Mems}
	if r.CPUShares != 0 {
		cpu.Shares = &r.CPUShares
	}
	if r.CPUQuota != 0 {
		period := r.CPUPeriod
		period = cmp.Or(period, 100_000)
		cpu.Quota = &r.CPUQuota
		cpu.Period = &period
	}
	if *cpu != (specs.LinuxCPU{}) {
		out.CPU = cpu
	}
	if r.Memory != 0 {
		out.Memory = &specs.LinuxMemory{Limit: &r.Memory}
	}
	for page, limit := range r.HugePages {
		out.HugepageLimits = append(out.HugepageLimits, specs.LinuxHugepageLimit{Pagesize: shim.PageName(page), Limit: uint64(limit)})
	}
	if r.Pids != 0 {
		out.Pids = &specs.LinuxPids{Limit: &r.Pids}
	}
	if unifiedCgroups() {
		// Kill all processes of a container if one is killed for memory, and allow no swap beyond a limit.
		out.Unified = map[string]string{"memory.oom.group": "1"}
		maps.Copy(out.Unified, r.Unified)
		if r.Memory > 0 {
			out.Memory.Swap = &r.Memory
		}
	}
	return out
}

// defaultCaps returns the 14 capabilities that container runtimes grant by default.
func defaultCaps() []string {
	return []string{
		"CAP_AUDIT_WRITE", "CAP_CHOWN", "CAP_DAC_OVERRIDE", "CAP_FOWNER", "CAP_FSETID", "CAP_KILL", "CAP_MKNOD",
		"CAP_NET_BIND_SERVICE", "CAP_NET_RAW", "CAP_SETFCAP", "CAP_SETGID", "CAP_SETPCAP", "CAP_SETUID", "CAP_SYS_CHROOT",
	}
}

func capabilities(cfg runtime.ContainerConfig) ([]string, error) {
	all, err := knownCaps()
	if err != nil {
		return nil, err
	}
	if cfg.Privileged {
		return all, nil
	}
	caps := defaultCaps()
	for _, name := range cfg.CapDrop {
		if name, err = capName(name); err != nil {
			return nil, err
		}
		caps = slices.DeleteFunc(caps, func(c string) bool { return name == "CAP_ALL" || c == name })
	}
	for _, name := range cfg.CapAdd {
		if name, err = capName(name); err != nil {
			return nil, err
		}
		if name == "CAP_ALL" {
			// Capabilities that are dropped by name stay dropped.
			for _, c := range all {
				if !slices.ContainsFunc(cfg.CapDrop, func(d string) bool { d, _ = capName(d); return d == c }) {
					caps = append(caps, c)
				}
			}
			continue
		}
		caps = append(caps, name)
	}
	slices.Sort(caps)
	return slices.Compact(caps), nil
}

func capName(name string) (string, error) {
	name = strings.ToUpper(name)
	if !strings.HasPrefix(name, "CAP_") {
		name = "CAP_" + name
	}
	if name != "CAP_ALL" && !slices.Contains(allCaps(), name) {
		return "", shim.Errorf(shim.KindInvalid, "unknown capability %q", strings.TrimPrefix(name, "CAP_"))
	}
	return name, nil
}

// has reports whether this process has a capability.
func has(capability uint) bool {
	header := unix.CapUserHeader{Version: unix.LINUX_CAPABILITY_VERSION_3}
	var data [2]unix.CapUserData
	if unix.Capget(&header, &data[0]) != nil {
		return false
	}
	return data[capability/32].Effective&(1<<(capability%32)) != 0
}
