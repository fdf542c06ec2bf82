package podstreams

import (
	"context"
	"errors"
	"fmt"
	"io"
	"sync"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/gen/internalv1"
	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/podstate"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/base/bytestream"
)

// Exec implements api.PodStreams.
func (s *Streams) Exec(ctx context.Context, _ api.User, r api.ExecRequest) (int, error) {
	p, err := s.pod(ctx, r.Namespace, r.Pod)
	if err != nil {
		return 0, err
	}
	if podstate.Done(p) {
		return 0, errPodState(p, "POD_ENDED", "cannot exec into a container in a completed pod; current phase is %s", p.Status.Phase)
	}
	name, err := container(p, r.Container)
	if err != nil {
		return 0, err
	}
	if r.Process.User != "" {
		if err := s.checkOtherUser(ctx, p); err != nil {
			return 0, err
		}
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	stream, err := s.Nodes.ClientFor(p.Spec.NodeName, r.Namespace).Exec(ctx)
	if err != nil {
		return 0, err
	}
	start := &wherryv1.ExecRequest_Start{Start: &wherryv1.ExecStart{
		Namespace:  r.Namespace,
		Pod:        r.Pod,
		Container:  name,
		Command:    r.Command,
		Stdin:      r.Stdin != nil,
		Stdout:     r.Stdout != nil,
		Stderr:     r.Stderr != nil,
		Tty:        r.TTY,
		User:       r.Process.User,
		Env:        r.Process.Env,
		WorkingDir: r.Process.WorkingDir,
		Detach:     r.Process.Detach,
	}}
	first := &internalv1.NodeExecRequest{PodUid: string(p.UID), Request: &wherryv1.ExecRequest{Request: start}}
	if err := ignoreEnd(stream.Send(first)); err != nil {
		return 0, err
	}
	in := &execInput{stream: stream}
	if r.Stdin != nil {
		go in.feed(r.Stdin) // ends with the request, which closes its reader or the call
	}
	if r.Resize != nil {
		go in.resize(ctx, r.Resize)
	}
	return collect(stream, r)
}

// execInput sends a command's input. After an error the call has ended, and collect reports why.
type execInput struct {
	mu     sync.Mutex
	stream internalv1.Node_ExecClient
}

func (e *execInput) send(m *wherryv1.ExecRequest) error {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.stream.Send(&internalv1.NodeExecRequest{Request: m})
}

// feed sends standard input until it ends or fails.
func (e *execInput) feed(in io.Reader) {
	send := func(b []byte) error {
		return e.send(&wherryv1.ExecRequest{Request: &wherryv1.ExecRequest_Stdin{Stdin: b}})
	}
	_, _ = io.Copy(bytestream.Writer(send), in)
	_ = e.send(&wherryv1.ExecRequest{Request: &wherryv1.ExecRequest_CloseStdin{CloseStdin: true}})
}

// resize sends the terminal's sizes.
func (e *execInput) resize(ctx context.Context, sizes <-chan api.TerminalSize) {
	for {
		select {
		case <-ctx.Done():
			return
		case size, ok := <-sizes:
			if !ok {
				return
			}
			m := &wherryv1.TerminalSize{Width: int32(size.Width), Height: int32(size.Height)}
			if e.send(&wherryv1.ExecRequest{Request: &wherryv1.ExecRequest_Resize{Resize: m}}) != nil {
				return
			}
		}
	}
}

// collect writes the output to the request's streams until the exit code arrives.
func collect(stream internalv1.Node_ExecClient, r api.ExecRequest) (int, error) {
	for {
		m, err := stream.Recv()
		if errors.Is(err, io.EOF) {
			return 0, apierr.Unavailable("the node ended the command without an exit code")
		}
		if err != nil {
			return 0, err
		}
		switch e := m.GetResponse().GetResponse().(type) {
		case *wherryv1.ExecResponse_Stdout:
			err = output(r.Stdout, e.Stdout)
		case *wherryv1.ExecResponse_Stderr:
			err = output(r.Stderr, e.Stderr)
		case *wherryv1.ExecResponse_Exit:
			return int(e.Exit.GetCode()), nil
		}
		if err != nil {
			return 0, fmt.Errorf("write the command's output: %w", err)
		}
	}
}

func output(w io.Writer, b []byte) error {
	if w == nil || len(b) == 0 {
		return nil
	}
	_, err := w.Write(b)
	return err
}
