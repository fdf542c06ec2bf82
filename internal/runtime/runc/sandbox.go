package runc

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/wherry-project/wherry/internal/base/beneath"
	"github.com/wherry-project/wherry/internal/runtime"
	"github.com/wherry-project/wherry/internal/runtime/shim"
)

// sandbox is the state of one sandbox, which the shim's events keep current.
type sandbox struct {
	r           *Runtime
	id          string
	dir, runDir string
	used        atomic.Bool // this noded has started a container in it

	entering sync.RWMutex // held for reading while a runner starts a program
	traced   bool         // a container may trace others, so execs need the shim; guarded by entering

	mu         sync.Mutex
	pod        shim.Pod
	cfg        runtime.SandboxConfig
	shim       int    // the shim's pid
	pidns      string // the shared process namespace
	lost       bool
	killed     bool // see KillSandbox
	pauses     int  // the calls of PauseSandbox that have not resumed
	resumed    time.Time
	removing   bool
	watching   net.Conn // the connection for the shim's events
	containers map[string]*container
}

type container struct {
	runtime.Container
	stopSignal syscall.Signal
	tracer     bool
	done       chan struct{} // closed when it is no longer running
}

func (r *Runtime) newSandbox(id string) *sandbox {
	return &sandbox{
		r: r, id: id,
		dir: beneath.Join(r.cfg.StateDir, id), runDir: beneath.Join(r.cfg.RunDir, id),
		containers: map[string]*container{},
	}
}

func socketPath(runDir, id string) string { return beneath.Join(runDir, id, "sock") }

// cgroupOf returns the path of a sandbox's cgroup.
func (r *Runtime) cgroupOf(cfg runtime.SandboxConfig) string {
	return beneath.Join(beneath.Path(PodsCgroup(r.cfg.CgroupRoot), cfg.CgroupParent), "pod"+cfg.ID)
}

func (r *Runtime) shimsCgroup() string { return filepath.Join(r.cfg.CgroupRoot, "shims") }

// load reads the sandbox's state from disk. Containers without a recorded exit are assumed to be
// running. It returns an error if a container's record is damaged, since that container may run unnoticed.
func (s *sandbox) load(pod shim.Pod) (damaged error) {
	s.pod = pod
	_ = json.Unmarshal(pod.Config, &s.cfg) // empty where pod could not be read
	for _, id := range append(containersIn(s.dir), containersIn(s.runDir)...) {
		c, err := s.loadContainer(id)
		s.traced = s.traced || err != nil || c.tracer // the shim may be starting a container that has no record yet
		switch {
		case err == nil:
			s.containers[c.ID] = c
		case !errors.Is(err, fs.ErrNotExist): // otherwise the container was never started, or its start was not recorded
			damaged = err
		}
	}
	return damaged
}

func (s *sandbox) loadContainer(id string) (*container, error) {
	dir := s.containerDir(id)
	rec, err := shim.ReadRecord(dir)
	if err != nil {
		return nil, err
	}
	c, err := s.fromRecord(rec)
	if err != nil {
		return nil, err
	}
	if exit, err := shim.ReadExit(dir); err == nil {
		c.end(exit)
	}
	return c, nil
}

func (s *sandbox) fromRecord(rec shim.Record) (*container, error) {
	var cfg runtime.ContainerConfig
	if err := json.Unmarshal(rec.Create.Launch.Config, &cfg); err != nil {
		return nil, err
	}
	return &container{
		done: make(chan struct{}), stopSignal: cfg.StopSignal, tracer: rec.Create.Tracer,
		Container: runtime.Container{
			ID: rec.ID, SandboxID: s.id, Name: cfg.Name, Attempt: cfg.Attempt, Labels: cfg.Labels,
			State: runtime.Running, PID: rec.Launched.PID, StartedAt: rec.StartedAt,
			LogPath: rec.Create.LogPath, Cgroup: rec.Create.Launch.Cgroup,
			Upper: filepath.Join(cmp.Or(cfg.LayerDir, rec.Create.Launch.Dir), "upper"), UpperRetained: cfg.LayerDir != "",
			UID: rec.Launched.UID, GID: rec.Launched.GID, Warnings: rec.Launched.Warnings,
			Groups: slices.Clone(rec.Launched.Groups[:min(len(rec.Launched.Groups), runtime.MaxReportedGroups)]),
		},
	}, nil
}

func (c *container) end(e shim.Exit) {
	c.State = runtime.Exited
	c.ExitCode = e.Code
	c.Signal = syscall.Signal(e.Signal)
	c.OOMKilled = e.OOMKilled
	c.FinishedAt = e.FinishedAt
	close(c.done)
}

