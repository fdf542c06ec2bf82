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

	"github.com/wherry-project/wherry/internal/base/seconds"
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

// hookRunner runs the lifecycle hooks of containers.
type hookRunner struct {
	runtime runtime.Runtime
	tasks   *tasks
	slots   probes.Slots
}

// postStart runs the postStart hook, if there is one, in the background. The container counts as
// started only after the hook has ended. If the hook fails, the container is stopped, and
// restarted according to its policy.
func (r hookRunner) postStart(ctx context.Context, p *podRecord, spec *corev1.Container, c *container) {
	if spec.Lifecycle == nil || spec.Lifecycle.PostStart == nil {
		return
	}
	id := c.current.ID
	run := r.hook(p, spec.Lifecycle.PostStart, spec, id)
	c.hooking = true
	r.tasks.background(ctx, func(ctx context.Context) func() {
		ctx, cancel := context.WithTimeout(ctx, hookTimeout)
		defer cancel()
		err := run(ctx)
		return func() {
			if c.current == nil || c.current.ID != id || !c.current.running() {
				return
			}
			c.hooking = false
			if err != nil {
				p.event(corev1.EventTypeWarning, "FailedPostStartHook",
					fmt.Sprintf("PostStartHook failed: %v", err))
				c.kill = &kill{message: "FailedPostStartHook"}
			}
		}
	})
}

// preStop returns the preStop hook of a running container, or nil. The hook must end within the
// grace period.
func (r hookRunner) preStop(p *podRecord, c *container) func(ctx context.Context, grace time.Duration) {
	spec := p.spec(c.name)
	if spec.Lifecycle == nil || spec.Lifecycle.PreStop == nil {
		return nil
	}
	run := r.hook(p, spec.Lifecycle.PreStop, spec, c.current.ID)
	ended := c.current.end()
	return func(parent context.Context, grace time.Duration) {
		ctx, cancel := context.WithTimeout(parent, grace)
		defer cancel()
		gone := make(chan struct{})
		defer close(gone)
		r.tasks.group.Go(func() { // a container that has ended needs no hook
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
		r.tasks.send(parent, func() {
			p.event(corev1.EventTypeWarning, "FailedPreStopHook", fmt.Sprintf("PreStopHook failed: %v", err))
		})
	}
}

// hook returns a function that runs a hook; it reads nothing of the record. Nor does it retain spec, which points into
// all containers of one version of the pod.
func (r hookRunner) hook(
	p *podRecord, h *corev1.LifecycleHandler, spec *corev1.Container, id string,
) func(context.Context) error {
	switch {
	case h.Exec != nil:
		run := command(r.runtime, p.uid(), id, h.Exec.Command, maxHookOutput)
		return func(ctx context.Context) error {
			code, text, err := run(ctx)
			if err == nil && code != 0 {
				err = fmt.Errorf("command exited with %d: %s", code, text)
			}
			return err
		}
	case h.HTTPGet != nil:
		target, invalid := httpTarget(h.HTTPGet, spec, p.address(), hookAgent)
		return func(ctx context.Context) (err error) {
			if invalid != nil {
				return invalid
			}
			noSlot := r.slots.Do(ctx, func() { _, _, err = target.Get(ctx) })
			return errors.Join(noSlot, err)
		}
	case h.Sleep != nil:
		return func(ctx context.Context) error {
			if !wake.Sleep(ctx, seconds.Duration(h.Sleep.Seconds)) {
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
func command(
	rt runtime.Runtime, pod, id string, args []string, limit int,
) func(context.Context) (int, string, error) {
	return func(ctx context.Context) (int, string, error) {
		out := &head{limit: limit}
		streams := runtime.Streams{Stdout: out, Stderr: out}
		code, err := rt.Exec(ctx, pod, id, runtime.ExecConfig{Args: args}, streams)
		return code, out.String(), err
	}
}

// errNoAddress refuses a hook or probe with an empty host, which would reach the node's loopback address.
var errNoAddress = errors.New("the pod has no address")

// httpTarget returns the request of a hook or probe; host is the default host.
func httpTarget(h *corev1.HTTPGetAction, spec *corev1.Container, host, agent string) (probes.HTTP, error) {
	port, err := portOf(spec, h.Port)
	if err != nil {
		return probes.HTTP{}, err
	}
	out := probes.HTTP{
		Scheme: "http",
		Host:   h.Host,
		Port:   port,
		Path:   h.Path,
		Header: http.Header{},
		Agent:  agent,
	}
	out.Host = cmp.Or(out.Host, host)
	if out.Host == "" {
		return probes.HTTP{}, errNoAddress
	}
	if h.Scheme == corev1.URISchemeHTTPS {
		out.Scheme = "https"
	}
	for _, header := range h.HTTPHeaders {
		out.Header.Add(header.Name, header.Value)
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
