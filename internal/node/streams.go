package node

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"strings"
	"time"

	wherryv1 "github.com/wherry-project/wherry/gen/wherry/v1"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/netns"
	"github.com/wherry-project/wherry/internal/node/logs"
	"github.com/wherry-project/wherry/internal/node/podworker"
	"github.com/wherry-project/wherry/internal/runtime"
)

// info asks a pod's worker about a container.
func (n *Node) info(ctx context.Context, uid, container string) (podworker.Info, error) {
	n.mu.Lock()
	w := n.workers[uid]
	n.mu.Unlock()
	if w == nil {
		return podworker.Info{}, apierr.New(apierr.ErrNotFound, "pod %s is not on node %s", uid, n.cfg.Name)
	}
	return w.Info(ctx, container)
}

// Logs implements nodelink.Streams.
func (n *Node) Logs(ctx context.Context, uid string, r *wherryv1.LogsRequest, out io.Writer) error {
	info, err := n.info(ctx, uid, r.GetContainer())
	if err != nil {
		return err
	}
	run, ended := info.Newest, info.Ended
	if r.GetPrevious() {
		run, ended = info.Previous, nil
	}
	if run < 0 && r.GetPrevious() {
		return apierr.BadRequest("previous terminated container %q in pod %q not found", r.GetContainer(), r.GetPod())
	} else if run < 0 {
		return apierr.BadRequest("container %q in pod %q is waiting to start: ContainerCreating", r.GetContainer(), r.GetPod())
	}
	if ended == nil {
		over := make(chan struct{})
		close(over)
		ended = over
	}
	o := logs.Options{Follow: r.GetFollow(), Timestamps: r.GetTimestamps(), Tail: -1, Limit: -1}
	if r.TailLines != nil {
		o.Tail = r.GetTailLines()
	}
	if r.LimitBytes != nil {
		o.Limit = r.GetLimitBytes()
	}
	switch {
	case r.SinceSeconds != nil:
		o.Since = time.Now().Add(-time.Duration(r.GetSinceSeconds()) * time.Second)
	case r.GetSinceTime() != "":
		if o.Since, err = time.Parse(time.RFC3339, r.GetSinceTime()); err != nil {
			return apierr.BadRequest("sinceTime %q is not RFC 3339: %v", r.GetSinceTime(), err)
		}
	}
	err = logs.Logs(ctx, podworker.LogPath(n.cfg.LogDir, info.Pod, r.GetContainer(), run), ended, o, out)
	if errors.Is(err, os.ErrNotExist) {
		return apierr.New(apierr.ErrNotFound,
			"the log of container %q in pod %q does not exist: the container never started, or its logs were removed",
			r.GetContainer(), r.GetPod())
	}
	return err
}

