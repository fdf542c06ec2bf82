package runc

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"net"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/wherry-project/wherry/internal/base/filetree"
	"github.com/wherry-project/wherry/internal/base/mounts"
	"github.com/wherry-project/wherry/internal/runtime"
	"github.com/wherry-project/wherry/internal/runtime/shim"
)

// StartSandbox implements runtime.Runtime.
func (r *Runtime) StartSandbox(ctx context.Context, cfg runtime.SandboxConfig) (runtime.Sandbox, error) {
	if err := cfg.Validate(); err != nil {
		return runtime.Sandbox{}, err
	}
	if n := len(socketPath(r.cfg.RunDir, cfg.ID)); n > maxSocket {
		return runtime.Sandbox{}, fmt.Errorf("sandbox id %q is too long for a socket in %s: %w", cfg.ID, r.cfg.RunDir, runtime.ErrInvalid)
	}
	defer r.lockID(cfg.ID)()
	switch s, err := r.ready(cfg.ID); {
	case err == nil:
		return s.snapshot(), nil
	case errors.Is(err, runtime.ErrLost):
		if err := r.remove(ctx, cfg.ID); err != nil {
			return runtime.Sandbox{}, err
		}
	}
	s := r.newSandbox(cfg.ID)
	if err := s.start(ctx, cfg); err != nil {
		// Register the sandbox as lost, so that remove can find it.
		s.lose()
		r.mu.Lock()
		r.sandboxes[cfg.ID] = s
		r.mu.Unlock()
		if rerr := r.remove(context.WithoutCancel(ctx), cfg.ID); rerr != nil {
			r.log.Warn("incomplete sandbox found", "sandbox", cfg.ID, "err", rerr)
		}
		return runtime.Sandbox{}, err
	}
	r.mu.Lock()
	r.sandboxes[cfg.ID] = s
	r.mu.Unlock()
	return s.snapshot(), nil
}

func (s *sandbox) start(ctx context.Context, cfg runtime.SandboxConfig) error {
	raw, err := json.Marshal(cfg)
	if err != nil {
		return err
	}
	shm := cmp.Or(cfg.ShmSize, 64<<20)
	s.cfg = cfg
	s.pod = shim.Pod{
		Format: shim.Format, ID: s.id, StartedAt: time.Now(), Dir: s.dir, RunDir: s.runDir, Podrun: s.r.cfg.Podrun,
		Hostname: cfg.Hostname, NetNS: cfg.NetNS, Sysctls: hostSysctls(cfg), ShmSize: shm, SharePID: cfg.SharePID, FirstID: cfg.FirstID,
		Cgroup: s.r.cgroupOf(cfg), Cgroups: s.r.groups, Config: raw,
	}
	if err := os.Mkdir(s.dir, 0o700); err != nil && !errors.Is(err, fs.ErrExist) {
		return err
	}
	if err := shim.WriteFile(shim.PodFile(s.dir), s.pod, false); err != nil {
		return err
	}
	if err := os.MkdirAll(shim.StateRoot(s.runDir), 0o700); err != nil {
		return err
	}
	if err := s.r.limitPods(); err != nil {
		return err
	}
	began := time.Now()
	if err := s.r.groups.Create(s.pod.Cgroup); err != nil {
		return fmt.Errorf("create the sandbox's cgroup: %w", err)
	}
	own := limits(cfg.Resources)
	own.Pids = cmp.Or(own.Pids, s.r.cfg.SandboxPids)
	if err := s.r.groups.Set(s.pod.Cgroup, own); err != nil {
		return err
	}
	s.r.changedCgroup("create", began)
	if err := s.startShim(); err != nil {
		return fmt.Errorf("start the sandbox's shim: %w", err)
	}
	s.r.wake() // not earlier: it holds the kernel's lock of all cgroups while it waits
	if err := s.connect(ctx); err != nil {
		return fmt.Errorf("start sandbox %s: %w%s", s.id, err, s.shimLog())
	}
	return nil
}

// hostSysctls returns the sysctls as the shim writes them. The shim is outside the pod's user namespace, so groups have the
// host's IDs.
func hostSysctls(cfg runtime.SandboxConfig) map[string]string {
	const pings = "net.ipv4.ping_group_range"
	var low, high uint32
	if _, err := fmt.Sscan(cfg.Sysctls[pings], &low, &high); err != nil || cfg.FirstID == 0 || low >= runtime.IDs {
		return cfg.Sysctls
	}
	all := maps.Clone(cfg.Sysctls)
	all[pings] = fmt.Sprint(cfg.FirstID+low, cfg.FirstID+min(high, runtime.IDs-1))
	return all
}

