package podstreams

import (
	"context"
	"errors"
	"io"
	"math"
	"net"

	"google.golang.org/grpc"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/base/bytestream"
)

// Pods serves wherry.v1.Pods.
type Pods struct {
	wherryv1.UnimplementedPodsServer

	Streams *Streams
	// Identify authenticates the caller.
	Identify func(ctx context.Context) (api.User, error)
	// Authorize returns an error unless the user may perform verb on the target.
	Authorize func(u api.User, t api.Target, verb string) error
	// Admit runs admission webhooks and policies for a stream. If it is nil, streams are not reviewed.
	Admit func(ctx context.Context, u api.User, t api.Target, options runtime.Object) error
}

// allowed authenticates the caller and checks that it may use a pod's subresource.
func (p *Pods) allowed(ctx context.Context, verb, namespace, pod, sub string) (api.User, error) {
	if namespace == "" {
		return api.User{}, apierr.Required("namespace")
	}
	if pod == "" {
		return api.User{}, apierr.Required("pod")
	}
	return p.authorized(ctx, verb, namespace, pod, sub)
}

// authorized is like allowed, but an empty pod stands for all pods of the namespace.
func (p *Pods) authorized(ctx context.Context, verb, namespace, pod, sub string) (api.User, error) {
	u, err := p.Identify(ctx)
	if err != nil {
		return u, err
	}
	return u, p.Authorize(u, api.Target{Version: "v1", Resource: "pods", Namespace: namespace, Name: pod, Subresource: sub}, verb)
}

// connects authenticates and authorizes the caller for a stream to a pod, and runs admission for the
// stream.
func (p *Pods) connects(ctx context.Context, namespace, pod, sub string, options runtime.Object) (api.User, error) {
	u, err := p.allowed(ctx, "create", namespace, pod, sub)
	if err != nil {
		return u, err
	}
	return u, p.reviewed(ctx, u, api.Target{Version: "v1", Resource: "pods", Namespace: namespace, Name: pod, Subresource: sub}, options)
}

func (p *Pods) reviewed(ctx context.Context, u api.User, t api.Target, options runtime.Object) error {
	if p.Admit == nil {
		return nil
	}
	return p.Admit(ctx, u, t, options)
}

// Logs implements wherryv1.PodsServer.
func (p *Pods) Logs(r *wherryv1.LogsRequest, out grpc.ServerStreamingServer[wherryv1.LogsResponse]) error {
	ctx := out.Context()
	u, err := p.allowed(ctx, "get", r.GetNamespace(), r.GetPod(), "log")
	if err != nil {
		return err
	}
	o, err := logOptions(r)
	if err != nil {
		return err
	}
	log, err := p.Streams.Logs(ctx, u, r.GetNamespace(), r.GetPod(), o)
	if err != nil {
		return err
	}
	defer log.Close()
	return sendAll(log, func(b []byte) error { return out.Send(&wherryv1.LogsResponse{Data: b}) })
}

// logOptions checks and converts a request. Its errors name the fields as gRPC clients know them.
func logOptions(r *wherryv1.LogsRequest) (*corev1.PodLogOptions, error) {
	switch {
	case r.GetTailLines() < 0:
		return nil, apierr.BadField("tail_lines", "must not be negative")
	case r.LimitBytes != nil && r.GetLimitBytes() < 1:
		return nil, apierr.BadField("limit_bytes", "must be greater than 0")
	case r.GetMaxAge() != nil && r.GetStartTime() != nil:
		return nil, apierr.BadField("max_age", "must not be set together with start_time")
	case r.GetMaxAge() != nil && r.GetMaxAge().GetSeconds() < 1:
		return nil, apierr.BadField("max_age", "must be at least a second")
	}
	o := &corev1.PodLogOptions{
		Container: r.GetContainer(), Follow: r.GetFollow(), Previous: r.GetPrevious(), Timestamps: r.GetTimestamps(),
		TailLines: r.TailLines, LimitBytes: r.LimitBytes,
	}
	if age := r.GetMaxAge(); age != nil {
		o.SinceSeconds = new(age.GetSeconds())
	}
	if start := r.GetStartTime(); start != nil {
		if err := start.CheckValid(); err != nil {
			return nil, apierr.BadField("start_time", "%w", err)
		}
		o.SinceTime = &metav1.Time{Time: start.AsTime()}
	}
	return o, nil
}

// sendAll sends the data of from until EOF.
func sendAll(from io.Reader, send bytestream.Writer) error {
	_, err := io.Copy(send, from)
	return err
}

// receiveStart returns the field start of a stream's first message.
func receiveStart[S any, M interface{ GetStart() *S }](recv func() (M, error)) (*S, error) {
	first, err := recv()
	if err != nil && !errors.Is(err, io.EOF) {
		return nil, err
	}
	if first.GetStart() == nil {
		return nil, apierr.BadField("start", "is required in the first message")
	}
	return first.GetStart(), nil
}

