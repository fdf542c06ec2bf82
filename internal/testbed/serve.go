package testbed

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/wherry-project/wherry/internal/base/wake"
)

// The leaves of a host's cgroup tree. Every daemon has its own, so that its usage can be measured;
// the root contains no processes.
const (
	initCgroup = "system/init"
	execCgroup = "system/exec"
)

// hostInit is process 1 of a host. It starts and stops the daemons on request, reaps all processes
// that end, and never exits.
type hostInit struct {
	spec  hostSpec
	trees []hierarchy

	mu      sync.Mutex
	changed chan struct{} // closed and replaced when a daemon changes
	daemons map[string]*daemonProcess
}

type daemonProcess struct {
	DaemonStatus
	notify *net.UnixConn
}

func serveHost(spec hostSpec, control, ready *os.File) error {
	signal.Ignore(unix.SIGTERM, unix.SIGINT, unix.SIGHUP, unix.SIGPIPE)
	child := make(chan os.Signal, 1)
	signal.Notify(child, unix.SIGCHLD)
	syscall.CloseOnExec(fdSpec)
	syscall.CloseOnExec(fdControl)
	syscall.CloseOnExec(fdReady)
	trees, err := hierarchies()
	if err != nil {
		return err
	}
	h := &hostInit{spec: spec, trees: trees, changed: make(chan struct{}), daemons: map[string]*daemonProcess{}}
	l, err := net.FileListener(control)
	if err != nil {
		return err
	}
	go func() {
		for range child {
			h.reap()
		}
	}()
	fmt.Fprint(ready, "ready")
	ready.Close()
	for {
		conn, err := l.Accept()
		if err != nil {
			return err
		}
		go h.answer(conn)
	}
}

func (h *hostInit) answer(conn net.Conn) {
	defer conn.Close()
	in := json.NewDecoder(conn)
	var r request
	if in.Decode(&r) != nil {
		return
	}
	ctx, cancel := context.WithCancel(context.Background()) // process 1 has no parent context
	defer cancel()
	go func() {
		_ = in.Decode(&struct{}{}) // returns when the client closes the connection
		cancel()
	}()
	var err error
	switch r.Op {
	case "start":
		err = h.start(ctx, r)
	case "signal":
		err = h.signal(ctx, r)
	case "status":
	default:
		err = fmt.Errorf("this host does not support the request %q: it was started by another version", r.Op)
	}
	out := reply{Daemons: h.status()}
	if err != nil {
		out.Error = err.Error()
	}
	_ = json.NewEncoder(conn).Encode(out)
}

func (h *hostInit) status() []DaemonStatus {
	h.mu.Lock()
	defer h.mu.Unlock()
	var out []DaemonStatus
	for _, d := range h.daemons {
		out = append(out, d.DaemonStatus)
	}
	slices.SortFunc(out, func(a, b DaemonStatus) int { return strings.Compare(a.Name, b.Name) })
	return out
}

// until waits until ok holds for a daemon.
func (h *hostInit) until(ctx context.Context, name string, ok func(DaemonStatus) bool) (DaemonStatus, error) {
	for {
		h.mu.Lock()
		d := h.daemons[name].DaemonStatus
		changed := h.changed
		h.mu.Unlock()
		if ok(d) {
			return d, nil
		}
		if !wake.Wait(ctx, changed, nil) {
			return d, ctx.Err()
		}
	}
}

func (h *hostInit) changedLocked() {
	close(h.changed)
	h.changed = make(chan struct{})
}

func (h *hostInit) start(ctx context.Context, r request) error {
	if err := h.launch(r); err != nil || !r.Wait {
		return err
	}
	d, err := h.until(ctx, r.Daemon, func(d DaemonStatus) bool { return d.Ready || !d.Running })
	if err == nil && !d.Running {
		return fmt.Errorf("%s on %s exited (%s) before it was ready", r.Daemon, h.spec.Name, d.Exit)
	}
	return err
}

