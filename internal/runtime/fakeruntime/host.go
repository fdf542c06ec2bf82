package fakeruntime

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/wherry-project/wherry/internal/base/beneath"
	"github.com/wherry-project/wherry/internal/runtime"
	"github.com/wherry-project/wherry/internal/runtime/shim"
)

// Program is a function that takes the place of a program in the containers of a Runtime. It returns
// the exit code.
type Program func(p *Proc) int

// Proc is the process of a Program.
type Proc struct {
	Args     []string
	Env      []string
	Cwd      string
	Hostname string
	TTY      bool
	Stdin    io.Reader
	Stdout   io.Writer
	Stderr   io.Writer
	// Signals delivers the signals sent to the process, except SIGKILL.
	Signals <-chan syscall.Signal
	// Killed is closed when the process is killed: the Program should return, and its result is
	// ignored.
	Killed <-chan struct{}
}

// Host holds sandboxes and their processes, as a real host would: they remain when a
// Runtime is closed. Create one with NewHost.
type Host struct {
	mu        sync.Mutex
	programs  map[string]Program
	fail      func(runtime.SandboxConfig) error
	sandboxes map[string]*fakeSandbox
	listeners map[*Runtime]struct{}
	pids      int
	now       func() time.Time
}

// NewHost returns a host with the given programs. The keys are the paths with which
// ContainerConfig.Args and ExecConfig.Args begin.
func NewHost(programs map[string]Program) *Host {
	return &Host{
		programs: programs, sandboxes: map[string]*fakeSandbox{}, listeners: map[*Runtime]struct{}{},
		pids: 100, now: time.Now,
	}
}

// FailSandboxes makes StartSandbox fail with the error that f returns, unless it is nil.
func (h *Host) FailSandboxes(f func(runtime.SandboxConfig) error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.fail = f
}

// LoseSandbox simulates the death of a sandbox's shim.
func (h *Host) LoseSandbox(id string) {
	h.mu.Lock()
	defer h.mu.Unlock()
	s, ok := h.sandboxes[id]
	if !ok || s.lost {
		return
	}
	s.lost = true
	for _, c := range s.containers {
		if c.State == runtime.Running {
			c.State = runtime.Lost
			c.ExitCode = runtime.ExitLost
			c.FinishedAt = h.now()
			c.proc.kill()
			close(c.ended)
		}
	}
	h.notifyLocked(runtime.Event{Kind: runtime.SandboxLost, SandboxID: id})
}

func (h *Host) notifyLocked(e runtime.Event) {
	for r := range h.listeners {
		r.push(e)
	}
}

type fakeSandbox struct {
	runtime.Sandbox
	cfg        runtime.SandboxConfig
	lost       bool
	containers map[string]*fakeContainer
}

type fakeContainer struct {
	runtime.Container
	cfg   runtime.ContainerConfig
	proc  *fakeProc
	log   *shim.Log
	ended chan struct{} // closed when it is no longer Running
}

// fakeProc is a running Program.
type fakeProc struct {
	signals chan syscall.Signal
	killed  chan struct{}
	once    sync.Once
	mu      sync.Mutex
	by      syscall.Signal // the signal that killed it
	stdin   *io.PipeWriter // nil without input
	out     fakeOutput
	done    chan struct{}
	code    int
}

func (p *fakeProc) kill() {
	p.once.Do(func() {
		p.mu.Lock()
		p.by = syscall.SIGKILL
		p.mu.Unlock()
		close(p.killed)
		if p.stdin != nil {
			p.stdin.Close()
		}
	})
}

func (p *fakeProc) signal(sig syscall.Signal) {
	if sig == syscall.SIGKILL {
		p.kill()
		return
	}
	select {
	case p.signals <- sig:
	default: // like the kernel, drop a signal that is already pending
	}
}

