// Package runc implements runtime.Runtime with libcontainer. One shim process per pod (cmd/podshim)
// is the parent of the pod's containers, and a short-lived helper (cmd/podrun) creates them. This
// package starts the shims, communicates with them over their sockets, and cleans up after killed
// shims. Most execs bypass the shim; see Runtime.run.
//
// On disk, StateDir/ID is the first part of a sandbox to be created and the last to be removed, so
// the rest of an interrupted start can always be found. RunDir/ID contains the socket, /dev/shm and
// libcontainer's state. Processes are found by cgroup: the pods' processes are below CgroupRoot/pods,
// and all shims in CgroupRoot/shims, so that a pod's limits cannot kill its shim.
package runc

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"maps"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/wherry-project/wherry/internal/base/faults"
	"github.com/wherry-project/wherry/internal/base/telemetry"
	"github.com/wherry-project/wherry/internal/runtime"
	"github.com/wherry-project/wherry/internal/runtime/shim"
)

// Config has the paths of the runtime's files and programs. Every path must be absolute.
type Config struct {
	// StateDir has a directory per sandbox with its configuration, exit codes and writable
	// layers. It survives reboots.
	StateDir string
	// RunDir has the shims' sockets and other files that are valid only until a reboot. Keep the
	// path short: a socket's path is limited to 107 bytes.
	RunDir string
	// CgroupRoot is the parent of all sandboxes' cgroups, as a path below each hierarchy's mount
	// ("/wherry.slice/wherry-pods.service").
	CgroupRoot string
	// Podshim and Podrun are the paths of the two programs.
	Podshim, Podrun string
	// Memory and Pids limit the bytes and the tasks of all sandboxes together. SandboxPids limits the tasks of a sandbox that
	// has no limit of its own. Zero sets no limit.
	Memory, Pids, SandboxPids int64
	// Metrics may be nil.
	Metrics *prometheus.Registry `json:"-"`
	// Log receives warnings; nil disables them.
	Log *slog.Logger `json:"-"`
}

// Validate returns an error if the configuration is invalid.
func (c Config) Validate() error {
	for name, p := range map[string]string{
		"state directory": c.StateDir, "run directory": c.RunDir, "cgroup root": c.CgroupRoot,
		"podshim": c.Podshim, "podrun": c.Podrun,
	} {
		if !filepath.IsAbs(p) {
			return fmt.Errorf("%s %q is not an absolute path", name, p)
		}
	}
	if path.Clean(c.CgroupRoot) == "/" {
		return errors.New("the cgroup root must be below the machine's root cgroup")
	}
	const uid = 36
	if n := len(socketPath(c.RunDir, strings.Repeat("u", uid))); n > maxSocket {
		return fmt.Errorf("run directory %s is too long: a shim's socket path would have %d bytes; the maximum is %d",
			c.RunDir, n, maxSocket)
	}
	for _, p := range []string{c.Podshim, c.Podrun} {
		if info, err := os.Stat(p); err != nil {
			return fmt.Errorf("%w: podshim and podrun must be next to noded, or at the paths in its configuration", err)
		} else if !info.Mode().IsRegular() || info.Mode()&0o111 == 0 {
			return fmt.Errorf("%s is not an executable file", p)
		}
	}
	return nil
}

const maxSocket = 107

// Runtime runs containers through shims. Create one with Open.
type Runtime struct {
	cfg    Config
	groups shim.Cgroups
	// groupTimes has the durations of changes to the sandboxes' cgroups.
	groupTimes *prometheus.HistogramVec
	events     *eventQueue
	log        *slog.Logger
	// stopTimeout is how long a shim may take to stop its containers before it is killed together
	// with them.
	stopTimeout time.Duration

	ctx    context.Context // ends with Close, and with it the goroutines that read the shims' events
	cancel context.CancelFunc
	wg     sync.WaitGroup

	waking, sparing atomic.Bool
	memory          atomic.Int64 // see LimitMemory

	shim    spare         // a shim without a pod
	runner  spare         // a runner without an exec
	runners chan struct{} // has an element for each runner that has an exec

	mu        sync.Mutex
	sandboxes map[string]*sandbox
	ids       map[string]*idLock
}

var _ runtime.Runtime = (*Runtime)(nil)

