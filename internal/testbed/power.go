package testbed

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/wherry-project/wherry/internal/netns"
	"github.com/wherry-project/wherry/internal/network/link"
)

const (
	bridge     = "switch"
	offTimeout = 2 * time.Minute // for the kernel to end a host's processes
)

func (b *bedFiles) switchPin() string { return b.path("switch") }

// PowerOn starts a host that is off, together with its daemon. It does not wait for the daemon to
// be ready, which may depend on other hosts. It does nothing if the host is on.
func (t *Testbed) PowerOn(ctx context.Context, host string) error {
	return t.withHost(ctx, host, func(s *state, h hostState) error {
		if t.files.isOn(host) {
			return nil
		}
		t.progress("power on " + host)
		if err := t.emulator.boot(ctx, s, h); err != nil {
			return err
		}
		if !h.Joined {
			return nil
		}
		_, err := t.emulator.ask(ctx, host, request{Op: "start", Daemon: h.Role.Daemon(), Argv: s.daemon(h)})
		return err
	})
}

// PowerOff cuts a host's power: everything in it ends at once, and only what was on its disk
// remains.
func (t *Testbed) PowerOff(ctx context.Context, host string) error {
	return t.withHost(ctx, host, func(*state, hostState) error {
		t.progress("power off " + host)
		return t.emulator.halt(ctx, host)
	})
}

func (t *Testbed) withHost(ctx context.Context, host string, fn func(*state, hostState) error) error {
	if _, err := t.files.readState(); err != nil {
		return err
	}
	if _, _, err := t.files.machine(host); err != nil {
		return err
	}
	unlock, err := t.locks.lockHost(ctx, host)
	if err != nil {
		return err
	}
	defer unlock()
	s, h, err := t.files.machine(host)
	if err != nil {
		return err
	}
	return fn(s, h)
}

// emulator makes hosts of namespaces, cgroups and disks, and reaches into them. Its callers hold the locks.
type emulator struct {
	files *bedFiles
}

// boot starts a host's init and connects it to the switch. It first removes the remains of a failed
// boot.
func (e *emulator) boot(ctx context.Context, s *state, h hostState) error {
	if err := e.halt(ctx, h.Name); err != nil {
		return err
	}
	trees, err := hierarchies()
	if err != nil {
		return err
	}
	own := e.files.hostCgroup(h.Name)
	if err := makeCgroup(trees, "", own, true); err != nil {
		return err
	}
	for _, leaf := range []string{initCgroup, execCgroup} { // the init enables the controllers once it is in its leaf
		if err := makeCgroup(trees, own, leaf, false); err != nil {
			return err
		}
	}
	if err := os.MkdirAll(e.files.hostPath(h.Name, "log"), 0o755); err != nil {
		return err
	}
	if s.Disk != 0 && h.Role != RoleClient {
		if err := e.makeDisk(ctx, h.Name, s.Disk, s.FileSystem); err != nil {
			return err
		}
	}
	spec := hostSpec{
		Name: h.Name, MachineID: h.MachineID, Disk: e.files.hostPath(h.Name), FileSystem: s.FileSystem,
		HostsFile: s.hostsFile(), Path: s.searchPath(), Cgroup: e.files.hostCgroup(h.Name), Hierarchies: trees,
	}
	pid, ready, err := e.startInit(s, spec)
	if err != nil {
		return fmt.Errorf("start host %s: %w", h.Name, err)
	}
	defer ready.Close()
	p, err := e.files.readPower(h.Name)
	if err == nil {
		p.Pid = pid
		p.Start, err = startTime(pid)
	}
	if err == nil {
		err = e.files.writePower(h.Name, p)
	}
	if err == nil {
		err = e.plug(h, s.Families, pid, p.Cut)
	}
	if err == nil {
		err = awaitReady(ctx, ready)
	}
	if err != nil {
		undo, cancel := context.WithTimeout(context.WithoutCancel(ctx), offTimeout)
		defer cancel()
		return errors.Join(fmt.Errorf("start host %s: %w", h.Name, err), e.halt(undo, h.Name))
	}
	return nil
}

