// Package runtime defines how a node runs the containers of its pods. A sandbox is what the
// containers of a pod share (hostname, network, IPC, a cgroup, /dev/shm); a container is one
// process tree in it.
//
// There are two implementations, and package runtimetest checks both: runtime/runc, which uses
// libcontainer behind a shim process per pod, and runtime/fakeruntime, which keeps its state in
// memory, for tests. The package does not depend on Kubernetes.
//
// A runtime guarantees:
//   - It outlives its user. A Runtime that is opened again with the same directories
//     lists every sandbox and container, including those that ended meanwhile, with
//     their exit codes. The containers are not affected.
//   - RemoveSandbox cleans up after an interrupted start, and is idempotent.
//   - It reports the exit of a container and the loss of a sandbox as an Event.
package runtime

import (
	"context"
	"errors"
	"fmt"
	"syscall"
	"time"
)

// Runtime starts, watches and stops sandboxes and containers. All methods are safe for concurrent
// use.
type Runtime interface {
	// StartSandbox creates a sandbox and returns when containers can be started in it. An existing
	// sandbox with the same ID is returned unchanged if it is ready; a lost sandbox is recreated
	// without its old containers.
	StartSandbox(ctx context.Context, cfg SandboxConfig) (Sandbox, error)

	// StartContainer creates a container and starts its program in one step, and returns once the
	// program runs. A *StartError means that the program cannot run; the container then does not
	// exist, and its ID can be reused.
	StartContainer(ctx context.Context, sandboxID string, cfg ContainerConfig) (Container, error)

	// Signal sends a signal to process 1 of a container, or SIGKILL to all its processes. It
	// returns ErrNotRunning if the container has ended.
	Signal(ctx context.Context, sandboxID, containerID string, sig syscall.Signal) error

	// StopContainer sends sig (0 means the container's StopSignal), waits up to grace for the
	// exit, then kills the container, and returns its final state. If the container has already
	// ended, it returns at once. If ctx ends first, the container is left in its current state.
	StopContainer(ctx context.Context, sandboxID, containerID string, sig syscall.Signal, grace time.Duration) (Container, error)

	// RemoveContainer kills the container if it still runs and removes everything but its logs.
	// It does nothing if the container does not exist.
	RemoveContainer(ctx context.Context, sandboxID, containerID string) error

	// UpdateContainer changes the limits of a running container. Zero fields leave a limit
	// unchanged.
	UpdateContainer(ctx context.Context, sandboxID, containerID string, r Resources) error

	// UpdateSandbox changes the common limits of all containers in a sandbox. Zero fields leave a
	// limit unchanged.
	UpdateSandbox(ctx context.Context, id string, r Resources) error

	// Exec runs another program in a running container until it ends, and returns its exit code
	// (128 + n after signal n). A *StartError means that the program could not be started. When
	// ctx ends, the program is killed and Exec returns the error of ctx.
	Exec(ctx context.Context, sandboxID, containerID string, cfg ExecConfig, io Streams) (int, error)

	// Attach connects to the streams of a running container's own program until the program or
	// ctx ends. It receives only new output. Stdin reaches the program if ContainerConfig.Stdin
	// is set. The end of Stdin then closes the program's input with StdinOnce, and otherwise ends Attach.
	Attach(ctx context.Context, sandboxID, containerID string, io Streams) error

	// RotateLog renames the container's log file and continues in a new one. Logs are also
	// rotated automatically at their size limit.
	RotateLog(ctx context.Context, sandboxID, containerID string) error

	// KillSandbox sends SIGKILL to every process of a sandbox, including the programs of Exec. When it returns, no
	// program runs there again, not even a container that is being started. It does not wait for the processes,
	// which may be blocked in the kernel. The sandbox can then only be removed. A missing sandbox is no error.
	KillSandbox(ctx context.Context, id string) error

	// PauseSandbox freezes every process of a sandbox until resume is called, or until the Runtime is opened again. It returns
	// ErrNotFound if no process can run there.
	PauseSandbox(id string) (resume func() error, err error)

	// PausedSince reports whether a sandbox has been paused at any time from t until now.
	PausedSince(id string, t time.Time) bool

	// RemoveSandbox kills and removes a sandbox with all its containers, whatever its state. It
	// does nothing if the sandbox does not exist.
	RemoveSandbox(ctx context.Context, id string) error

	// List returns the current state of all sandboxes and their containers, ordered by ID. Lost
	// sandboxes are included until they are removed.
	List(ctx context.Context) ([]Sandbox, error)

	// Events returns the channel of container exits and sandbox losses since Open. There is only
	// one channel, so there must be only one receiver. No event is lost if the receiver is slow;
	// at most one event per container and sandbox is queued. Close closes the channel.
	Events() <-chan Event

	// Close releases the runtime. Sandboxes and containers keep running.
	Close() error
}

// The errors that callers can distinguish. See also StartError.
var (
	// ErrNotFound means that the sandbox or container does not exist.
	ErrNotFound = errors.New("not found")
	// ErrExists means that a container with that ID already exists.
	ErrExists = errors.New("already exists")
	// ErrNotRunning means that the container has ended.
	ErrNotRunning = errors.New("not running")
	// ErrLost means that the sandbox's shim is gone: the state of its containers is unknown, and
	// the sandbox can only be removed.
	ErrLost = errors.New("sandbox lost")
	// ErrInvalid means that a configuration is invalid.
	ErrInvalid = errors.New("invalid configuration")
)

// StartError is returned when a program could not be started. The container counts as terminated
// with exit code 128.
type StartError struct {
	// Message is the runtime's message, e.g. `exec: "foo": executable file
	// not found in $PATH`.
	Message string
	// NoCommand reports whether the program itself was the cause: it is not in the image or not
	// executable.
	NoCommand bool
}

// Error returns the runtime's message.
func (e *StartError) Error() string { return e.Message }

// NotFound returns ErrNotFound with the name of what was not found.
func NotFound(kind, id string) error { return fmt.Errorf("%s %q: %w", kind, id, ErrNotFound) }

// EventKind is the kind of an Event.
type EventKind string

// The kinds of Event.
const (
	// ContainerExited means that Container has ended; its output is in its log.
	ContainerExited EventKind = "ContainerExited"
	// SandboxLost means that the sandbox's shim died; all its containers are lost.
	SandboxLost EventKind = "SandboxLost"
)

// Event reports a change in a sandbox that no call has caused.
type Event struct {
	Kind      EventKind
	SandboxID string
	// Container is the container's state after the event; zero for SandboxLost.
	Container Container
}