// Open returns a Runtime that takes over the sandboxes of an earlier Runtime with the same
// directories.
func Open(ctx context.Context, cfg Config) (*Runtime, error) {
	if err := cfg.Validate(); err != nil {
		return nil, err
	}
	groups, err := shim.FindCgroups()
	if err != nil {
		return nil, err
	}
	for _, dir := range []string{cfg.StateDir, cfg.RunDir} {
		if err := os.MkdirAll(dir, 0o700); err != nil {
			return nil, err
		}
	}
	if cfg.Log == nil {
		cfg.Log = slog.New(slog.DiscardHandler)
	}
	r := &Runtime{
		groupTimes: telemetry.Histogram("kubelet_cgroup_manager_duration_seconds", "operation_type",
			"Time to create, update or destroy a pod's cgroup.").Histograms(cfg.Metrics, telemetry.Seconds()),
		cfg: cfg, groups: groups, log: cfg.Log, events: newEventQueue(), stopTimeout: 15 * time.Second,
		sandboxes: map[string]*sandbox{}, ids: map[string]*idLock{},
		shim: spare{life: spareLife}, runner: spare{life: runnerLife}, runners: make(chan struct{}, maxRunners),
	}
	r.ctx, r.cancel = context.WithCancel(context.WithoutCancel(ctx))
	entries, err := os.ReadDir(cfg.StateDir)
	if err != nil {
		return nil, err
	}
	for _, e := range entries {
		if e.IsDir() {
			r.adopt(ctx, e.Name())
		}
	}
	if groups.Exists(PodsCgroup(cfg.CgroupRoot)) {
		// The limits may have changed. With v1 the kernel refuses a limit below the usage; the start of a sandbox tries again.
		if err := r.limitPods(); err != nil {
			r.log.Warn("limit the pods' cgroup failed", "err", err)
		}
	}
	r.wg.Go(func() { r.events.run(r.ctx) })
	return r, nil
}

func (r *Runtime) changedCgroup(operation string, began time.Time) {
	r.groupTimes.WithLabelValues(operation).Observe(time.Since(began).Seconds())
}

// PodsCgroup returns the path of the cgroup below root that contains all sandboxes and has their common limits.
func PodsCgroup(root string) string { return filepath.Join(root, "pods") }

// limitPods creates the cgroup of all sandboxes, and sets its limits. The pods get no swap, which would let them make the whole
// machine slow instead of ending at the limit.
func (r *Runtime) limitPods() error {
	group := PodsCgroup(r.cfg.CgroupRoot)
	if err := r.groups.Create(group); err != nil {
		return fmt.Errorf("create the pods' cgroup: %w", err)
	}
	return r.groups.Set(group, shim.Limits{Memory: cmp.Or(r.memory.Load(), r.cfg.Memory), NoSwap: r.cfg.Memory > 0, Pids: r.cfg.Pids})
}

// LimitMemory replaces Config.Memory.
func (r *Runtime) LimitMemory(bytes int64) error {
	r.memory.Store(bytes)
	return r.limitPods()
}

// adopt takes over one sandbox from disk. If its shim does not answer or its files cannot be
// read, the sandbox is lost. It can then still be removed.
func (r *Runtime) adopt(ctx context.Context, id string) {
	s := r.newSandbox(id)
	pod, err := shim.ReadPod(s.dir)
	if err = errors.Join(err, s.load(pod)); err != nil {
		r.log.Warn("read sandbox failed; treating it as lost", "sandbox", id, "err", err)
	}
	if err := s.thawLocked(); err != nil { // no other goroutine has the sandbox yet
		r.log.Warn("resume sandbox failed", "sandbox", id, "err", err)
	}
	if err == nil {
		if err = s.connect(ctx); err != nil {
			// Every power cut leads here, and the pods' restarts show it.
			faults.Unlisted(r.log).Warn("sandbox's shim does not respond; treating the sandbox as lost", "sandbox", id, "err", err)
		}
	}
	if err != nil {
		s.lose()
	}
	r.sandboxes[id] = s
}

// Events implements runtime.Runtime.
func (r *Runtime) Events() <-chan runtime.Event { return r.events.out }

