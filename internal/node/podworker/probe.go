package podworker

import (
	"context"
	"fmt"
	"net"
	"strconv"
	"strings"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/wherry-project/wherry/internal/base/messages"
	"github.com/wherry-project/wherry/internal/base/seconds"
	"github.com/wherry-project/wherry/internal/node/probes"
	"github.com/wherry-project/wherry/internal/runtime"
)

type probeKind string

const (
	startup   probeKind = "Startup"
	liveness  probeKind = "Liveness"
	readiness probeKind = "Readiness"
)

// maxProbeOutput limits how much of a probe's output is kept.
const maxProbeOutput = 10 << 10

// prober runs the probes of a pod's containers.
type prober struct {
	runtime runtime.Runtime
	tasks   *tasks
	metrics *ProbeMetrics
	slots   probes.Slots

	running map[probeKey]context.CancelFunc
}

type probeKey struct {
	container string
	kind      probeKind
}

// sync starts the probes that should run and stops the rest.
func (r *prober) sync(ctx context.Context, p *podRecord) {
	for _, spec := range allContainers(p.pod) {
		c := p.state.containers[spec.Name]
		want := wantedProbes(p, spec, c)
		for _, kind := range []probeKind{startup, liveness, readiness} {
			key := probeKey{c.name, kind}
			switch cancel := r.running[key]; {
			case want[kind] == nil && cancel != nil:
				cancel()
				delete(r.running, key)
			case want[kind] != nil && cancel == nil:
				probeCtx, cancel := context.WithCancel(ctx)
				r.running[key] = cancel
				r.start(probeCtx, p, c, kind, want[kind])
			}
		}
	}
}

// wantedProbes returns the probes that should run. The startup probe runs alone until it has succeeded, and
// a terminating pod has only readiness probes.
func wantedProbes(p *podRecord, spec *corev1.Container, c *container) map[probeKind]*corev1.Probe {
	if !c.current.running() || c.hooking || !p.state.attached {
		return nil
	}
	if isInit(p.pod, c.name) && !sidecar(spec) {
		return nil
	}
	want := map[probeKind]*corev1.Probe{}
	ends := p.ending() || c.stopping != nil
	if spec.StartupProbe != nil && !c.probeStarted {
		if !ends && c.kill == nil {
			want[startup] = spec.StartupProbe
		}
		return want
	}
	if spec.LivenessProbe != nil && !ends && c.kill == nil {
		want[liveness] = spec.LivenessProbe
	}
	if spec.ReadinessProbe != nil {
		want[readiness] = spec.ReadinessProbe
	}
	return want
}

// start runs one probe in the background until ctx ends.
func (r *prober) start(ctx context.Context, p *podRecord, c *container, k probeKind, probe *corev1.Probe) {
	seconds := func(n int32, least int32) time.Duration { return time.Duration(max(n, least)) * time.Second }
	awaitsReadiness := k == readiness && !c.probeReady
	cfg := probes.Config{
		Delay:     seconds(probe.InitialDelaySeconds, 0),
		Period:    seconds(probe.PeriodSeconds, 1),
		Timeout:   seconds(probe.TimeoutSeconds, 1),
		Successes: int(max(probe.SuccessThreshold, 1)),
		Failures:  int(max(probe.FailureThreshold, 1)),
		Eager:     k == startup || awaitsReadiness,
	}
	if probe.HTTPGet != nil || probe.GRPC != nil {
		cfg.Slots = r.slots
	}
	uid := p.uid()
	cfg.PausedSince = func(t time.Time) bool { return r.runtime.PausedSince(uid, t) }
	check := r.check(p, p.spec(c.name), c, probe)
	began := c.current.StartedAt
	r.tasks.group.Go(func() {
		probes.Run(ctx, cfg, began, check, func(o probes.Outcome) {
			r.tasks.send(ctx, func() {
				if ctx.Err() == nil {
					r.recordOutcome(p, c, k, probe, o)
				}
			})
		})
	})
}

// check translates a probe's action.
func (r *prober) check(p *podRecord, spec *corev1.Container, c *container, probe *corev1.Probe) probes.Check {
	broken := func(err error) probes.Check {
		return func(context.Context) (probes.Result, string) { return probes.Unknown, err.Error() }
	}
	connect := func(host string, port int, check func(address string) probes.Check) probes.Check {
		if host == "" {
			host = p.address()
		}
		if host == "" {
			return broken(errNoAddress)
		}
		return check(net.JoinHostPort(host, strconv.Itoa(port)))
	}
	switch {
	case probe.Exec != nil:
		return probes.Exec(command(r.runtime, p.uid(), c.current.ID, probe.Exec.Command, maxProbeOutput))
	case probe.HTTPGet != nil:
		target, err := httpTarget(probe.HTTPGet, spec, p.address(), probeAgent)
		if err != nil {
			return broken(err)
		}
		return target.Check()
	case probe.TCPSocket != nil:
		port, err := portOf(spec, probe.TCPSocket.Port)
		if err != nil {
			return broken(err)
		}
		return connect(probe.TCPSocket.Host, port, probes.TCP)
	case probe.GRPC != nil:
		port, err := portOf(spec, intstr.FromInt32(probe.GRPC.Port))
		if err != nil {
			return broken(err)
		}
		service := ""
		if probe.GRPC.Service != nil {
			service = *probe.GRPC.Service
		}
		return connect("", port, func(address string) probes.Check { return probes.GRPC(address, service, probeAgent) })
	}
	return broken(fmt.Errorf("a probe without exec, httpGet, tcpSocket or grpc"))
}

// recordOutcome handles the outcome of a probe.
func (r *prober) recordOutcome(
	p *podRecord, c *container, k probeKind, probe *corev1.Probe, o probes.Outcome,
) {
	r.metrics.count(p.pod, c.name, k, o)
	switch o.Result {
	case probes.Failure:
		p.event(corev1.EventTypeWarning, "Unhealthy", messages.ProbeFailed(string(k), o.Output))
	case probes.Warning:
		p.event(corev1.EventTypeWarning, "ProbeWarning", fmt.Sprintf("%s probe warning: %s", k, o.Output))
	case probes.Unknown:
		p.event(corev1.EventTypeWarning, "Unhealthy",
			fmt.Sprintf("%s probe errored and resulted in %s state: %s", k, o.Result, o.Output))
	}
	if !o.Settled {
		return
	}
	good := o.Result != probes.Failure
	switch {
	case k == readiness:
		c.probeReady = good
	case k == startup && good:
		c.probeStarted = true
	case !good:
		message := fmt.Sprintf("Container %s failed %s probe", c.name, strings.ToLower(string(k)))
		if restartPolicy(p.pod, p.spec(c.name)) != corev1.RestartPolicyNever {
			message += ", will be restarted"
		}
		c.kill = &kill{message: message}
		if probe.TerminationGracePeriodSeconds != nil {
			c.kill.grace = new(seconds.Duration(max(*probe.TerminationGracePeriodSeconds, 1)))
		}
	}
}

// head keeps the beginning of what is written to it. It is safe for concurrent use.
type head struct {
	mu    sync.Mutex
	limit int
	b     []byte
}

// Write implements io.Writer; it never fails.
func (h *head) Write(p []byte) (int, error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.b = append(h.b, p[:min(len(p), h.limit-len(h.b))]...)
	return len(p), nil
}

// String returns the text that was kept.
func (h *head) String() string {
	h.mu.Lock()
	defer h.mu.Unlock()
	return strings.ToValidUTF8(string(h.b), "\ufffd")
}