// startShim starts the shim with a socket that accepts connections immediately: calls wait until
// the shim handles them.
func (s *sandbox) startShim() error {
	l, err := net.ListenUnix("unix", &net.UnixAddr{Name: socketPath(s.r.cfg.RunDir, s.id), Net: "unix"})
	if err != nil {
		return err
	}
	l.SetUnlinkOnClose(false)
	defer l.Close()
	socket, err := l.File()
	if err != nil {
		return err
	}
	defer socket.Close()
	log, err := os.OpenFile(s.shimLogPath(), os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o600)
	if err != nil {
		return err
	}
	defer log.Close()
	var namespaces uintptr
	if s.cfg.Hostname != "" {
		namespaces |= syscall.CLONE_NEWUTS
	}
	if !s.cfg.HostIPC {
		namespaces |= syscall.CLONE_NEWIPC
	}
	if namespaces == spareNamespaces {
		if h := s.r.shim.take(); h != nil && h.give(s.dir, socket, log) == nil {
			return h.socket.Close()
		}
	}
	null, err := os.OpenFile(os.DevNull, os.O_RDWR, 0)
	if err != nil {
		return err
	}
	defer null.Close()
	_, err = s.r.spawnShim([]string{"podshim", s.dir}, []uintptr{null.Fd(), null.Fd(), log.Fd(), socket.Fd()}, namespaces)
	return err
}

const (
	// spareLife is how long a spare shim waits for a pod. Pods mostly come in series.
	spareLife       = 5 * time.Second
	spareNamespaces = syscall.CLONE_NEWUTS | syscall.CLONE_NEWIPC
)

// startSpare starts the shim of the next pod in the background, unless a spare shim exists.
func (r *Runtime) startSpare() {
	if !r.sparing.CompareAndSwap(false, true) {
		return
	}
	r.wg.Go(func() {
		defer r.sparing.Store(false)
		h := r.shim.take()
		if h == nil {
			var err error
			if h, err = startHelper(func(files []uintptr) (int, error) {
				room := strings.Repeat(" ", len(r.cfg.StateDir)+maxSocket) // an ID is shorter than its socket's path
				return r.spawnShim([]string{shim.SpareName, r.cfg.Podrun, room}, files, spareNamespaces)
			}); err != nil {
				r.log.Warn("start spare shim failed", "err", err)
				return
			}
		}
		r.shim.put(h)
	})
}

// spawnShim starts podshim in the shims' cgroup. Its new namespaces will be the pod's.
func (r *Runtime) spawnShim(args []string, files []uintptr, namespaces uintptr) (int, error) {
	if err := r.groups.Create(r.shimsCgroup()); err != nil {
		return 0, err
	}
	// The shim gets its own session, so that it receives no signals for noded's session.
	sys := &syscall.SysProcAttr{Setsid: true, Cloneflags: namespaces}
	attr := &syscall.ProcAttr{
		Dir: "/",
		// Pass on nothing of noded's environment, in particular not NOTIFY_SOCKET.
		Env:   []string{"GOMAXPROCS=1", "PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"},
		Files: files,
		Sys:   sys,
	}
	home, v2 := r.groups.Home(r.shimsCgroup())
	if v2 { // start it in its cgroup, because moving it later takes 10 ms
		dir, err := os.Open(home)
		if err != nil {
			return 0, err
		}
		defer dir.Close()
		sys.UseCgroupFD = true
		sys.CgroupFD = int(dir.Fd())
		if pid, err := r.spawn(r.cfg.Podshim, args, attr); err == nil {
			return pid, nil
		}
		sys.UseCgroupFD = false // not supported by kernels before 5.7
	}
	pid, err := r.spawn(r.cfg.Podshim, args, attr)
	if err != nil {
		return 0, err
	}
	return pid, r.groups.Join(r.shimsCgroup(), pid)
}

// spawn starts a child process and returns its ID.
func (r *Runtime) spawn(path string, args []string, attr *syscall.ProcAttr) (int, error) {
	pidfd := -1
	attr.Sys.PidFD = &pidfd
	pid, err := syscall.ForkExec(path, args, attr)
	if err != nil {
		return 0, &os.PathError{Op: "execute", Path: path, Err: err}
	}
	r.reap(pid, pidfd)
	return pid, nil
}

// reap waits for a child's end while the runtime is open. After a restart of noded this is not
// necessary, because the child then has another parent.
func (r *Runtime) reap(pid, pidfd int) {
	_ = syscall.SetNonblock(pidfd, true)
	f := os.NewFile(uintptr(pidfd), "child")
	raw, err := f.SyscallConn()
	if err != nil {
		f.Close()
		return
	}
	stop := context.AfterFunc(r.ctx, func() { _ = f.SetReadDeadline(time.Unix(1, 0)) })
	r.wg.Go(func() {
		defer f.Close()
		defer stop()
		_ = raw.Read(func(uintptr) bool {
			var ws syscall.WaitStatus
			got, err := syscall.Wait4(pid, &ws, syscall.WNOHANG, nil)
			failed := err != nil && err != syscall.EINTR
			return got == pid || failed
		})
	})
}