// Close disconnects from the shims. They and their containers keep running.
func (r *Runtime) Close() error {
	r.cancel()
	r.shim.close()
	r.runner.close()
	r.mu.Lock()
	for _, s := range r.sandboxes {
		s.disconnect()
	}
	r.mu.Unlock()
	r.wg.Wait()
	return nil
}

// List returns all sandboxes, ordered by id.
func (r *Runtime) List(context.Context) ([]runtime.Sandbox, error) {
	r.mu.Lock()
	all := slices.Collect(maps.Values(r.sandboxes))
	r.mu.Unlock()
	out := make([]runtime.Sandbox, 0, len(all))
	for _, s := range all {
		out = append(out, s.snapshot())
	}
	slices.SortFunc(out, func(a, b runtime.Sandbox) int { return strings.Compare(a.ID, b.ID) })
	return out, nil
}

// StartContainer implements runtime.Runtime.
func (r *Runtime) StartContainer(ctx context.Context, sandboxID string, cfg runtime.ContainerConfig) (runtime.Container, error) {
	if err := cfg.Validate(); err != nil {
		return runtime.Container{}, err
	}
	s, err := r.ready(sandboxID)
	if err != nil {
		return runtime.Container{}, err
	}
	r.wake()
	c, err := s.startContainer(ctx, cfg)
	if err == nil && s.used.CompareAndSwap(false, true) {
		r.startSpare() // only now, so that it does not compete with this pod
	}
	return c, err
}

// wake prepares the kernel for the process that podrun will put into a cgroup a few
// milliseconds later. One call at a time is sufficient for all containers.
func (r *Runtime) wake() {
	if r.waking.CompareAndSwap(false, true) {
		r.wg.Go(func() {
			r.groups.Wake()
			r.waking.Store(false)
		})
	}
}

// Signal implements runtime.Runtime.
func (r *Runtime) Signal(ctx context.Context, sandboxID, containerID string, sig syscall.Signal) error {
	s, c, err := r.find(sandboxID, containerID)
	if err != nil {
		return err
	}
	switch c.State {
	case runtime.Exited:
		return fmt.Errorf("container %q: %w", containerID, runtime.ErrNotRunning)
	case runtime.Lost:
		return fmt.Errorf("container %q: %w", containerID, runtime.ErrLost)
	}
	_, err = s.call(ctx, shim.Request{Op: shim.OpSignal, Container: containerID, Signal: int(sig)})
	return err
}

// StopContainer implements runtime.Runtime.
func (r *Runtime) StopContainer(
	ctx context.Context, sandboxID, containerID string, sig syscall.Signal, grace time.Duration,
) (runtime.Container, error) {
	s, c, err := r.find(sandboxID, containerID)
	if err != nil {
		return runtime.Container{}, err
	}
	done := s.doneOf(containerID)
	if sig == 0 {
		sig = s.stopSignal(containerID)
		if sig == 0 {
			sig = syscall.SIGTERM
		}
	}
	if grace <= 0 {
		sig = syscall.SIGKILL
	}
	for c.State == runtime.Running {
		if err := r.Signal(ctx, sandboxID, containerID, sig); err != nil && !errors.Is(err, runtime.ErrNotRunning) {
			return c, err
		}
		var overdue <-chan time.Time
		if sig != syscall.SIGKILL {
			t := time.NewTimer(grace)
			defer t.Stop()
			overdue = t.C
		}
		select {
		case <-done:
			_, c, err = r.find(sandboxID, containerID)
			return c, err
		case <-overdue:
			sig = syscall.SIGKILL
		case <-ctx.Done():
			return c, ctx.Err()
		}
	}
	return c, nil
}

// RemoveContainer implements runtime.Runtime.
func (r *Runtime) RemoveContainer(ctx context.Context, sandboxID, containerID string) error {
	s, err := r.sandbox(sandboxID)
	if errors.Is(err, runtime.ErrNotFound) {
		return nil
	} else if err != nil {
		return err
	}
	return s.removeContainer(ctx, containerID)
}

// UpdateContainer implements runtime.Runtime.
func (r *Runtime) UpdateContainer(_ context.Context, sandboxID, containerID string, res runtime.Resources) error {
	_, c, err := r.find(sandboxID, containerID)
	if err != nil {
		return err
	}
	if c.State != runtime.Running {
		return fmt.Errorf("container %q: %w", containerID, runtime.ErrNotRunning)
	}
	return r.groups.Set(c.Cgroup, limits(res))
}

