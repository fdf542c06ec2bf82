// Package fakeruntime is a runtime.Runtime for tests. It keeps its state in memory, and runs functions in place of programs.
package fakeruntime

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/wherry-project/wherry/internal/base/beneath"
	"github.com/wherry-project/wherry/internal/runtime"
)

// Runtime is a runtime.Runtime on a simulated Host. Its containers run Programs; their logs are real
// files.
type Runtime struct {
	host   *Host
	out    chan runtime.Event
	wake   chan struct{}
	cancel context.CancelFunc
	ended  chan struct{}

	mu      sync.Mutex
	waiting []runtime.Event
}

var _ runtime.Runtime = (*Runtime)(nil)

// Open returns a Runtime on the host, with the sandboxes that earlier Runtimes left there.
func (h *Host) Open() *Runtime {
	ctx, cancel := context.WithCancel(context.Background()) // lives until Close
	r := &Runtime{
		host: h, out: make(chan runtime.Event), wake: make(chan struct{}, 1), cancel: cancel, ended: make(chan struct{}),
	}
	h.mu.Lock()
	h.listeners[r] = struct{}{}
	h.mu.Unlock()
	go r.run(ctx)
	return r
}

// Close disconnects the Runtime from the host.
func (r *Runtime) Close() error {
	r.host.mu.Lock()
	delete(r.host.listeners, r)
	r.host.mu.Unlock()
	r.cancel()
	<-r.ended
	return nil
}

// Events implements runtime.Runtime.
func (r *Runtime) Events() <-chan runtime.Event { return r.out }

func (r *Runtime) push(e runtime.Event) {
	r.mu.Lock()
	r.waiting = append(r.waiting, e)
	r.mu.Unlock()
	select {
	case r.wake <- struct{}{}:
	default:
	}
}

func (r *Runtime) run(ctx context.Context) {
	defer close(r.ended)
	defer close(r.out)
	for {
		r.mu.Lock()
		batch := r.waiting
		r.waiting = nil
		r.mu.Unlock()
		for _, e := range batch {
			select {
			case r.out <- e:
			case <-ctx.Done():
				return
			}
		}
		if len(batch) > 0 {
			continue
		}
		select {
		case <-r.wake:
		case <-ctx.Done():
			return
		}
	}
}