func (s *sandbox) shimLogPath() string { return filepath.Join(s.dir, "shim.log") }

// shimLog returns the last output of a failed shim.
func (s *sandbox) shimLog() string {
	b, err := os.ReadFile(s.shimLogPath())
	b = bytes.TrimSpace(b)
	if err != nil || len(b) == 0 {
		return ""
	}
	return " (" + string(b[max(0, len(b)-500):]) + ")"
}

// KillSandbox implements runtime.Runtime. It does not need the shim.
func (r *Runtime) KillSandbox(_ context.Context, id string) error {
	s, err := r.sandbox(id)
	if errors.Is(err, runtime.ErrNotFound) {
		return nil
	}
	s.mu.Lock()
	s.killed = true
	err = s.thawLocked() // only removes the note of a pause
	s.mu.Unlock()
	return errors.Join(r.groups.Fence(s.cgroup()), err)
}

// cgroup returns the sandbox's cgroup, even if the sandbox's files could not be read.
func (s *sandbox) cgroup() string {
	if s.pod.Cgroup != "" {
		return s.pod.Cgroup
	}
	return s.r.cgroupOf(runtime.SandboxConfig{ID: s.id, CgroupParent: s.cfg.CgroupParent})
}

// RemoveSandbox implements runtime.Runtime.
func (r *Runtime) RemoveSandbox(ctx context.Context, id string) error {
	defer r.lockID(id)()
	return r.remove(ctx, id)
}

// remove undoes start. It also works after an interrupted start or remove.
func (r *Runtime) remove(ctx context.Context, id string) error {
	s, err := r.sandbox(id)
	if errors.Is(err, runtime.ErrNotFound) {
		return nil
	}
	s.mu.Lock()
	s.removing = true
	usable := !s.lost && !s.killed // the shim cannot stop a frozen container
	s.mu.Unlock()
	clean := false
	if usable {
		// Let the shim stop the containers, because it can wait for its own children.
		within, cancel := context.WithTimeout(ctx, r.stopTimeout)
		_, err := s.call(within, shim.Request{Op: shim.OpStop})
		cancel()
		if ctx.Err() != nil {
			s.mu.Lock()
			s.removing = false
			s.mu.Unlock()
			return ctx.Err()
		}
		clean = err == nil
		if !clean {
			r.log.Warn("sandbox's shim does not stop its containers; killing them", "sandbox", id, "err", err)
		}
	}
	s.disconnect()
	if err := s.removeRest(clean); err != nil {
		s.lose() // a partly removed sandbox cannot be used
		return fmt.Errorf("remove sandbox %s: %w", id, err)
	}
	s.lose()
	r.mu.Lock()
	delete(r.sandboxes, id)
	r.mu.Unlock()
	return nil
}

// removeRest removes everything that may be left of a sandbox. clean means that its shim has
// stopped all containers.
func (s *sandbox) removeRest(clean bool) error {
	group := s.cgroup()
	if err := s.killShim(); err != nil {
		return err
	}
	began := time.Now()
	if err := s.r.groups.Kill(group, killTimeout); err != nil {
		return err
	}
	if err := s.r.groups.Remove(group); err != nil {
		return err
	}
	s.r.changedCgroup("destroy", began)
	if !clean {
		if err := mounts.Detach(s.runDir, s.dir); err != nil {
			return err
		}
	}
	for _, id := range containersIn(s.runDir) {
		if err := s.removeContainerDir(id); err != nil {
			return err
		}
	}
	if err := os.RemoveAll(s.runDir); err != nil {
		return err
	}
	return filetree.Remove(s.dir)
}

// killShim kills the shim, even if it has not recorded its process ID.
func (s *sandbox) killShim() error {
	var p shim.Process
	if err := shim.ReadFile(shim.ProcessFile(s.runDir), &p); err == nil {
		return p.Kill(killTimeout)
	}
	pids, err := s.r.groups.Pids(s.r.shimsCgroup())
	if err != nil {
		return err
	}
	for _, pid := range pids {
		p, err := shim.FindProcess(pid)
		if err != nil {
			continue
		}
		line, err := os.ReadFile("/proc/" + strconv.Itoa(pid) + "/cmdline")
		if err == nil && strings.TrimRight(string(line), "\x00") == "podshim\x00"+s.dir {
			if err := p.Kill(killTimeout); err != nil {
				return err
			}
		}
	}
	return nil
}