// exec starts a program. Its output goes to w and to all attached streams, of which st is the
// first.
func (h *Host) exec(args []string, proc Proc, stdin bool, w func(shim.Stream, []byte), st ...runtime.Streams) (*fakeProc, error) {
	program, ok := h.programs[args[0]]
	if !ok {
		if strings.Contains(args[0], "/") {
			message := fmt.Sprintf("exec: %q: stat %s: no such file or directory", args[0], args[0])
			return nil, &runtime.StartError{NoCommand: true, Message: message}
		}
		return nil, &runtime.StartError{NoCommand: true, Message: fmt.Sprintf("exec: %q: executable file not found in $PATH", args[0])}
	}
	p := &fakeProc{signals: make(chan syscall.Signal, 8), killed: make(chan struct{}), done: make(chan struct{})}
	p.out.to = map[*fakeAttached]struct{}{}
	p.out.write = w
	for _, s := range st {
		p.out.join(s)
	}
	proc.Args = args
	proc.Signals = p.signals
	proc.Killed = p.killed
	proc.Stdin = bytes.NewReader(nil)
	if stdin {
		r, w := io.Pipe()
		proc.Stdin = r
		p.stdin = w
	}
	proc.Stdout = writerFunc(func(b []byte) (int, error) { return p.out.send(shim.Stdout, b) })
	proc.Stderr = writerFunc(func(b []byte) (int, error) { return p.out.send(shim.Stderr, b) })
	if proc.TTY {
		proc.Stderr = proc.Stdout
	}
	go func() { // ends with the program; the caller waits for done
		code := program(&proc)
		p.mu.Lock()
		p.code = code
		if p.by != 0 {
			p.code = 128 + int(p.by)
		}
		p.mu.Unlock()
		close(p.done)
	}()
	return p, nil
}

type writerFunc func([]byte) (int, error)

func (f writerFunc) Write(b []byte) (int, error) { return f(b) }

// fakeOutput distributes a program's output to its log and to the attached streams.
type fakeOutput struct {
	mu    sync.Mutex
	write func(shim.Stream, []byte)
	to    map[*fakeAttached]struct{}
}

type fakeAttached struct{ io runtime.Streams }

func (o *fakeOutput) send(s shim.Stream, b []byte) (int, error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.write != nil {
		o.write(s, b)
	}
	for a := range o.to {
		w := a.io.Stdout
		if s == shim.Stderr {
			w = a.io.Stderr
		}
		if w != nil {
			if _, err := w.Write(b); err != nil {
				delete(o.to, a)
			}
		}
	}
	return len(b), nil
}

func (o *fakeOutput) join(st runtime.Streams) (leave func()) {
	a := &fakeAttached{st}
	o.mu.Lock()
	defer o.mu.Unlock()
	o.to[a] = struct{}{}
	return func() {
		o.mu.Lock()
		defer o.mu.Unlock()
		delete(o.to, a)
	}
}