// connect reads the state of the containers from the shim and starts to follow its events. When
// it returns, the containers have the state that the shim reported.
func (s *sandbox) connect(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, answerTimeout)
	defer cancel()
	nc, err := s.dial(ctx)
	if err != nil {
		return translate(err)
	}
	conn := shim.NewConn(nc)
	stop := context.AfterFunc(ctx, func() { _ = nc.SetDeadline(time.Unix(1, 0)) })
	hello, err := conn.Call(shim.Request{Op: shim.OpHello})
	var all *shim.Response
	if err == nil {
		all, err = conn.Call(shim.Request{Op: shim.OpWatch})
	}
	if !stop() && err == nil {
		err = ctx.Err()
	}
	if err != nil {
		nc.Close()
		return translate(err)
	}
	s.mu.Lock()
	s.shim = hello.PID
	s.pidns = hello.PIDNS
	s.watching = nc
	known := map[string]bool{}
	for _, p := range all.Containers {
		known[p.ID] = true
		s.progressLocked(p, false)
	}
	for id, c := range s.containers {
		if c.State == runtime.Running && !known[id] {
			// The shim removed the container, but noded died before it had deleted the container's files.
			delete(s.containers, id)
			close(c.done)
		}
	}
	s.mu.Unlock()
	s.r.wg.Go(func() { s.follow(conn, nc) })
	return nil
}

const answerTimeout = 20 * time.Second

// follow processes the shim's events until the shim ends or the runtime is closed.
func (s *sandbox) follow(conn *shim.Conn, nc net.Conn) {
	defer nc.Close()
	for {
		resp, err := conn.ReadResponse()
		if err != nil {
			s.mu.Lock()
			expected := s.removing || s.r.ctx.Err() != nil || s.watching != nc
			s.mu.Unlock()
			if !expected {
				s.r.log.Warn("sandbox's shim has exited", "sandbox", s.id, "err", err)
				s.lose()
				s.r.events.push(runtime.Event{Kind: runtime.SandboxLost, SandboxID: s.id})
			}
			return
		}
		s.mu.Lock()
		for _, p := range resp.Containers {
			s.progressLocked(p, true)
		}
		s.mu.Unlock()
	}
}

// progressLocked applies the state of a container that the shim reported.
func (s *sandbox) progressLocked(p shim.Progress, notify bool) {
	c := s.containers[p.ID]
	if c == nil {
		// An earlier noded started the container, or the response to this noded's start request has
		// not arrived yet.
		var err error
		if c, err = s.loadContainer(p.ID); err != nil {
			s.r.log.Warn("read container state failed", "sandbox", s.id, "container", p.ID, "err", err)
			return
		}
		s.containers[p.ID] = c
		if c.State == runtime.Exited { // its exit is already on disk
			if notify {
				s.r.events.push(runtime.Event{Kind: runtime.ContainerExited, SandboxID: s.id, Container: c.Container})
			}
			return
		}
	}
	if p.Exit == nil || c.State != runtime.Running {
		return
	}
	c.end(*p.Exit)
	if notify {
		s.r.events.push(runtime.Event{Kind: runtime.ContainerExited, SandboxID: s.id, Container: c.Container})
	}
}

// lose marks the sandbox and its running containers as lost, except containers whose exit the
// shim had already recorded.
func (s *sandbox) lose() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.lost = true
	for _, c := range s.containers {
		if c.State != runtime.Running {
			continue
		}
		if exit, err := shim.ReadExit(s.containerDir(c.ID)); err == nil {
			c.end(exit)
			continue
		}
		c.State = runtime.Lost
		c.ExitCode = runtime.ExitLost
		c.FinishedAt = time.Now()
		close(c.done)
	}
}

func (s *sandbox) disconnect() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.watching != nil {
		s.watching.Close()
		s.watching = nil
	}
}

func (s *sandbox) isLost() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.lost
}

func (s *sandbox) snapshot() runtime.Sandbox {
	s.mu.Lock()
	defer s.mu.Unlock()
	out := runtime.Sandbox{
		ID: s.id, Name: s.cfg.Name, State: runtime.SandboxReady, StartedAt: s.pod.StartedAt, PID: s.shim,
		NetNS: s.cfg.NetNS, Cgroup: s.pod.Cgroup, Dir: s.dir, Labels: s.cfg.Labels,
	}
	if s.lost {
		out.State = runtime.SandboxGone
	}
	for _, c := range s.containers {
		out.Containers = append(out.Containers, c.Container)
	}
	slices.SortFunc(out.Containers, func(a, b runtime.Container) int { return a.StartedAt.Compare(b.StartedAt) })
	return out
}

func (s *sandbox) container(id string) (runtime.Container, bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	c, ok := s.containers[id]
	if !ok {
		return runtime.Container{}, false
	}
	return c.Container, true
}

func (s *sandbox) doneOf(id string) <-chan struct{} {
	s.mu.Lock()
	defer s.mu.Unlock()
	if c, ok := s.containers[id]; ok {
		return c.done
	}
	closed := make(chan struct{})
	close(closed)
	return closed
}

func (s *sandbox) stopSignal(id string) syscall.Signal {
	s.mu.Lock()
	defer s.mu.Unlock()
	if c, ok := s.containers[id]; ok {
		return c.stopSignal
	}
	return 0
}