func (h *hostInit) launch(r request) error {
	h.mu.Lock() // held during the fork, so that reap knows the pid of every daemon
	defer h.mu.Unlock()
	if d := h.daemons[r.Daemon]; d != nil && d.Running {
		if r.Wait {
			return nil // already running: the caller only waits for readiness
		}
		return fmt.Errorf("%s is already running on %s", r.Daemon, h.spec.Name)
	}
	if r.Daemon != filepath.Base(r.Daemon) || len(r.Argv) == 0 {
		return errors.New("a daemon needs a name without slashes, and a command")
	}
	if err := makeCgroup(h.trees, "", "system/"+r.Daemon, true); err != nil {
		return err
	}
	log, err := os.OpenFile("/var/log/wherry/"+r.Daemon+".log", os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o644)
	if err != nil {
		return err
	}
	defer log.Close()
	socket := "/run/testbed/" + r.Daemon + ".notify"
	os.Remove(socket)
	notify, err := net.ListenUnixgram("unixgram", &net.UnixAddr{Net: "unixgram", Name: socket})
	if err != nil {
		return err
	}
	cmd := &exec.Cmd{Path: r.Argv[0], Args: r.Argv, Dir: "/", Stdout: log, Stderr: log,
		Env: hostEnv(h.spec.Path, "NOTIFY_SOCKET="+socket)}
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	if err := startIn(cmd, h.trees, "system/"+r.Daemon, nil); err != nil {
		notify.Close()
		return err
	}
	d := &daemonProcess{notify: notify}
	d.DaemonStatus = DaemonStatus{Name: r.Daemon, Running: true, Pid: cmd.Process.Pid, Since: time.Now()}
	_ = cmd.Process.Release() // reap waits for it
	h.daemons[r.Daemon] = d
	h.changedLocked()
	go h.watchReadiness(d)
	return nil
}

// watchReadiness waits for the daemon's readiness notification.
func (h *hostInit) watchReadiness(d *daemonProcess) {
	b := make([]byte, 4096)
	for {
		n, err := d.notify.Read(b)
		if err != nil {
			return // the daemon has ended
		}
		if slices.Contains(strings.Split(string(b[:n]), "\n"), "READY=1") {
			h.mu.Lock()
			d.Ready = true
			h.changedLocked()
			h.mu.Unlock()
		}
	}
}

func (h *hostInit) signal(ctx context.Context, r request) error {
	h.mu.Lock()
	d := h.daemons[r.Daemon]
	if d == nil || !d.Running {
		h.mu.Unlock()
		return nil // already in the requested state
	}
	err := unix.Kill(d.Pid, syscall.Signal(r.Signal)) // the pid is still valid: reap needs the lock to collect it
	h.mu.Unlock()
	if err != nil && !errors.Is(err, unix.ESRCH) {
		return fmt.Errorf("signal %s: %w", r.Daemon, err)
	}
	if r.Wait {
		_, err = h.until(ctx, r.Daemon, func(d DaemonStatus) bool { return !d.Running })
		return err
	}
	return nil
}

// reap collects every child that has ended, including the host's orphans.
func (h *hostInit) reap() {
	for {
		var how unix.WaitStatus
		h.mu.Lock() // a pid cannot be reused before the daemon is marked as ended
		pid, err := unix.Wait4(-1, &how, unix.WNOHANG, nil)
		if errors.Is(err, unix.EINTR) {
			h.mu.Unlock()
			continue
		}
		if err != nil || pid <= 0 {
			h.mu.Unlock()
			return
		}
		for _, d := range h.daemons {
			if d.Running && d.Pid == pid {
				d.Running = false
				d.Ready = false
				d.Since = time.Now()
				d.Exit = describe(how)
				d.notify.Close()
				h.changedLocked()
			}
		}
		h.mu.Unlock()
	}
}

func describe(how unix.WaitStatus) string {
	if how.Signaled() {
		return "by signal " + unix.SignalName(how.Signal())
	}
	return fmt.Sprintf("with status %d", how.ExitStatus())
}
