package nodeservice

import (
	"context"
	"errors"
	"fmt"
	"io"
	"sync"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/gen/internalv1"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/base/bytestream"
	"github.com/wherry-project/wherry/internal/node/podworker"
	"github.com/wherry-project/wherry/internal/runtime"
)

// Exec implements internalv1.NodeServer.
func (s Streams) Exec(stream internalv1.Node_ExecServer) error {
	first, err := stream.Recv()
	if err != nil {
		return err
	}
	ctx := stream.Context()
	uid := first.GetPodUid()
	start := first.GetRequest().GetStart()
	if len(start.GetCommand()) == 0 {
		if err := s.StartForClient(ctx, uid, start.GetContainer()); err != nil {
			return err
		}
	}
	info, err := s.Info(ctx, uid, start.GetContainer())
	if err != nil {
		return err
	}
	if !info.Running {
		return apierr.FailedPrecondition(
			fmt.Errorf("container %s of pod %s is not running", start.GetContainer(), start.GetPod()),
			apierr.Violation{Type: "CONTAINER_NOT_RUNNING", Subject: "pods/" + start.GetNamespace() + "/" + start.GetPod()})
	}
	in, feed := io.Pipe()
	defer in.Close()
	sizes := make(chan runtime.Size, 4)
	out := &execOutput{stream: stream}
	var streams runtime.Streams
	if start.GetStdin() {
		streams.Stdin = in
	} else {
		in.Close() // discard any input
	}
	if start.GetStdout() {
		streams.Stdout = bytestream.Writer(out.stdout)
	}
	if start.GetTty() {
		streams.Resize = sizes
	} else if start.GetStderr() {
		streams.Stderr = bytestream.Writer(out.stderr)
	}
	go forwardInput(stream, feed, sizes) // ends with the stream, when the handler returns
	code := 0
	if len(start.GetCommand()) > 0 {
		code, err = s.Runtime.Exec(ctx, uid, info.ID, execConfig(start, info), streams)
	} else {
		err = s.Runtime.Attach(ctx, uid, info.ID, streams)
	}
	if err != nil {
		return execError(err)
	}
	exit := &wherryv1.ExecExit{Code: int32(code)}
	return out.send(&wherryv1.ExecResponse{Response: &wherryv1.ExecResponse_Exit{Exit: exit}})
}

func execConfig(start *wherryv1.ExecStart, info podworker.Info) runtime.ExecConfig {
	return runtime.ExecConfig{
		Args:    start.GetCommand(),
		Env:     start.GetEnv(),
		Cwd:     start.GetWorkingDir(),
		TTY:     start.GetTty(),
		User:    start.GetUser(),
		NonRoot: info.NonRoot,
		Detach:  start.GetDetach(),
	}
}

// RunHook runs a command in a container. It returns an error unless the command succeeds. The output is
// dropped, since users who may not see it can read the error in Events.
func (s Streams) RunHook(ctx context.Context, uid, container string, command []string) error {
	info, err := s.Info(ctx, uid, container)
	if err != nil {
		return err
	}
	code, err := s.Runtime.Exec(ctx, uid, info.ID, runtime.ExecConfig{Args: command}, runtime.Streams{})
	if err == nil && code != 0 {
		err = fmt.Errorf("exit code %d", code)
	}
	return err
}

// execError returns the API error for a command that did not run.
func execError(err error) error {
	var cannot *runtime.StartError
	switch {
	case errors.As(err, &cannot):
		status := apierr.StatusOf(apierr.Internal(fmt.Errorf("error executing command in container: %s", cannot.Message)))
		if cannot.NoCommand {
			status.Details = &metav1.StatusDetails{Causes: []metav1.StatusCause{{Field: "start.command", Message: cannot.Message}}}
		}
		return apierr.FromStatus(status)
	case errors.Is(err, runtime.ErrInvalid):
		return apierr.BadRequest("%v", err)
	case errors.Is(err, runtime.ErrNotFound), errors.Is(err, runtime.ErrNotRunning):
		return apierr.New(apierr.ErrNotFound, "container not found or not running: %v", err)
	}
	return err
}

// forwardInput forwards the client's messages to the program.
func forwardInput(stream internalv1.Node_ExecServer, in *io.PipeWriter, sizes chan<- runtime.Size) {
	defer in.Close()
	for {
		m, err := stream.Recv()
		if err != nil {
			return
		}
		switch r := m.GetRequest().GetRequest().(type) {
		case *wherryv1.ExecRequest_Stdin:
			_, _ = in.Write(r.Stdin) // discarded if the program no longer reads
		case *wherryv1.ExecRequest_CloseStdin:
			in.Close()
		case *wherryv1.ExecRequest_Resize:
			select {
			case sizes <- runtime.Size{Width: uint16(r.Resize.GetWidth()), Height: uint16(r.Resize.GetHeight())}:
			default: // the queue is full: drop this size
			}
		}
	}
}

// execOutput sends a command's output, which several goroutines write.
type execOutput struct {
	mu     sync.Mutex
	stream internalv1.Node_ExecServer
}

func (e *execOutput) send(m *wherryv1.ExecResponse) error {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.stream.Send(&internalv1.NodeExecResponse{Response: m})
}

func (e *execOutput) stdout(b []byte) error {
	return e.send(&wherryv1.ExecResponse{Response: &wherryv1.ExecResponse_Stdout{Stdout: b}})
}

func (e *execOutput) stderr(b []byte) error {
	return e.send(&wherryv1.ExecResponse{Response: &wherryv1.ExecResponse_Stderr{Stderr: b}})
}