// startContainer makes the shim start a container.
func (s *sandbox) startContainer(ctx context.Context, cfg runtime.ContainerConfig) (runtime.Container, error) {
	none := runtime.Container{}
	if _, ok := s.container(cfg.ID); ok {
		return none, fmt.Errorf("container %q: %w", cfg.ID, runtime.ErrExists)
	}
	s.mu.Lock()
	pod := s.pod
	sandboxCfg := s.cfg
	pidns := s.pidns
	s.mu.Unlock()
	if cfg.FirstID != sandboxCfg.FirstID {
		return none, fmt.Errorf("the pod was started with other user IDs than container %q needs; delete the pod: %w",
			cfg.Name, runtime.ErrInvalid)
	}
	ownPIDs := !sandboxCfg.HostPID && !sandboxCfg.SharePID
	if cfg.PIDOf != "" && ownPIDs {
		with, ok := s.container(cfg.PIDOf)
		if !ok {
			return none, runtime.NotFound("container", cfg.PIDOf)
		}
		if with.State != runtime.Running {
			return none, fmt.Errorf("container %q: %w", cfg.PIDOf, runtime.ErrNotRunning)
		}
		pidns = fmt.Sprintf("/proc/%d/ns/pid", with.PID)
		ownPIDs = false
	}
	raw, err := json.Marshal(cfg)
	if err != nil {
		return none, err
	}
	dir, err := s.makeContainerDir(cfg.ID)
	if err != nil {
		return none, err
	}
	log := cfg.LogPath
	if log != "" && !filepath.IsAbs(log) {
		log = beneath.Path(sandboxCfg.LogDir, log)
	}
	var devices []string
	if !cfg.Privileged { // otherwise it may open every device
		for _, d := range cfg.Devices {
			devices = append(devices, d.Source)
		}
	}
	tracer := traces(cfg) && !sandboxCfg.HostPID
	if tracer {
		s.entering.Lock()
		s.traced = true
		s.entering.Unlock()
	}
	resp, err := s.call(ctx, shim.Request{Op: shim.OpCreate, Container: cfg.ID, Create: &shim.Create{
		TTY: cfg.TTY, Stdin: cfg.Stdin, StdinOnce: cfg.StdinOnce, AwaitAttach: cfg.AwaitAttach,
		LogPath: log, LogMaxSize: sandboxCfg.LogMaxSize, LogMaxFiles: sandboxCfg.LogMaxFiles, Journal: cfg.Journal,
		OwnPIDs: ownPIDs, Tracer: tracer, Devices: devices,
		Launch: shim.Launch{
			Op: shim.OpCreate, ID: shim.StateID(s.id, cfg.ID), Dir: dir, RunDir: s.runDir, Cgroup: beneath.Join(pod.Cgroup, cfg.ID),
			NetNS: sandboxCfg.NetNS, PIDNS: pidns, HostPID: sandboxCfg.HostPID, Shm: shim.ShmDir(s.runDir),
			SharedProc: pod.SharedProc(), Cache: s.r.cfg.RunDir, Config: raw,
		},
	}})
	if err != nil {
		if ctx.Err() == nil && !errors.Is(err, runtime.ErrExists) && !errors.Is(err, runtime.ErrLost) {
			_ = s.removeContainerDir(cfg.ID) // the shim has cleaned up its part; the rest is removed with the sandbox
		}
		return none, err
	}
	c, err := s.fromRecord(*resp.Container)
	if err != nil {
		return none, err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if known := s.containers[cfg.ID]; known != nil { // the shim's event arrived first
		return known.Container, nil
	}
	if s.lost {
		return none, fmt.Errorf("sandbox %q: %w", s.id, runtime.ErrLost)
	}
	s.containers[cfg.ID] = c
	for _, w := range c.Warnings {
		s.r.log.Warn("container runs with fewer restrictions than requested", "sandbox", s.id, "container", cfg.ID, "warning", w)
	}
	return c.Container, nil
}

// traces reports whether a container may read and control the processes of other containers.
// Privileged containers do not count, because they control the whole machine anyway.
func traces(cfg runtime.ContainerConfig) bool {
	return !cfg.Privileged && slices.ContainsFunc(cfg.CapAdd, func(name string) bool {
		name = strings.TrimPrefix(strings.ToUpper(name), "CAP_")
		return name == "SYS_PTRACE" || name == "ALL"
	})
}

func (s *sandbox) removeContainer(ctx context.Context, id string) error {
	c, ok := s.container(id)
	if s.isLost() {
		if ok {
			// The shim is gone, so clean up here.
			if err := s.r.groups.Kill(c.Cgroup, killTimeout); err != nil {
				return err
			}
			if err := s.r.groups.Remove(c.Cgroup); err != nil {
				return err
			}
			if err := os.RemoveAll(beneath.Join(shim.StateRoot(s.runDir), shim.StateID(s.id, id))); err != nil {
				return err
			}
		}
	} else if _, err := s.call(ctx, shim.Request{Op: shim.OpRemove, Container: id}); err != nil {
		return err
	}
	if id != "" {
		if err := s.removeContainerDir(id); err != nil {
			return err
		}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if c := s.containers[id]; c != nil {
		if c.State == runtime.Running { // the shim's event has not arrived yet
			c.State = runtime.Exited
			close(c.done)
		}
		delete(s.containers, id)
	}
	return nil
}

const killTimeout = 10 * time.Second