func awaitReady(ctx context.Context, ready *os.File) error {
	stop := context.AfterFunc(ctx, func() { _ = ready.SetReadDeadline(time.Now()) })
	defer stop()
	said, err := io.ReadAll(io.LimitReader(ready, 64<<10))
	switch {
	case string(said) == "ready":
		return nil
	case len(said) > 0:
		return errors.New(string(said))
	case ctx.Err() != nil:
		return ctx.Err()
	case err != nil:
		return err
	}
	return errors.New("its init exited without an error message; does the program call testbed.Host?")
}

// startInit forks the init into new namespaces and the host's cgroup.
func (e *emulator) startInit(s *state, spec hostSpec) (pid int, ready *os.File, err error) {
	b, err := json.Marshal(spec)
	if err != nil {
		return 0, nil, err
	}
	specPath := e.files.hostPath(spec.Name, "spec.json")
	if err := writeFile(specPath, b, 0o600); err != nil {
		return 0, nil, err
	}
	specFile, err := os.Open(specPath)
	if err != nil {
		return 0, nil, err
	}
	defer specFile.Close()
	control, err := e.listen(spec.Name)
	if err != nil {
		return 0, nil, err
	}
	defer control.Close()
	log, err := os.OpenFile(e.files.hostPath(spec.Name, "log", "host.log"), os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o644)
	if err != nil {
		return 0, nil, err
	}
	defer log.Close()
	ready, notify, err := os.Pipe()
	if err != nil {
		return 0, nil, err
	}
	defer notify.Close()
	cmd := &exec.Cmd{
		Path: s.Init, Args: []string{hostArg0, e.files.name + "/" + spec.Name}, Dir: "/", Env: hostEnv(spec.Path),
		Stdout: log, Stderr: log, ExtraFiles: []*os.File{specFile, control, notify},
		SysProcAttr: &syscall.SysProcAttr{Setsid: true, Cloneflags: unix.CLONE_NEWNS | unix.CLONE_NEWUTS |
			unix.CLONE_NEWIPC | unix.CLONE_NEWPID | unix.CLONE_NEWNET},
	}
	if err := startIn(cmd, spec.Hierarchies, spec.Cgroup, nil); err != nil {
		ready.Close()
		return 0, nil, err
	}
	go func() { _ = cmd.Wait() }() // reaps the init if this process outlives the host; ends with the host
	return cmd.Process.Pid, ready, nil
}

// halt kills a host's processes and removes their remains from the kernel. It is no error if the
// host is off or partially off.
func (e *emulator) halt(ctx context.Context, host string) error {
	ctx, cancel := context.WithTimeout(ctx, offTimeout)
	defer cancel()
	p, err := e.files.readPower(host)
	if err != nil {
		return err
	}
	if alive(p) { // first, because it ends all other processes of the host
		if err := unix.Kill(p.Pid, unix.SIGKILL); err != nil && !errors.Is(err, unix.ESRCH) {
			return fmt.Errorf("kill the init of %s: %w", host, err)
		}
	}
	trees, err := hierarchies()
	if err != nil {
		return err
	}
	if err := killProcesses(ctx, trees, e.files.hostCgroup(host), e.files.hostPath(host)); err != nil {
		return fmt.Errorf("power off %s: %w", host, err)
	}
	if err := removeCgroup(ctx, trees, e.files.hostCgroup(host)); err != nil {
		return fmt.Errorf("power off %s: %w", host, err)
	}
	if err := e.unplug(host); err != nil {
		return err
	}
	if err := os.Remove(e.files.hostPath(host, "control")); err != nil && !errors.Is(err, os.ErrNotExist) {
		return err
	}
	if p.Pid != 0 {
		p.Pid = 0
		p.Start = 0
		return e.files.writePower(host, p)
	}
	return nil
}

// makeSwitch makes the bridge that connects the hosts, in its own network namespace.
func (e *emulator) makeSwitch() error {
	if _, err := netns.Make(e.files.switchPin()); err != nil {
		return err
	}
	l, err := link.Open(e.files.switchPin())
	if err != nil {
		return err
	}
	defer l.Close()
	if err := l.AddBridge(bridge); err != nil {
		return err
	}
	return errors.Join(l.SetUp("lo"), l.SetUp(bridge))
}

