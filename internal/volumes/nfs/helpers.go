package nfs

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os/exec"
	"sync"
	"syscall"
	"time"
)

const (
	// perServer is the maximum number of processes that wait for one server. The limit is per server,
	// so a hung server does not delay the volumes of other servers.
	perServer = 8
	// exitTimeout is how long a killed process may take to exit before the call returns without it.
	// The kernel delays the exit of a process while it writes data back to a server that hangs.
	exitTimeout = time.Second
)

// errNoAnswer means that a program did not finish before the deadline.
var errNoAnswer = errors.New("no response in time")

// helpers runs programs that may hang until a server responds.
type helpers struct {
	// run runs a program and returns its output. It kills the program when ctx ends, and waits for
	// the exit.
	run     func(ctx context.Context, program string, args ...string) ([]byte, error)
	mu      sync.Mutex
	servers map[string]*server
}

// server counts the processes that wait for one server.
type server struct {
	slots chan struct{}
	users int // calls that hold or wait for a slot
}

func newHelpers(run func(context.Context, string, ...string) ([]byte, error)) *helpers {
	return &helpers{run: run, servers: map[string]*server{}}
}

// call runs a program that needs a server. It returns soon after ctx ends, even if the process does
// not exit; such a process keeps its slot.
func (h *helpers) call(ctx context.Context, name, program string, args ...string) ([]byte, error) {
	s := h.use(name)
	select {
	case s.slots <- struct{}{}:
	case <-ctx.Done():
		h.leave(name, s)
		return nil, fmt.Errorf("the NFS server %s: %w; %d processes already wait for it", name, errNoAnswer, perServer)
	}
	type result struct {
		out []byte
		err error
	}
	ended := make(chan result, 1)
	go func() { // ends with the process, at the latest when the server responds again
		out, err := h.run(ctx, program, args...)
		<-s.slots
		h.leave(name, s)
		ended <- result{out, err}
	}()
	var r result
	select {
	case r = <-ended:
	case <-ctx.Done():
		select {
		case r = <-ended:
		case <-time.After(exitTimeout):
			r.err = ctx.Err()
		}
	}
	if r.err != nil && ctx.Err() != nil {
		return nil, fmt.Errorf("the NFS server %s: %w (%s)", name, errNoAnswer, program)
	}
	return r.out, r.err
}

func (h *helpers) use(name string) *server {
	h.mu.Lock()
	defer h.mu.Unlock()
	s := h.servers[name]
	if s == nil {
		s = &server{slots: make(chan struct{}, perServer)}
		h.servers[name] = s
	}
	s.users++
	return s
}

func (h *helpers) leave(name string, s *server) {
	h.mu.Lock()
	defer h.mu.Unlock()
	s.users--
	if s.users == 0 {
		delete(h.servers, name)
	}
}

// run runs a program in a process group of its own, because mount starts child processes.
func run(ctx context.Context, program string, args ...string) ([]byte, error) {
	cmd := exec.CommandContext(ctx, program, args...)
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) }
	cmd.WaitDelay = exitTimeout // a daemon that mount started may hold the output open
	var out, errs bytes.Buffer
	cmd.Stdout = &out
	cmd.Stderr = &errs
	err := cmd.Run()
	if errors.Is(err, exec.ErrWaitDelay) {
		err = nil
	}
	if text := bytes.TrimSpace(errs.Bytes()); err != nil && len(text) > 0 {
		err = fmt.Errorf("%s: %s", program, text)
	} else if err != nil {
		err = fmt.Errorf("%s: %w", program, err)
	}
	return out.Bytes(), err
}
