package usage

import (
	"context"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/gen/internalv1"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/base/wake"
	"github.com/wherry-project/wherry/internal/node/stats"
	"github.com/wherry-project/wherry/internal/runtime"
)

// sampleEvery is how often the usage of the node and its pods is measured.
const sampleEvery = 10 * time.Second

// Sampler measures the CPU time of the node and its containers at intervals, so that `top` and autoscalers
// get a rate at once.
type Sampler struct {
	Node string
	// Machine and Cgroup measure the machine and one cgroup.
	Machine func() (stats.Usage, error)
	Cgroup  func(path string) (stats.Usage, error)
	// System has the cgroups of the summary's system containers, by name.
	System    map[string]string
	Sandboxes func(context.Context) ([]runtime.Sandbox, error)
	// Pod returns the pod with a UID, or nil.
	Pod func(uid string) *corev1.Pod
	// Duration and Interval observe how long a measurement takes and the time between two, in seconds.
	Duration, Interval prometheus.Observer
	Log                *slog.Logger

	rates stats.Sampler

	mu      sync.Mutex
	sampled []runtime.Sandbox // the sandboxes at the last measurement
}

// Run measures until ctx ends.
func (s *Sampler) Run(ctx context.Context) {
	tick := time.Tick(sampleEvery)
	for {
		began := time.Now()
		if err := s.measure(ctx); err != nil && ctx.Err() == nil {
			s.Log.Warn("measure resource usage failed", "err", err)
		}
		s.Duration.Observe(time.Since(began).Seconds())
		if !wake.Wait(ctx, nil, tick) {
			return
		}
		s.Interval.Observe(time.Since(began).Seconds())
	}
}

func (s *Sampler) measure(ctx context.Context) error {
	total, err := s.Machine()
	if err != nil {
		return err
	}
	list, err := s.Sandboxes(ctx)
	if err != nil {
		return err
	}
	all := []stats.Reading{{ID: Root, Usage: total}}
	for _, cgroup := range s.System {
		if u, err := s.Cgroup(cgroup); err == nil { // the pods' cgroup is created with the first pod
			all = append(all, stats.Reading{ID: cgroup, Usage: u})
		}
	}
	for _, sb := range list {
		for _, c := range sb.Containers {
			if c.State != runtime.Running {
				continue
			}
			u, err := s.Cgroup(c.Cgroup)
			if stats.Gone(err) {
				continue // it ended just now
			}
			if err != nil {
				return err
			}
			all = append(all, stats.Reading{ID: c.Cgroup, Since: c.StartedAt, Usage: u})
		}
	}
	s.rates.Take(all)
	s.mu.Lock()
	defer s.mu.Unlock()
	s.sampled = list
	return nil
}

// Rate returns the latest rate of a cgroup, or of the machine for Root.
func (s *Sampler) Rate(id string) (stats.Rate, bool) { return s.rates.Rate(id) }

// Latest returns the latest measurements. It omits a pod if one of its running containers has not been
// measured over a full window yet.
func (s *Sampler) Latest() (*internalv1.UsageResponse, error) {
	total, ok := s.Rate(Root)
	if !ok {
		return nil, apierr.Unavailable("node %s has not measured anything yet", s.Node)
	}
	s.mu.Lock()
	sampled := s.sampled
	s.mu.Unlock()
	out := &internalv1.UsageResponse{Node: rateMessage(total)}
	for _, sb := range sampled {
		pod := s.Pod(sb.ID)
		containers := s.containerUsage(sb)
		if pod != nil && len(containers) > 0 {
			out.Pods = append(out.Pods, &internalv1.PodUsage{
				Namespace:  pod.Namespace,
				Name:       pod.Name,
				Uid:        sb.ID,
				Containers: containers,
			})
		}
	}
	return out, nil
}

// containerUsage returns the usage of a sandbox's running containers, or nil if one of them has
// not been measured over a full window yet.
func (s *Sampler) containerUsage(sb runtime.Sandbox) []*internalv1.ContainerUsage {
	var out []*internalv1.ContainerUsage
	for _, c := range sb.Containers {
		if c.State != runtime.Running {
			continue
		}
		r, ok := s.Rate(c.Cgroup)
		if !ok {
			return nil
		}
		out = append(out, &internalv1.ContainerUsage{Name: c.Name, Usage: rateMessage(r)})
	}
	slices.SortFunc(out, func(a, b *internalv1.ContainerUsage) int { return strings.Compare(a.GetName(), b.GetName()) })
	return out
}

func rateMessage(r stats.Rate) *internalv1.Usage {
	return &internalv1.Usage{
		TimeUnixNano: r.End.UnixNano(), WindowNanos: int64(r.Window), CpuNanoCores: r.NanoCores, MemoryWorkingSetBytes: r.WorkingSet,
	}
}
