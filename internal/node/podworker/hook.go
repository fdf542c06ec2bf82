package podworker

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"strconv"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/wherry-project/wherry/internal/base/wake"
	"github.com/wherry-project/wherry/internal/node/probes"
	"github.com/wherry-project/wherry/internal/runtime"
)

const (
	// maxHookOutput limits how much of a hook's output an event shows.
	maxHookOutput = 1024
	// hookTimeout limits a postStart hook.
	hookTimeout = 10 * time.Minute
	// hookAgent and probeAgent are the user agents of HTTP hooks and probes.
	hookAgent  = "kube-lifecycle/1.37"
	probeAgent = "kube-probe/1.37"
)

// postStart runs the postStart hook, if there is one, in the background. The container counts as
// started only after the hook has ended. If the hook fails, the container is stopped, and
// restarted according to its policy.
func (w *Worker) postStart(ctx context.Context, spec *corev1.Container, c *container) {
	if spec.Lifecycle == nil || spec.Lifecycle.PostStart == nil {
		return
	}
	id, run := c.current.ID, w.hook(spec.Lifecycle.PostStart, spec, c.current.ID)
	c.hooking = true
	w.background(ctx, func(ctx context.Context) func(*Worker) {
		ctx, cancel := context.WithTimeout(ctx, hookTimeout)
		defer cancel()
		err := run(ctx)
		return func(w *Worker) {
			if c.current == nil || c.current.ID != id || !c.current.running() {
				return
			}
			c.hooking = false
			if err != nil {
				w.event(corev1.EventTypeWarning, "FailedPostStartHook", fmt.Sprintf("PostStartHook failed: %v", err))
				c.kill = &kill{message: "FailedPostStartHook"}
			}
		}
	})
}

// preStop returns the preStop hook of a running container, or nil. The hook must end within the
// grace period.
func (w *Worker) preStop(c *container) func(ctx context.Context, grace time.Duration) {
	spec := w.spec(c.name)
	if spec.Lifecycle == nil || spec.Lifecycle.PreStop == nil {
		return nil
	}
	run, ended := w.hook(spec.Lifecycle.PreStop, spec, c.current.ID), c.current.end()
	return func(parent context.Context, grace time.Duration) {
		ctx, cancel := context.WithTimeout(parent, grace)
		defer cancel()
		gone := make(chan struct{})
		defer close(gone)
		w.group.Go(func() { // a container that has ended needs no hook
			select {
			case <-ended:
				cancel()
			case <-gone:
			}
		})
		err := run(ctx)
		if err == nil || errors.Is(err, runtime.ErrNotRunning) || errors.Is(err, context.Canceled) {
			return
		}
		w.send(parent, func(w *Worker) {
			w.event(corev1.EventTypeWarning, "FailedPreStopHook", fmt.Sprintf("PreStopHook failed: %v", err))
		})
	}
}

// hook returns a function that runs a hook; it reads nothing of the worker that may change.
func (w *Worker) hook(h *corev1.LifecycleHandler, spec *corev1.Container, id string) func(context.Context) error {
	address := w.address()
	switch {
	case h.Exec != nil:
		run := w.command(id, h.Exec.Command, maxHookOutput)
		return func(ctx context.Context) error {
			code, text, err := run(ctx)
			if err == nil && code != 0 {
				err = fmt.Errorf("command exited with %d: %s", code, text)
			}
			return err
		}
	case h.HTTPGet != nil:
		return func(ctx context.Context) error {
			target, err := httpTarget(h.HTTPGet, spec, address, hookAgent)
			if err == nil {
				_, _, err = target.Get(ctx)
			}
			return err
		}
	case h.Sleep != nil:
		return func(ctx context.Context) error {
			if !wake.Sleep(ctx, time.Duration(h.Sleep.Seconds)*time.Second) {
				return ctx.Err()
			}
			return nil
		}
	}
	return func(context.Context) error {
		return errors.New("unsupported hook handler; supported: exec, httpGet, sleep")
	}
}

// command returns a function that runs a command in a container and returns the beginning of its
// output.
func (w *Worker) command(id string, args []string, limit int) func(context.Context) (int, string, error) {
	pod, rt := string(w.pod.UID), w.node.Runtime
	return func(ctx context.Context) (int, string, error) {
		out := &head{limit: limit}
		code, err := rt.Exec(ctx, pod, id, runtime.ExecConfig{Args: args}, runtime.Streams{Stdout: out, Stderr: out})
		return code, out.String(), err
	}
}

// httpTarget returns the request of a hook or probe; host is the default host.
func httpTarget(h *corev1.HTTPGetAction, spec *corev1.Container, host, agent string) (probes.HTTP, error) {
	port, err := portOf(spec, h.Port)
	if err != nil {
		return probes.HTTP{}, err
	}
	out := probes.HTTP{Scheme: "http", Host: h.Host, Port: port, Path: h.Path, Header: http.Header{}, Agent: agent}
	out.Host = cmp.Or(out.Host, host)
	if h.Scheme == corev1.URISchemeHTTPS {
		out.Scheme = "https"
	}
	for _, one := range h.HTTPHeaders {
		out.Header.Add(one.Name, one.Value)
	}
	return out, nil
}

func portOf(spec *corev1.Container, p intstr.IntOrString) (int, error) {
	if p.Type == intstr.Int {
		return p.IntValue(), nil
	}
	for _, cp := range spec.Ports {
		if cp.Name == p.StrVal {
			return int(cp.ContainerPort), nil
		}
	}
	if n, err := strconv.Atoi(p.StrVal); err == nil {
		return n, nil
	}
	return 0, fmt.Errorf("container %q has no port named %q", spec.Name, p.StrVal)
}