// Exec implements wherryv1.PodsServer.
func (p *Pods) Exec(stream grpc.BidiStreamingServer[wherryv1.ExecRequest, wherryv1.ExecResponse]) error {
	start, err := receiveStart(stream.Recv)
	if err != nil {
		return err
	}
	process, err := processOf(start)
	if err != nil {
		return err
	}
	sub := "exec"
	options := runtime.Object(&corev1.PodExecOptions{
		Stdin: start.GetStdin(), Stdout: start.GetStdout(), Stderr: start.GetStderr(), TTY: start.GetTty(),
		Container: start.GetContainer(), Command: reviewedCommand(process, start.GetCommand()),
	})
	if len(start.GetCommand()) == 0 {
		sub = "attach"
		options = &corev1.PodAttachOptions{
			Stdin: start.GetStdin(), Stdout: start.GetStdout(), Stderr: start.GetStderr(), TTY: start.GetTty(),
			Container: start.GetContainer(),
		}
	}
	ctx, cancel := context.WithCancel(stream.Context())
	defer cancel()
	u, err := p.connects(ctx, start.GetNamespace(), start.GetPod(), sub, options)
	if err != nil {
		return apierr.InField("start", err)
	}
	if process.User != "" { // the right to exec gives only the user that the pod's author has chosen
		if err := p.Authorize(u, api.Target{Version: "v1", Resource: "pods", Namespace: start.GetNamespace()}, "create"); err != nil {
			return err
		}
	}
	r := api.ExecRequest{
		Namespace: start.GetNamespace(), Pod: start.GetPod(), Container: start.GetContainer(),
		Command: start.GetCommand(), Process: process, TTY: start.GetTty(),
	}
	if start.GetStdout() {
		r.Stdout = bytestream.Writer(func(b []byte) error {
			return stream.Send(&wherryv1.ExecResponse{Response: &wherryv1.ExecResponse_Stdout{Stdout: b}})
		})
	}
	if start.GetStderr() && !start.GetTty() {
		r.Stderr = bytestream.Writer(func(b []byte) error {
			return stream.Send(&wherryv1.ExecResponse{Response: &wherryv1.ExecResponse_Stderr{Stderr: b}})
		})
	}
	in, input := io.Pipe()
	defer in.Close()
	if start.GetStdin() {
		r.Stdin = in
	}
	sizes := make(chan api.TerminalSize, 1)
	if start.GetTty() {
		r.Resize = sizes
	}
	go func() { // ends with the stream, which ends when the handler returns
		defer close(sizes)
		input.CloseWithError(forwardInput(ctx, stream, start, input, sizes))
	}()
	code, err := p.Streams.Exec(ctx, u, r)
	if err != nil {
		return apierr.InField("start", err)
	}
	return stream.Send(&wherryv1.ExecResponse{Response: &wherryv1.ExecResponse_Exit{Exit: &wherryv1.ExecExit{Code: int32(code)}}})
}

// forwardInput forwards the input of an exec client. After the end of input it continues with terminal
// sizes.
func forwardInput(ctx context.Context, stream grpc.BidiStreamingServer[wherryv1.ExecRequest, wherryv1.ExecResponse],
	start *wherryv1.ExecStart, input *io.PipeWriter, sizes chan<- api.TerminalSize,
) error {
	for {
		m, err := stream.Recv()
		if err != nil {
			return err
		}
		switch r := m.GetRequest().(type) {
		case *wherryv1.ExecRequest_Stdin:
			if !start.GetStdin() {
				continue
			}
			if _, err := input.Write(r.Stdin); err != nil {
				return err
			}
		case *wherryv1.ExecRequest_CloseStdin:
			input.CloseWithError(io.EOF)
		case *wherryv1.ExecRequest_Resize:
			if !start.GetTty() {
				continue
			}
			size := api.TerminalSize{Width: terminalLength(r.Resize.GetWidth()), Height: terminalLength(r.Resize.GetHeight())}
			select {
			case sizes <- size:
			case <-ctx.Done():
				return ctx.Err()
			}
		}
	}
}

// PortForward implements wherryv1.PodsServer.
func (p *Pods) PortForward(stream grpc.BidiStreamingServer[wherryv1.PortForwardRequest, wherryv1.PortForwardResponse]) error {
	start, err := receiveStart(stream.Recv)
	if err != nil {
		return err
	}
	if start.GetPort() < 1 || start.GetPort() > 65535 {
		return apierr.BadField("start.port", "%d: must be 1 to 65535", start.GetPort())
	}
	ctx := stream.Context()
	u, err := p.connects(ctx, start.GetNamespace(), start.GetPod(), "portforward",
		&corev1.PodPortForwardOptions{Ports: []int32{start.GetPort()}})
	if err != nil {
		return apierr.InField("start", err)
	}
	conn, err := p.Streams.Dial(ctx, u, start.GetNamespace(), start.GetPod(), uint16(start.GetPort()))
	if err != nil {
		return err
	}
	defer conn.Close()
	go copyToConn(conn, bytestream.Payloads(stream.Recv)) // ends with the stream, when the handler returns
	return sendAll(conn, func(b []byte) error { return stream.Send(&wherryv1.PortForwardResponse{Data: b}) })
}

// copyToConn copies a client's messages to conn until the client's stream ends.
func copyToConn(conn net.Conn, next func() ([]byte, error)) {
	for {
		b, err := next()
		if err == nil {
			_, err = conn.Write(b)
		}
		if errors.Is(err, io.EOF) {
			if half, ok := conn.(interface{ CloseWrite() error }); ok && half.CloseWrite() == nil {
				return // the backend may still answer
			}
		}
		if err != nil {
			_ = conn.Close() // the reader of conn gets an error
			return
		}
	}
}

func terminalLength(n int32) uint16 { return uint16(min(max(n, 0), math.MaxUint16)) }