// StartSandbox implements runtime.Runtime.
func (r *Runtime) StartSandbox(ctx context.Context, cfg runtime.SandboxConfig) (runtime.Sandbox, error) {
	if err := cfg.Validate(); err != nil {
		return runtime.Sandbox{}, err
	}
	h := r.host
	h.mu.Lock()
	old, ok := h.sandboxes[cfg.ID]
	fail := h.fail
	if ok && !old.lost {
		defer h.mu.Unlock()
		return old.snapshot(), nil
	}
	h.mu.Unlock()
	if ok {
		if err := r.RemoveSandbox(ctx, cfg.ID); err != nil {
			return runtime.Sandbox{}, err
		}
	}
	if fail != nil {
		if err := fail(cfg); err != nil {
			return runtime.Sandbox{}, err
		}
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	if s, ok := h.sandboxes[cfg.ID]; ok {
		return s.snapshot(), nil
	}
	h.pids++
	s := &fakeSandbox{cfg: cfg, containers: map[string]*fakeContainer{}}
	s.Sandbox = runtime.Sandbox{
		ID: cfg.ID, Name: cfg.Name, StartedAt: h.now(), PID: h.pids, NetNS: cfg.NetNS,
		Cgroup: beneath.Join(beneath.Path("/fake", cfg.CgroupParent), "pod"+cfg.ID), Labels: cfg.Labels,
	}
	h.sandboxes[cfg.ID] = s
	return s.snapshot(), nil
}

// StartContainer implements runtime.Runtime: it starts a container's Program.
func (r *Runtime) StartContainer(_ context.Context, sandboxID string, cfg runtime.ContainerConfig) (runtime.Container, error) {
	if err := cfg.Validate(); err != nil {
		return runtime.Container{}, err
	}
	return r.host.startContainer(sandboxID, cfg)
}

// Signal passes a signal to a container's Program.
func (r *Runtime) Signal(_ context.Context, sandboxID, containerID string, sig syscall.Signal) error {
	c, now, err := r.host.find(sandboxID, containerID)
	if err != nil {
		return err
	}
	switch now.State {
	case runtime.Exited:
		return fmt.Errorf("container %q: %w", containerID, runtime.ErrNotRunning)
	case runtime.Lost:
		return fmt.Errorf("container %q: %w", containerID, runtime.ErrLost)
	}
	c.proc.signal(sig)
	return nil
}

// StopContainer implements runtime.Runtime.
func (r *Runtime) StopContainer(
	ctx context.Context, sandboxID, containerID string, sig syscall.Signal, grace time.Duration,
) (runtime.Container, error) {
	c, now, err := r.host.find(sandboxID, containerID)
	if err != nil || now.State != runtime.Running {
		return now, err
	}
	if sig == 0 {
		sig = c.cfg.StopSignal
		if sig == 0 {
			sig = syscall.SIGTERM
		}
	}
	if grace > 0 {
		c.proc.signal(sig)
		t := time.NewTimer(grace)
		defer t.Stop()
		select {
		case <-c.ended:
		case <-t.C:
		case <-ctx.Done():
			return now, ctx.Err()
		}
	}
	c.proc.kill()
	select {
	case <-c.ended:
	case <-ctx.Done():
		return now, ctx.Err()
	}
	_, now, err = r.host.find(sandboxID, containerID)
	return now, err
}

// RemoveContainer implements runtime.Runtime.
func (r *Runtime) RemoveContainer(ctx context.Context, sandboxID, containerID string) error {
	return r.host.removeContainer(ctx, sandboxID, containerID)
}

// UpdateContainer implements runtime.Runtime. A Runtime enforces no limits.
func (r *Runtime) UpdateContainer(_ context.Context, sandboxID, containerID string, _ runtime.Resources) error {
	_, now, err := r.host.find(sandboxID, containerID)
	if err != nil {
		return err
	}
	if now.State != runtime.Running {
		return fmt.Errorf("container %q: %w", containerID, runtime.ErrNotRunning)
	}
	return nil
}

// Exec runs another Program in a container.
func (r *Runtime) Exec(ctx context.Context, sandboxID, containerID string, cfg runtime.ExecConfig, st runtime.Streams) (int, error) {
	if len(cfg.Args) == 0 {
		return 0, fmt.Errorf("exec without a program: %w", runtime.ErrInvalid)
	}
	c, now, err := r.host.find(sandboxID, containerID)
	if err != nil {
		return 0, err
	}
	if now.State != runtime.Running {
		return 0, fmt.Errorf("container %q: %w", containerID, runtime.ErrNotRunning)
	}
	proc := Proc{Env: append(slices.Clone(c.cfg.Env), cfg.Env...), Cwd: cfg.Cwd, TTY: cfg.TTY}
	if proc.Cwd == "" {
		proc.Cwd = c.cfg.Cwd
	}
	r.host.mu.Lock()
	proc.Hostname = r.host.sandboxes[sandboxID].cfg.Hostname
	p, err := r.host.exec(cfg.Args, proc, st.Stdin != nil, nil, st)
	r.host.mu.Unlock()
	if err != nil {
		return 0, err
	}
	if st.Stdin != nil {
		go feed(p, st.Stdin)
	}
	select {
	case <-p.done:
		return p.code, nil
	case <-c.proc.done:
		p.kill()
		<-p.done
		return p.code, nil
	case <-ctx.Done():
		p.kill()
		<-p.done
		return 0, ctx.Err()
	}
}

func feed(p *fakeProc, in io.Reader) {
	_, _ = io.Copy(p.stdin, in)
	p.stdin.Close()
}

// Attach connects to the streams of a container's Program.
func (r *Runtime) Attach(ctx context.Context, sandboxID, containerID string, st runtime.Streams) error {
	c, now, err := r.host.find(sandboxID, containerID)
	if err != nil {
		return err
	}
	if now.State != runtime.Running {
		return fmt.Errorf("container %q: %w", containerID, runtime.ErrNotRunning)
	}
	defer c.proc.out.join(st)()
	detached := make(chan struct{})
	if st.Stdin != nil && c.proc.stdin != nil {
		go func() {
			_, _ = io.Copy(c.proc.stdin, st.Stdin)
			if c.cfg.StdinOnce {
				c.proc.stdin.Close()
			} else {
				close(detached)
			}
		}()
	}
	select {
	case <-detached:
		return nil
	case <-c.ended:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// UpdateSandbox implements runtime.Runtime. A Runtime enforces no limits.
func (r *Runtime) UpdateSandbox(_ context.Context, id string, _ runtime.Resources) error {
	r.host.mu.Lock()
	_, ok := r.host.sandboxes[id]
	r.host.mu.Unlock()
	if !ok {
		return runtime.NotFound("sandbox", id)
	}
	return nil
}

// RotateLog implements runtime.Runtime.
func (r *Runtime) RotateLog(_ context.Context, sandboxID, containerID string) error {
	c, now, err := r.host.find(sandboxID, containerID)
	if err != nil {
		return err
	}
	if now.State != runtime.Running {
		return fmt.Errorf("container %q: %w", containerID, runtime.ErrNotRunning)
	}
	if c.log == nil {
		return nil
	}
	return c.log.Rotate()
}

// KillSandbox implements runtime.Runtime. The sandbox is lost.
func (r *Runtime) KillSandbox(_ context.Context, id string) error {
	r.host.LoseSandbox(id)
	return nil
}

// PauseSandbox implements runtime.Runtime. The fake has no processes to freeze.
func (r *Runtime) PauseSandbox(string) (func() error, error) { return nil, errors.ErrUnsupported }

// PausedSince implements runtime.Runtime.
func (r *Runtime) PausedSince(string, time.Time) bool { return false }

// RemoveSandbox implements runtime.Runtime.
func (r *Runtime) RemoveSandbox(ctx context.Context, id string) error {
	h := r.host
	h.mu.Lock()
	s, ok := h.sandboxes[id]
	var ids []string
	if ok {
		for c := range s.containers {
			ids = append(ids, c)
		}
	}
	h.mu.Unlock()
	var errs []error
	for _, c := range ids {
		errs = append(errs, h.removeContainer(ctx, id, c))
	}
	if err := errors.Join(errs...); err != nil {
		return err
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	delete(h.sandboxes, id)
	return nil
}

// List implements runtime.Runtime.
func (r *Runtime) List(context.Context) ([]runtime.Sandbox, error) {
	r.host.mu.Lock()
	defer r.host.mu.Unlock()
	out := make([]runtime.Sandbox, 0, len(r.host.sandboxes))
	for _, s := range r.host.sandboxes {
		out = append(out, s.snapshot())
	}
	slices.SortFunc(out, func(a, b runtime.Sandbox) int { return strings.Compare(a.ID, b.ID) })
	return out, nil
}