// Exec implements nodelink.Streams.
func (n *Node) Exec(ctx context.Context, uid string, start *wherryv1.ExecStart, next func() (*wherryv1.ExecRequest, error),
	send func(*wherryv1.ExecResponse) error,
) (int32, error) {
	info, err := n.info(ctx, uid, start.GetContainer())
	if err != nil {
		return 0, err
	}
	if !info.Running {
		return 0, apierr.BadRequest("container %s of pod %s is not running", start.GetContainer(), start.GetPod())
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	in, feed := io.Pipe()
	if !start.GetStdin() {
		in.Close() // discard any input
	}
	sizes := make(chan runtime.Size, 4)
	go pump(ctx, cancel, next, feed, sizes) // returns when the caller closes the stream
	defer in.Close()
	s := runtime.Streams{}
	if start.GetStdin() {
		s.Stdin = in
	}
	if start.GetStdout() {
		s.Stdout = sender(func(b []byte) error {
			return send(&wherryv1.ExecResponse{Response: &wherryv1.ExecResponse_Stdout{Stdout: b}})
		})
	}
	if start.GetStderr() && !start.GetTty() {
		s.Stderr = sender(func(b []byte) error {
			return send(&wherryv1.ExecResponse{Response: &wherryv1.ExecResponse_Stderr{Stderr: b}})
		})
	}
	if start.GetTty() {
		s.Resize = sizes
	}
	if len(start.GetCommand()) == 0 {
		err := n.parts.Runtime.Attach(ctx, uid, info.ID, s)
		return 0, streamError(err)
	}
	code, err := n.parts.Runtime.Exec(ctx, uid, info.ID, runtime.ExecConfig{Args: start.GetCommand(), TTY: start.GetTty()}, s)
	return int32(code), streamError(err) //nolint:gosec // exit codes are 0-255
}

// RunHook runs a command in a container. It returns an error unless the command succeeds. The output is dropped, since users who
// may not see it can read the error in Events.
func (n *Node) RunHook(ctx context.Context, uid, container string, command []string) error {
	info, err := n.info(ctx, uid, container)
	if err != nil {
		return err
	}
	code, err := n.parts.Runtime.Exec(ctx, uid, info.ID, runtime.ExecConfig{Args: command}, runtime.Streams{})
	if err == nil && code != 0 {
		err = fmt.Errorf("exit code %d", code)
	}
	return err
}

func streamError(err error) error {
	var cannot *runtime.StartError
	switch {
	case err == nil:
		return nil
	case errors.As(err, &cannot):
		return apierr.Internal(fmt.Errorf("error executing command in container: %s", cannot.Message))
	case errors.Is(err, runtime.ErrNotFound), errors.Is(err, runtime.ErrNotRunning):
		return apierr.New(apierr.ErrNotFound, "container not found or not running: %v", err)
	}
	return err
}

// pump forwards the client's messages to the program.
func pump(ctx context.Context, gone context.CancelFunc, next func() (*wherryv1.ExecRequest, error), in *io.PipeWriter,
	sizes chan<- runtime.Size,
) {
	defer in.Close()
	defer gone()
	for {
		m, err := next()
		if err != nil {
			return
		}
		switch r := m.GetRequest().(type) {
		case *wherryv1.ExecRequest_Stdin:
			if _, err := in.Write(r.Stdin); err != nil {
				continue // the program no longer reads; discard the rest
			}
		case *wherryv1.ExecRequest_CloseStdin:
			in.Close()
		case *wherryv1.ExecRequest_Resize:
			select {
			//nolint:gosec // sizes of terminals fit
			case sizes <- runtime.Size{Width: uint16(r.Resize.GetWidth()), Height: uint16(r.Resize.GetHeight())}:
			case <-ctx.Done():
			default: // the queue is full: drop this size
			}
		}
	}
}

// sender is a Writer that calls the function with a copy of each write.
type sender func([]byte) error

// Write implements io.Writer.
func (f sender) Write(p []byte) (int, error) {
	if err := f(append([]byte(nil), p...)); err != nil {
		return 0, err
	}
	return len(p), nil
}

// Dial implements nodelink.Streams: it connects from within the pod, or from the node if uid is
// empty.
func (n *Node) Dial(ctx context.Context, uid, address string) (net.Conn, error) {
	path := ""
	if uid != "" {
		info, err := n.info(ctx, uid, "")
		if err != nil {
			return nil, err
		}
		if path = info.NetNS; path == "" && !info.Pod.Spec.HostNetwork {
			return nil, apierr.Unavailable("pod %s has no network yet", info.Pod.Name)
		}
	}
	var conn net.Conn
	dial := func() (err error) {
		d := net.Dialer{Timeout: 10 * time.Second, FallbackDelay: -1}
		conn, err = d.DialContext(ctx, "tcp", address) // an IP address: no resolver goroutine leaves the namespace
		if port, loopback := strings.CutPrefix(address, "127.0.0.1:"); loopback && err != nil {
			if conn, _ = d.DialContext(ctx, "tcp", "[::1]:"+port); conn != nil { // a program may listen only with IPv6
				return nil
			}
		}
		return err
	}
	if err := netns.Do(path, dial); err != nil {
		return nil, apierr.Unavailable("%v", err)
	}
	return conn, nil
}
