package main

import (
	"io"
	"os"
	"slices"
	"sync"
	"syscall"
	"time"

	"github.com/wherry-project/wherry/internal/runtime/shim"
)

// exec runs another program in a container and connects its streams to the connection. If the
// connection is closed first, the program is killed.
func (s *server) exec(f *os.File, conn *shim.Conn, req *shim.Request) {
	run, err := s.startExec(f, req)
	if answer(conn, shim.Response{}, err) != nil && err == nil {
		s.reaper.killGroup(run.launched.PID, syscall.SIGKILL)
	}
	if err != nil {
		return
	}
	x := &execution{run: run, file: f, conn: conn}
	if run.console != nil {
		run.stdin = run.console
		x.pump(run.console, shim.FrameStdout)
	} else {
		x.pump(run.stdout, shim.FrameStdout)
		x.pump(run.stderr, shim.FrameStderr)
	}
	x.serve(func() { s.reaper.killGroup(run.launched.PID, syscall.SIGKILL) }) // no effect after the program's end
}

// serve connects the streams until the program ends, or until the caller hangs up, in which case it calls kill.
func (x *execution) serve(kill func()) {
	defer x.closeInput()
	killed := make(chan struct{})
	go func() {
		defer close(killed)
		x.input()
		kill()
	}()
	var exit *shim.Exit
	select {
	case status := <-x.run.ended:
		exit = new(shim.ExitOf(status))
	case <-killed: // the shim may never see the end: a process of the pod can trace the program, and not wait for it
	}
	for _, out := range x.sources {
		out.End()
	}
	x.pumps.Wait()
	if exit == nil {
		return
	}
	if slices.ContainsFunc(x.sources, (*shim.Output).Abandoned) {
		_ = x.conn.Write(shim.FrameStderr, []byte(shim.AbandonedNote))
	}
	_ = x.conn.WriteJSON(shim.FrameExit, exit)
}

// maxDetached limits the detached programs of a pod whose output is still open. Each takes about 20 KiB outside the pod's limits.
const maxDetached = 256

// spawn starts a program in a container, and leaves it running.
func (s *server) spawn(caller *os.File, req *shim.Request) error {
	select {
	case s.detached <- struct{}{}:
	default:
		return shim.Errorf(shim.KindInvalid, "the pod has %d detached programs; end some, or restart their container", maxDetached)
	}
	run, err := s.startExec(caller, req)
	if err != nil {
		<-s.detached
		return err
	}
	go s.discardOutput(run.stdout, run.stderr) // ends with the container at the latest
	return nil
}

// discardOutput reads the streams of a detached program to their end, and then makes room for another such program.
func (s *server) discardOutput(streams ...*os.File) {
	var reading sync.WaitGroup
	for _, f := range streams {
		reading.Go(func() {
			defer f.Close()
			_, _ = io.Copy(io.Discard, f)
		})
	}
	reading.Wait()
	<-s.detached
}

// maxStartingExecs limits the execs of a pod that are being started. Each has a podrun outside the pod's limits, and a container can
// make the start hang.
const maxStartingExecs = 2

// watchCaller returns a channel that is closed if the caller hangs up before stop is called.
func watchCaller(conn *os.File) (gone <-chan struct{}, stop func()) {
	hasGone := make(chan struct{})
	stopped := make(chan struct{})
	go func() {
		for tick := time.Tick(100 * time.Millisecond); !hungUp(conn); {
			select {
			case <-tick:
			case <-stopped:
				return
			}
		}
		close(hasGone)
	}()
	return hasGone, func() { close(stopped) }
}

// awaitExecSlot waits until another exec may start. The caller must receive from startingExecs afterwards.
func (s *server) awaitExecSlot(abandoned <-chan struct{}) error {
	select {
	case s.startingExecs <- struct{}{}:
		return nil
	case <-abandoned:
	case <-time.After(launchTimeout):
	}
	return shim.Errorf(shim.KindInternal, "the pod's earlier execs have not started yet")
}

// startExec gives up when the caller hangs up, so that a probe that has timed out holds no slot, and a cancelled exec no memory.
func (s *server) startExec(caller *os.File, req *shim.Request) (*program, error) {
	if req.Exec == nil {
		return nil, shim.Errorf(shim.KindInvalid, "the exec request names no program")
	}
	abandoned, stop := watchCaller(caller)
	defer stop()
	if err := s.awaitExecSlot(abandoned); err != nil {
		return nil, err
	}
	defer func() { <-s.startingExecs }()
	c, err := s.container(req.Container)
	if err != nil {
		return nil, err
	}
	select {
	case <-c.done:
		return nil, shim.Errorf(shim.KindNotRunning, "container %q is not running", c.id)
	default:
	}
	rec, err := shim.ReadRecord(c.dir)
	if err != nil {
		return nil, err
	}
	l := rec.Create.Launch
	l.Op = shim.OpExec
	l.Exec = req.Exec.Config
	l.Size = req.Exec.Size
	l.Result = &rec.Launched
	leave, err := s.enter(c, false)
	if err != nil {
		return nil, err
	}
	defer leave()
	return s.launch(&l, req.Exec.TTY, req.Exec.Stdin, abandoned)
}

// execution is a program that exec runs, with its connection.
type execution struct {
	run     *program
	file    *os.File
	conn    *shim.Conn
	sources []*shim.Output
	pumps   sync.WaitGroup
	inMu    sync.Mutex
}

func (x *execution) pump(f *os.File, kind shim.FrameKind) {
	out := shim.NewOutput(f)
	x.sources = append(x.sources, out)
	x.pumps.Add(1)
	go func() {
		defer x.pumps.Done()
		defer x.closeOutput(f)
		buf := make([]byte, shim.MaxChunk)
		for {
			n, err := out.Read(buf)
			if n > 0 && x.conn.Write(kind, buf[:n]) != nil {
				return
			}
			if err != nil { // EOF, or EIO of a terminal
				return
			}
		}
	}()
}

// closeOutput closes an output, except a terminal, which may still be in use for input.
func (x *execution) closeOutput(f *os.File) {
	if f != x.run.console {
		f.Close()
	}
}

// input forwards data from the connection to the program until the connection is closed.
func (x *execution) input() {
	for {
		kind, data, err := x.conn.Read()
		if err != nil {
			return
		}
		switch {
		case kind == shim.FrameResize:
			resize(x.run.console, data)
		case kind == shim.FrameStdin && len(data) == 0:
			x.endInput()
		case kind == shim.FrameStdin:
			x.inMu.Lock()
			in := x.run.stdin
			x.inMu.Unlock()
			if in != nil && !write(in, data, x.file) {
				return
			}
		}
	}
}

func (x *execution) endInput() {
	x.inMu.Lock()
	defer x.inMu.Unlock()
	if x.run.stdin != nil {
		endInput(x.run.stdin, x.run.stdin == x.run.console)
		x.run.stdin = nil
	}
}

func (x *execution) closeInput() {
	x.inMu.Lock()
	defer x.inMu.Unlock()
	if x.run.console != nil {
		x.run.console.Close()
	} else if x.run.stdin != nil {
		x.run.stdin.Close()
	}
	x.run.stdin = nil
}
