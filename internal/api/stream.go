package api

import (
	"context"
	"io"
	"net"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/runtime"
)

// PodStreams provides the streams of running pods to the API's frontends. The node sessions
// implement it. The frontend has already authorized the user; errors have a kind of apierr.
type PodStreams interface {
	// Logs opens a container's log. It returns only when the first bytes or the end have arrived,
	// so that a log that cannot be read leads to an error here. With o.Follow, the log ends when
	// the container exits or ctx ends.
	Logs(ctx context.Context, u User, namespace, pod string, o *corev1.PodLogOptions) (io.ReadCloser, error)
	// Ready returns an error if a stream to the pod cannot be opened. It is called before a
	// connection is upgraded. container is nil if the stream concerns no container.
	Ready(ctx context.Context, u User, namespace, pod string, container *string) error
	// Exec runs a command, or attaches to the main process. It returns the exit code when the
	// process has ended and all output is written. An error means that the process could not be
	// started or the connection to it was lost.
	Exec(ctx context.Context, u User, r ExecRequest) (exit int, err error)
	// Dial connects to a port of the pod's localhost.
	Dial(ctx context.Context, u User, namespace, pod string, port uint16) (net.Conn, error)
}

// ExecRequest is a request to run a command in a container or to attach to its main process.
type ExecRequest struct {
	Namespace, Pod string
	// Container is empty if the pod has only one container or specifies a default.
	Container string
	// Command is empty for attach.
	Command []string
	Process Process
	TTY     bool
	// Stdin, Stdout and Stderr are nil if they were not requested. Stdin returns io.EOF when the
	// client closes its side.
	Stdin          io.Reader
	Stdout, Stderr io.Writer
	// Resize receives the sizes of the client's terminal; nil without a TTY. It is closed when the
	// client disconnects.
	Resize <-chan TerminalSize
}

// Process has the settings of a command that only gRPC offers; see wherry.v1.ExecStart.
type Process struct {
	User       string
	Env        []string
	WorkingDir string
	Detach     bool
}

// Attach reports whether the request attaches to the main process.
func (r ExecRequest) Attach() bool { return len(r.Command) == 0 }

// TerminalSize is the size of a terminal in characters.
type TerminalSize struct{ Width, Height uint16 }

// Backends resolves and connects to the targets of the proxy subresources. The node sessions
// implement it, so that the control plane does not need access to the pod network. The frontend has
// already authorized the user; errors have a kind of apierr.
type Backends interface {
	// Backend resolves the target of a proxy subresource of pods, services or nodes. port is a
	// number or the name of a service port. If it is empty, the target is a pod's first port, the
	// only port of a service, or noded itself.
	Backend(ctx context.Context, resource, namespace, name, port string) (Backend, error)
	// DialBackend connects to a backend. The connection stays open until it is closed.
	DialBackend(ctx context.Context, b Backend) (net.Conn, error)
}

// Backend is the target of proxied connections.
type Backend struct {
	// Node is the node from which Address is reachable.
	Node string
	// Address is host:port. For noded itself, it is informational.
	Address string
	// Noded is set if the target is noded itself.
	Noded bool
	// Namespace is that of the pod or the service, and empty for a node.
	Namespace string
}

// ProxyOptions returns the options of a request for a path behind the proxy subresource of pods, services or
// nodes.
func ProxyOptions(resource, path string) runtime.Object {
	switch resource {
	case "nodes":
		return &corev1.NodeProxyOptions{Path: path}
	case "services":
		return &corev1.ServiceProxyOptions{Path: path}
	}
	return &corev1.PodProxyOptions{Path: path}
}
