package node

import (
	"context"
	"io"
	"net"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"

	wherryv1 "github.com/wherry-project/wherry/gen/wherry/v1"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/base/wake"
	"github.com/wherry-project/wherry/internal/node/podworker"
	"github.com/wherry-project/wherry/internal/node/stats"
	"github.com/wherry-project/wherry/internal/node/usage"
	"github.com/wherry-project/wherry/internal/runtime"
)

// measureEvery is how often the usage of the node and its pods is measured.
const measureEvery = 10 * time.Second

// Cgroups measures cgroups.
type Cgroups interface {
	usage.Cgroups
	podworker.Cgroups
}

func (n *Node) newMeter() *usage.Meter {
	return usage.New(usage.Config{
		Node: n.cfg.Name, DataDir: n.cfg.DataDir, System: n.cfg.SystemCgroups,
		MachineID: line("/etc/machine-id"), SystemUUID: line("/sys/class/dmi/id/product_uuid"), BootID: bootID(),
		Cgroups: n.parts.Cgroups, Disks: &n.shared.Disks, Pods: n.podsInUse, Rate: n.sampler.Rate, Claims: n.Storage.PodStats, Log: n.log,
		Images: func() (int64, error) {
			u, err := n.parts.Images.Usage()
			return u.Images, err
		},
	})
}

// podsInUse returns the pods whose sandbox is ready.
func (n *Node) podsInUse(ctx context.Context) (out []usage.Pod, _ error) {
	list, err := n.parts.Runtime.List(ctx)
	for _, sb := range list {
		n.mu.Lock()
		pod := n.pods[sb.ID]
		n.mu.Unlock()
		if pod != nil && sb.State == runtime.SandboxReady {
			m := n.measured(pod)
			out = append(out, usage.Pod{
				Pod: pod, Sandbox: sb, LogDir: podworker.LogDir(n.cfg.LogDir, pod), Volumes: m.Volumes, OOMKills: m.OOMKills,
			})
		}
	}
	return out, err
}

// measured returns what a pod's worker knows.
func (n *Node) measured(pod *corev1.Pod) podworker.Measured {
	n.mu.Lock()
	defer n.mu.Unlock()
	if w := n.workers[string(pod.UID)]; w != nil {
		return w.Measured()
	}
	return podworker.Measured{}
}

// measureUsage samples the CPU time of the node and its containers until ctx ends, so that `top` and autoscalers get a rate at once.
func (n *Node) measureUsage(ctx context.Context) {
	var last time.Time
	for tick := time.Tick(measureEvery); ; {
		if !last.IsZero() {
			n.metrics.interval.Observe(time.Since(last).Seconds())
		}
		last = time.Now()
		if err := n.measure(ctx); err != nil && ctx.Err() == nil {
			n.log.Warn("measure resource usage failed", "err", err)
		}
		n.metrics.relist.Observe(time.Since(last).Seconds())
		if !wake.Wait(ctx, nil, tick) {
			return
		}
	}
}

func (n *Node) measure(ctx context.Context) error {
	machine, err := n.parts.Machine()
	if err != nil {
		return err
	}
	list, err := n.parts.Runtime.List(ctx)
	if err != nil {
		return err
	}
	all := []stats.Reading{{ID: usage.Root, Usage: machine}}
	for _, cgroup := range n.cfg.SystemCgroups {
		if u, err := n.parts.Cgroups.Cgroup(cgroup); err == nil { // the pods' cgroup is created with the first pod
			all = append(all, stats.Reading{ID: cgroup, Usage: u})
		}
	}
	for _, sb := range list {
		for _, c := range sb.Containers {
			if c.State != runtime.Running {
				continue
			}
			u, err := n.parts.Cgroups.Cgroup(c.Cgroup)
			if stats.Gone(err) {
				continue // it ended just now
			}
			if err != nil {
				return err
			}
			all = append(all, stats.Reading{ID: c.Cgroup, Since: c.StartedAt, Usage: u})
		}
	}
	n.sampler.Take(all)
	n.mu.Lock()
	n.sampled = list
	n.mu.Unlock()
	return nil
}

// Usage implements nodelink.Streams. It omits a pod if one of its running containers has not been
// measured over a full window yet.
func (n *Node) Usage(context.Context) (*wherryv1.UsageResponse, error) {
	out := &wherryv1.UsageResponse{}
	machine, ok := n.sampler.Rate(usage.Root)
	if !ok {
		return nil, apierr.Unavailable("node %s has not measured anything yet", n.cfg.Name)
	}
	out.Node = rateMessage(machine)
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, sb := range n.sampled {
		if pod := n.pods[sb.ID]; pod != nil {
			if list := n.containerUsage(sb); len(list) > 0 {
				out.Pods = append(out.Pods, &wherryv1.PodUsage{Namespace: pod.Namespace, Name: pod.Name, Uid: sb.ID, Containers: list})
			}
		}
	}
	return out, nil
}

// containerUsage returns the usage of a sandbox's running containers, or nil if one of them has
// not been measured over a full window yet.
func (n *Node) containerUsage(sb runtime.Sandbox) []*wherryv1.ContainerUsage {
	var out []*wherryv1.ContainerUsage
	for _, c := range sb.Containers {
		if c.State != runtime.Running {
			continue
		}
		r, ok := n.sampler.Rate(c.Cgroup)
		if !ok {
			return nil
		}
		out = append(out, &wherryv1.ContainerUsage{Name: c.Name, Usage: rateMessage(r)})
	}
	slices.SortFunc(out, func(a, b *wherryv1.ContainerUsage) int { return strings.Compare(a.GetName(), b.GetName()) })
	return out
}

func rateMessage(r stats.Rate) *wherryv1.Usage {
	return &wherryv1.Usage{
		TimeUnixNano: r.End.UnixNano(), WindowNanos: int64(r.Window), CpuNanoCores: r.NanoCores, MemoryWorkingSetBytes: r.WorkingSet,
	}
}

// DialNoded implements nodelink.Streams.
func (n *Node) DialNoded(ctx context.Context) (net.Conn, error) {
	if n.parts.Inside == nil {
		return nil, apierr.Unavailable("node %s serves no HTTP", n.cfg.Name)
	}
	return n.parts.Inside(ctx)
}

// ContainerLogs writes a container's log to out. q holds the options of the kubelet's /containerLogs endpoint.
func (n *Node) ContainerLogs(ctx context.Context, namespace, pod, container string, q url.Values, out io.Writer) error {
	r := &wherryv1.LogsRequest{
		Namespace: namespace, Pod: pod, Container: container, Follow: q.Get("follow") == "true", Previous: q.Get("previous") == "true",
		Timestamps: q.Get("timestamps") == "true", SinceTime: q.Get("sinceTime"),
	}
	for name, into := range map[string]**int64{"tailLines": &r.TailLines, "limitBytes": &r.LimitBytes, "sinceSeconds": &r.SinceSeconds} {
		text := q.Get(name)
		if text == "" {
			continue
		}
		v, err := strconv.ParseInt(text, 10, 64)
		if err != nil || v < 0 {
			return apierr.BadRequest("%s: %q is not a number of 0 or more", name, text)
		}
		*into = &v
	}
	n.mu.Lock()
	uid := ""
	for id, p := range n.pods {
		if p.Namespace == namespace && p.Name == pod {
			uid = id
		}
	}
	n.mu.Unlock()
	if uid == "" {
		return apierr.New(apierr.ErrNotFound, "pod %q does not exist", pod)
	}
	return n.Logs(ctx, uid, r, out)
}