// plug connects a host to the switch. The port is named after the host; the host's end is eth0. If
// the host is cut off, its port stays disconnected.
func (e *emulator) plug(h hostState, f Families, pid int, cut bool) error {
	inside, err := link.Open(fmt.Sprintf("/proc/%d/ns/net", pid))
	if err != nil {
		return err
	}
	defer inside.Close()
	l, err := link.Open(e.files.switchPin())
	if err != nil {
		return err
	}
	defer l.Close()
	a := h.Address.As16()
	mac := net.HardwareAddr{0x02, 0x57, a[12], a[13], a[14], a[15]} // the same after each power-on
	if _, err := l.AddVeth(link.Veth{Name: h.Name, Peer: "eth0", PeerMAC: mac, PeerNetNSHandle: inside}); err != nil {
		return err
	}
	if err := l.SetMaster(h.Name, bridge); err != nil {
		return err
	}
	eth0, ok, err := inside.Find("eth0")
	if err != nil || !ok {
		return errors.Join(errors.New("the host's network interface eth0 is missing"), err)
	}
	for _, a := range f.addresses(h.Address) {
		if err := inside.Addresses.Add(link.Address{Link: eth0.Index, Prefix: onSwitch(a)}); err != nil {
			return err
		}
	}
	if err := errors.Join(inside.SetUp("lo"), inside.SetUp("eth0")); err != nil {
		return err
	}
	if cut {
		return nil
	}
	return l.SetUp(h.Name)
}

// unplug removes a host's link. The kernel also does so when the host's namespace ends, but later.
func (e *emulator) unplug(host string) error {
	if ok, err := netns.Pinned(e.files.switchPin()); err != nil || !ok {
		return err
	}
	l, err := link.Open(e.files.switchPin())
	if err != nil {
		return err
	}
	defer l.Close()
	return l.Delete(host)
}

// Cut disconnects a host from the network; Heal reconnects it. The host's own interface stays up
// but loses its carrier. Both persist across power-off and power-on.
func (t *Testbed) Cut(ctx context.Context, host string) error {
	return t.setCable(ctx, host, "disconnect "+host+" from the network", true)
}

// Heal undoes Cut.
func (t *Testbed) Heal(ctx context.Context, host string) error {
	return t.setCable(ctx, host, "reconnect "+host+" to the network", false)
}

func (t *Testbed) setCable(ctx context.Context, host, step string, cut bool) error {
	return t.withHost(ctx, host, func(*state, hostState) error {
		t.progress(step)
		p, err := t.files.readPower(host)
		if err != nil {
			return err
		}
		p.Cut = cut
		if err := t.files.writePower(host, p); err != nil || !alive(p) {
			return err
		}
		l, err := link.Open(t.files.switchPin())
		if err != nil {
			return err
		}
		defer l.Close()
		if cut {
			return l.SetDown(host)
		}
		return l.SetUp(host)
	})
}

func (b *bedFiles) isOn(host string) bool {
	p, err := b.readPower(host)
	return err == nil && alive(p)
}

// alive reports whether the process recorded in p is still running.
func alive(p power) bool {
	if p.Pid == 0 {
		return false
	}
	start, err := startTime(p.Pid)
	return err == nil && start == p.Start
}

// startTime returns the start time of a running process, in clock ticks since the machine booted.
// Together with the pid, it identifies a process uniquely.
func startTime(pid int) (uint64, error) {
	b, err := os.ReadFile(filepath.Join("/proc", strconv.Itoa(pid), "stat"))
	if err != nil {
		return 0, err
	}
	fields := bytes.Fields(b[bytes.LastIndexByte(b, ')')+1:])
	if len(fields) < 20 {
		return 0, fmt.Errorf("process %d: malformed stat", pid)
	}
	if fields[0][0] == 'Z' || fields[0][0] == 'X' {
		return 0, fmt.Errorf("process %d has exited", pid)
	}
	return strconv.ParseUint(string(fields[19]), 10, 64)
}

// searchPath is PATH in the hosts: the cluster's programs, then the machine's.
func (s *state) searchPath() string {
	return s.Bin + ":/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
}

// daemon returns the command of a host's daemon.
func (s *state) daemon(h hostState) []string {
	return []string{filepath.Join(cmp.Or(h.Bin, s.Bin), h.Role.Daemon())}
}
