package cli

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"sync"
	"syscall"

	"k8s.io/kubectl/pkg/cmd/exec"
	"k8s.io/kubectl/pkg/util/term"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/internal/base/bytestream"
)

// process is a command in a container, or the container's own program, with its local streams.
type process struct {
	// start lacks the fields that select the streams.
	start *wherryv1.ExecStart
	// Each stream may be nil, and so is sizes without a terminal.
	in          io.Reader
	out, errOut io.Writer
	sizes       term.TerminalSizeQueue
}

// runWithStreams connects a process to the user's terminal or streams, and returns its exit code.
func runWithStreams(ctx context.Context, pods wherryv1.PodsClient, start *wherryv1.ExecStart, o exec.StreamOptions) (code int, err error) {
	tty := o.SetupTTY()
	p := process{start: start, in: o.In, out: o.Out, errOut: o.ErrOut}
	if !tty.Raw {
		return runProcess(ctx, pods, p)
	}
	p.sizes = tty.MonitorSize(tty.GetSize())
	err = tty.Safe(func() error {
		code, err = runProcess(ctx, pods, p)
		return err
	})
	return code, err
}

// runProcess returns the exit code when all output is written.
func runProcess(ctx context.Context, pods wherryv1.PodsClient, p process) (int, error) {
	code, err := p.run(ctx, pods)
	if ctx.Err() != nil {
		return 0, exitWith(exitInterrupted)
	}
	return code, err
}

// run does not wait for its goroutines: neither a read of the standard input nor a write to a full pipe can be interrupted.
func (p process) run(ctx context.Context, pods wherryv1.PodsClient) (int, error) {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	stream, err := pods.Exec(ctx)
	if err != nil {
		return 0, err
	}
	p.start.Stdin = p.in != nil
	p.start.Stdout = p.out != nil
	p.start.Stderr = p.errOut != nil
	p.start.Tty = p.sizes != nil
	input := &processInput{stream: stream, fail: cancel}
	input.send(&wherryv1.ExecRequest{Request: &wherryv1.ExecRequest_Start{Start: p.start}})
	if p.in != nil {
		go input.feed(p.in)
	}
	if p.sizes != nil {
		go input.resize(p.sizes)
	}
	exited := make(chan int, 1)
	go func() {
		if code, err := p.collect(stream); err != nil {
			cancel(err)
		} else {
			exited <- code
		}
	}()
	select {
	case code := <-exited:
		return code, nil
	case <-ctx.Done():
		return 0, context.Cause(ctx)
	}
}

func (p process) collect(stream wherryv1.Pods_ExecClient) (int, error) {
	for began := false; ; began = true {
		m, err := stream.Recv()
		switch {
		case errors.Is(err, io.EOF):
			return 0, errors.New("the command's output is incomplete: the server has sent no exit code")
		case err != nil && began:
			return 0, fmt.Errorf("the command's output is incomplete: %w", err)
		case err != nil:
			return 0, err
		case m.GetExit() != nil:
			return int(m.GetExit().GetCode()), nil
		case len(m.GetStdout()) > 0 && p.out != nil:
			_, err = p.out.Write(m.GetStdout())
		case len(m.GetStderr()) > 0 && p.errOut != nil:
			_, err = p.errOut.Write(m.GetStderr())
		}
		if err != nil {
			return 0, err
		}
	}
}

// processInput sends the messages of a process.
type processInput struct {
	mu     sync.Mutex
	stream wherryv1.Pods_ExecClient
	fail   func(error)
}

// send returns false if the call has ended.
func (p *processInput) send(m *wherryv1.ExecRequest) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	err := p.stream.Send(m)
	if err != nil && !errors.Is(err, io.EOF) { // after io.EOF, Recv returns the result
		p.fail(err)
	}
	return err == nil
}

func (p *processInput) feed(in io.Reader) {
	buf := make([]byte, bytestream.MaxChunk)
	for {
		n, err := in.Read(buf)
		if n > 0 && !p.send(&wherryv1.ExecRequest{Request: &wherryv1.ExecRequest_Stdin{Stdin: bytes.Clone(buf[:n])}}) {
			return
		}
		if errors.Is(err, io.EOF) || errors.Is(err, syscall.EBADF) { // nohup opens the input only for writing
			p.send(&wherryv1.ExecRequest{Request: &wherryv1.ExecRequest_CloseStdin{CloseStdin: true}})
			return
		}
		if err != nil {
			p.fail(err)
			return
		}
	}
}

func (p *processInput) resize(sizes term.TerminalSizeQueue) {
	for size := sizes.Next(); size != nil; size = sizes.Next() {
		m := &wherryv1.TerminalSize{Width: int32(size.Width), Height: int32(size.Height)}
		if !p.send(&wherryv1.ExecRequest{Request: &wherryv1.ExecRequest_Resize{Resize: m}}) {
			return
		}
	}
}
