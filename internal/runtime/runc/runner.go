package runc

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"sync"
	"syscall"
	"time"

	"github.com/wherry-project/wherry/internal/runtime"
	"github.com/wherry-project/wherry/internal/runtime/shim"
)

// Most of the time of a podrun is that of being a new process. So an exec goes to a runner if possible: a podrun that
// stays for the next exec. A runner has one exec at a time, and its crash ends only that exec.
const (
	// runnerLife is how long a runner waits for the next exec. It is longer than the usual periods of probes.
	runnerLife = 35 * time.Second
	// maxRunners limits the memory of execs that take long. Further execs go through the shims.
	maxRunners = 4
)

// errNoRunner means that nothing was executed, and that the exec has to go through the shim.
var errNoRunner = errors.New("no runner")

// run is Exec with a runner, for a program without a terminal. config is a runtime.ExecConfig.
func (r *Runtime) run(ctx context.Context, sandboxID, containerID string, config json.RawMessage, st runtime.Streams) (int, error) {
	s, err := r.running(sandboxID, containerID)
	if err != nil {
		return 0, err
	}
	select {
	case r.runners <- struct{}{}:
		defer func() { <-r.runners }()
	default:
		return 0, errNoRunner
	}
	// Only the shim can keep a tracer away from a program that is being started.
	s.entering.RLock()
	entered := sync.OnceFunc(s.entering.RUnlock)
	defer entered()
	rec, err := shim.ReadRecord(s.containerDir(containerID))
	if err != nil || s.traced {
		return 0, errNoRunner
	}
	l := rec.Create.Launch
	l.Format = shim.Format
	l.Op = shim.OpExec
	l.Exec = config
	l.Result = &rec.Launched
	p, err := newPipes(st.Stdin != nil)
	if err != nil {
		return 0, err
	}
	defer p.close()
	if err := ctx.Err(); err != nil {
		return 0, err
	}
	h, err := r.assign(l, p.theirs[:])
	if err != nil {
		r.log.Warn("start exec in a runner failed; using the shim", "sandbox", sandboxID, "err", err)
		return 0, errNoRunner
	}
	wanted, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	p.forward(wanted, st, cancel)
	exit, err := r.await(wanted, h, entered)
	if err != nil {
		cancel(err)
	}
	p.drain()
	if err := cmp.Or(ctx.Err(), context.Cause(wanted)); err != nil {
		return 0, err
	}
	return exit.Code, nil
}

// assign gives an exec to the idle runner or to a new runner.
func (r *Runtime) assign(l shim.Launch, streams []*os.File) (*helper, error) {
	if h := r.runner.take(); h != nil && h.give(l, streams...) == nil {
		return h, nil
	}
	h, err := startHelper(func(files []uintptr) (int, error) {
		return r.spawn(r.cfg.Podrun, []string{"podrun", shim.RunnerArg}, &syscall.ProcAttr{
			Dir: "/", Env: []string{"GOGC=50", "GOMAXPROCS=2"}, Files: files, Sys: &syscall.SysProcAttr{Setsid: true},
		})
	})
	if err != nil {
		return nil, err
	}
	return h, h.give(l, streams...)
}

// await waits for the end of a runner's exec, and then releases the runner. It calls started when the program runs. If ctx
// ends, the program is killed.
func (r *Runtime) await(ctx context.Context, h *helper, started func()) (exit shim.Exit, err error) {
	stop := context.AfterFunc(ctx, func() {
		if raw, err := h.socket.SyscallConn(); err == nil { // the runner kills the program, answers and exits
			_ = raw.Control(func(fd uintptr) { _ = syscall.Shutdown(int(fd), syscall.SHUT_WR) })
		}
		_ = h.socket.SetDeadline(time.Now().Add(killTimeout))
	})
	conn := shim.NewConn(h.socket)
	var launched shim.Launched
	if err = conn.ReadJSON(&launched); err == nil && launched.Error == nil {
		started()
		err = conn.ReadJSON(&exit)
	}
	switch reusable := stop(); {
	case err != nil:
		h.kill()
		err = fmt.Errorf("the podrun of the exec has failed: %w", err)
		if launched.Process != nil {
			err = errors.Join(err, launched.Process.Kill(killTimeout))
		}
	case launched.Error != nil:
		h.socket.Close()
		err = translate(launched.Error)
	case reusable:
		r.runner.put(h)
	default:
		h.socket.Close()
	}
	return exit, err
}

// pipes connect the standard streams of a program, in their usual order, to those of the caller.
type pipes struct {
	ours, theirs [3]*os.File // ours[0] is nil if the program has no input
	outputs      []*shim.Output
	pumps        sync.WaitGroup
	writing      sync.Mutex // the caller's two writers may be the same
	stderr       io.Writer
}

func newPipes(stdin bool) (_ *pipes, err error) {
	p := &pipes{}
	if stdin {
		p.theirs[0], p.ours[0], err = os.Pipe()
	} else {
		p.theirs[0], err = os.OpenFile(os.DevNull, os.O_RDWR, 0)
	}
	for i := 1; i <= 2 && err == nil; i++ {
		p.ours[i], p.theirs[i], err = os.Pipe()
	}
	if err != nil {
		p.close()
		return nil, err
	}
	return p, nil
}

func (p *pipes) close() { closeFiles(slices.Concat(p.ours[:], p.theirs[:])) }

func closeFiles(files []*os.File) {
	for _, f := range files {
		f.Close() // may be nil or closed
	}
}

// forward starts to copy the streams, until ctx ends. It calls failed with an error of the caller's writers.
func (p *pipes) forward(ctx context.Context, st runtime.Streams, failed func(error)) {
	closeFiles(p.theirs[:])
	context.AfterFunc(ctx, p.close)
	if st.Stdin != nil {
		go feed(p.ours[0], st.Stdin) // ends with Stdin, or at its first write after the pipe was closed
	}
	p.stderr = st.Stderr
	for i, w := range []io.Writer{st.Stdout, st.Stderr} {
		out := shim.NewOutput(p.ours[i+1])
		p.outputs = append(p.outputs, out)
		p.pumps.Go(func() {
			if err := p.pump(w, out); err != nil {
				failed(err)
			}
		})
	}
}

func (p *pipes) pump(w io.Writer, out *shim.Output) error {
	buf := make([]byte, 512) // most probes print little
	for {
		n, err := out.Read(buf)
		if n > 0 {
			p.writing.Lock()
			err := write(w, buf[:n])
			p.writing.Unlock()
			if err != nil {
				return err
			}
		}
		if err != nil { // EOF, or the pipe was closed
			return nil //nolint:nilerr // the runner has ended
		}
		if n == len(buf) && n < shim.MaxChunk {
			buf = make([]byte, shim.MaxChunk)
		}
	}
}

// drain waits until the caller has the complete output of the ended program.
func (p *pipes) drain() {
	for _, out := range p.outputs {
		out.End()
	}
	p.pumps.Wait()
	if slices.ContainsFunc(p.outputs, (*shim.Output).Abandoned) {
		_ = write(p.stderr, []byte(shim.AbandonedNote))
	}
}

// feed copies in to a program's input. If the program has closed its input, the data is discarded.
func feed(pipe *os.File, in io.Reader) {
	defer pipe.Close()
	buf := make([]byte, shim.MaxChunk)
	for {
		n, err := in.Read(buf)
		if _, werr := pipe.Write(buf[:n]); err != nil || errors.Is(werr, os.ErrClosed) {
			return
		}
	}
}