// UpdateSandbox implements runtime.Runtime.
func (r *Runtime) UpdateSandbox(_ context.Context, id string, res runtime.Resources) error {
	s, err := r.sandbox(id)
	if err != nil {
		return err
	}
	s.mu.Lock()
	cgroup := s.pod.Cgroup
	s.mu.Unlock()
	defer r.changedCgroup("update", time.Now())
	return r.groups.Set(cgroup, limits(res))
}

// RotateLog implements runtime.Runtime.
func (r *Runtime) RotateLog(ctx context.Context, sandboxID, containerID string) error {
	s, err := r.running(sandboxID, containerID)
	if err != nil {
		return err
	}
	_, err = s.call(ctx, shim.Request{Op: shim.OpRotate, Container: containerID})
	return err
}

func (r *Runtime) sandbox(id string) (*sandbox, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	s, ok := r.sandboxes[id]
	if !ok {
		return nil, runtime.NotFound("sandbox", id)
	}
	return s, nil
}

// ready returns a sandbox whose shim is alive.
func (r *Runtime) ready(id string) (*sandbox, error) {
	s, err := r.sandbox(id)
	if err == nil && s.isLost() {
		err = fmt.Errorf("sandbox %q: %w", id, runtime.ErrLost)
	}
	return s, err
}

func (r *Runtime) find(sandboxID, containerID string) (*sandbox, runtime.Container, error) {
	s, err := r.sandbox(sandboxID)
	if err != nil {
		return nil, runtime.Container{}, err
	}
	c, ok := s.container(containerID)
	if !ok {
		return nil, runtime.Container{}, runtime.NotFound("container", containerID)
	}
	return s, c, nil
}

// running returns the sandbox of a container that is running.
func (r *Runtime) running(sandboxID, containerID string) (*sandbox, error) {
	s, c, err := r.find(sandboxID, containerID)
	if err == nil && c.State != runtime.Running {
		err = fmt.Errorf("container %q: %w", containerID, runtime.ErrNotRunning)
	}
	return s, err
}

// idLock serializes starts and removals of the same ID.
type idLock struct {
	mu    sync.Mutex
	users int
}

func (r *Runtime) lockID(id string) (unlock func()) {
	r.mu.Lock()
	l := r.ids[id]
	if l == nil {
		l = &idLock{}
		r.ids[id] = l
	}
	l.users++
	r.mu.Unlock()
	l.mu.Lock()
	return func() {
		l.mu.Unlock()
		r.mu.Lock()
		l.users--
		if l.users == 0 {
			delete(r.ids, id)
		}
		r.mu.Unlock()
	}
}

func limits(r runtime.Resources) shim.Limits {
	return shim.Limits{
		CPUShares: r.CPUShares, CPUQuota: r.CPUQuota, CPUPeriod: r.CPUPeriod, Memory: r.Memory, Pids: r.Pids,
		CPUs: r.CPUs, Mems: r.Mems, Unified: r.Unified, HugePages: r.HugePages,
	}
}

// translate converts a shim's error to the matching error of package runtime.
func translate(err error) error {
	var e *shim.Error
	switch {
	case errors.As(err, &e):
		switch e.Kind {
		case shim.KindStart, shim.KindNoCommand:
			return &runtime.StartError{Message: e.Message, NoCommand: e.Kind == shim.KindNoCommand}
		case shim.KindInvalid:
			return fmt.Errorf("%w: %w", runtime.ErrInvalid, e)
		case shim.KindNotFound:
			return fmt.Errorf("%w: %w", runtime.ErrNotFound, e)
		case shim.KindExists:
			return fmt.Errorf("%w: %w", runtime.ErrExists, e)
		case shim.KindNotRunning:
			return fmt.Errorf("%w: %w", runtime.ErrNotRunning, e)
		}
	case errors.Is(err, syscall.ECONNREFUSED), errors.Is(err, fs.ErrNotExist), errors.Is(err, io.ErrUnexpectedEOF),
		errors.Is(err, io.EOF), errors.Is(err, syscall.ECONNRESET), errors.Is(err, syscall.EPIPE):
		return fmt.Errorf("%w: %w", runtime.ErrLost, err)
	}
	return err
}
