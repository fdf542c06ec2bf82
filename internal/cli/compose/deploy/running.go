package deploy

import (
	"context"
	"fmt"
	"slices"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/utils/ptr"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/internal/cli/compose/translate"
)

// RunningContainer is a container in which commands can run.
type RunningContainer struct {
	namespace, pod, name string
	// Pods takes the requests that Exec returns.
	Pods wherryv1.PodsClient
	// UID and GID are those of the container's program.
	UID, GID int
	// RootOwnsFiles means that a command may run as root, and can then read, write and give away every file.
	RootOwnsFiles bool
}

// Exec returns the request that runs a command in the container.
func (c RunningContainer) Exec(command []string) *wherryv1.ExecStart {
	return &wherryv1.ExecStart{Namespace: c.namespace, Pod: c.pod, Container: c.name, Command: command}
}

// Running returns a service's running container with an index, or all of them for the index 0. It returns at least one.
func (p *Project) Running(ctx context.Context, name string, index int) ([]RunningContainer, error) {
	s, err := p.store.readWorkloads(ctx)
	if err != nil {
		return nil, err
	}
	var all []RunningContainer
	restarts := false
	if w, service := find(s.workloads, name); w != nil {
		for _, c := range instances(w, service, s.pods) {
			selected := index == 0 || c.index == index
			if selected && c.status.State.Running != nil {
				all = append(all, p.runningContainer(c))
			}
			if selected && c.exit() != nil && !c.isOver() && !w.stopped {
				restarts = true
			}
		}
	}
	switch {
	case len(all) > 0:
		return all, nil
	case restarts:
		return nil, p.ErrExited(name)
	case index > 1:
		return nil, fmt.Errorf("service %q is not running container #%d", name, index)
	}
	return nil, fmt.Errorf("service %q is not running: `%s ps -a` shows its state", name, p.scope.command)
}

// ErrExited returns the error for a command in a container that has just exited, and may be restarted.
func (p *Project) ErrExited(service string) error {
	return fmt.Errorf("service %q is not running: its container has exited; try again after its restart, or see why by `%s logs %s`",
		service, p.scope.command, translate.ShellLine(service))
}

func (p *Project) runningContainer(c instance) RunningContainer {
	out := RunningContainer{namespace: c.pod.Namespace, pod: c.pod.Name, name: c.Container, Pods: p.Pods}
	if user := c.status.User; user != nil && user.Linux != nil {
		out.UID = int(user.Linux.UID)
		out.GID = int(user.Linux.GID)
	}
	if spec := container(&c.pod.Spec, c.Container); spec != nil {
		out.RootOwnsFiles = rootOwnsFiles(ptr.Deref(spec.SecurityContext, corev1.SecurityContext{}))
	}
	return out
}

func rootOwnsFiles(security corev1.SecurityContext) bool {
	capabilities := ptr.Deref(security.Capabilities, corev1.Capabilities{})
	for _, needed := range []corev1.Capability{"CHOWN", "DAC_OVERRIDE", "FOWNER"} {
		dropped := slices.Contains(capabilities.Drop, needed) || slices.Contains(capabilities.Drop, "ALL")
		if dropped && !slices.Contains(capabilities.Add, needed) {
			return false
		}
	}
	return !ptr.Deref(security.RunAsNonRoot, false)
}