// startContainer implements StartContainer for every Runtime on the host.
func (h *Host) startContainer(sandboxID string, cfg runtime.ContainerConfig) (runtime.Container, error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	s, err := h.readyLocked(sandboxID)
	if err != nil {
		return runtime.Container{}, err
	}
	if _, ok := s.containers[cfg.ID]; ok {
		return runtime.Container{}, fmt.Errorf("container %q: %w", cfg.ID, runtime.ErrExists)
	}
	if cfg.PIDOf != "" {
		with, ok := s.containers[cfg.PIDOf]
		if !ok {
			return runtime.Container{}, runtime.NotFound("container", cfg.PIDOf)
		}
		if with.State != runtime.Running {
			return runtime.Container{}, fmt.Errorf("container %q: %w", cfg.PIDOf, runtime.ErrNotRunning)
		}
	}
	c := &fakeContainer{cfg: cfg, ended: make(chan struct{})}
	c.Container = runtime.Container{
		ID: cfg.ID, SandboxID: sandboxID, Name: cfg.Name, Attempt: cfg.Attempt, Labels: cfg.Labels,
		State: runtime.Running, StartedAt: h.now(), LogPath: cfg.LogPath, Cgroup: s.Cgroup + "/" + cfg.ID,
	}
	if cfg.LogPath != "" && !filepath.IsAbs(cfg.LogPath) {
		c.LogPath = beneath.Path(s.cfg.LogDir, cfg.LogPath)
	}
	var write func(shim.Stream, []byte)
	if c.LogPath != "" {
		if c.log, err = shim.OpenLog(c.LogPath, s.cfg.LogMaxSize, s.cfg.LogMaxFiles); err != nil {
			return runtime.Container{}, err
		}
		lines := map[shim.Stream]*shim.Lines{shim.Stdout: shim.NewLines(shim.Stdout), shim.Stderr: shim.NewLines(shim.Stderr)}
		write = func(st shim.Stream, b []byte) {
			at := h.now()
			if b != nil {
				_, _ = c.log.Write(lines[st].Append(b, at))
			} else if rest := lines[st].Flush(at); len(rest) > 0 {
				_, _ = c.log.Write(rest)
			}
		}
	}
	proc := Proc{Env: cfg.Env, Cwd: cfg.Cwd, Hostname: s.cfg.Hostname, TTY: cfg.TTY}
	if c.proc, err = h.exec(cfg.Args, proc, cfg.Stdin, write); err != nil {
		if c.log != nil {
			c.log.Close()
		}
		return runtime.Container{}, err
	}
	h.pids++
	c.PID = h.pids
	s.containers[cfg.ID] = c
	go h.await(c, write) // ends with the program
	return c.Container, nil
}

// await waits for a container's end and records it.
func (h *Host) await(c *fakeContainer, write func(shim.Stream, []byte)) {
	<-c.proc.done
	if write != nil {
		write(shim.Stdout, nil)
		write(shim.Stderr, nil)
		c.log.Close()
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	if c.State != runtime.Running { // lost
		return
	}
	c.proc.mu.Lock()
	c.State = runtime.Exited
	c.ExitCode = c.proc.code
	c.Signal = c.proc.by
	c.FinishedAt = h.now()
	c.proc.mu.Unlock()
	close(c.ended)
	h.notifyLocked(runtime.Event{Kind: runtime.ContainerExited, SandboxID: c.SandboxID, Container: c.Container})
}

func (h *Host) readyLocked(id string) (*fakeSandbox, error) {
	s, ok := h.sandboxes[id]
	if !ok {
		return nil, runtime.NotFound("sandbox", id)
	}
	if s.lost {
		return nil, fmt.Errorf("sandbox %q: %w", id, runtime.ErrLost)
	}
	return s, nil
}

func (h *Host) find(sandboxID, containerID string) (*fakeContainer, runtime.Container, error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	s, ok := h.sandboxes[sandboxID]
	if !ok {
		return nil, runtime.Container{}, runtime.NotFound("sandbox", sandboxID)
	}
	c, ok := s.containers[containerID]
	if !ok {
		return nil, runtime.Container{}, runtime.NotFound("container", containerID)
	}
	return c, c.Container, nil
}

func (s *fakeSandbox) snapshot() runtime.Sandbox {
	out := s.Sandbox
	out.State = runtime.SandboxReady
	if s.lost {
		out.State = runtime.SandboxGone
	}
	for _, c := range s.containers {
		out.Containers = append(out.Containers, c.Container)
	}
	slices.SortFunc(out.Containers, func(a, b runtime.Container) int { return a.StartedAt.Compare(b.StartedAt) })
	return out
}

// removeContainer kills a container, waits for its end and deletes it.
func (h *Host) removeContainer(ctx context.Context, sandboxID, containerID string) error {
	c, _, err := h.find(sandboxID, containerID)
	if err != nil {
		return nil
	}
	c.proc.kill()
	select {
	case <-c.ended:
	case <-ctx.Done():
		return ctx.Err()
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	if s, ok := h.sandboxes[sandboxID]; ok {
		delete(s.containers, containerID)
	}
	return nil
}
