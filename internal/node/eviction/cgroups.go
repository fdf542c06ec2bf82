package eviction

import (
	"context"
	"fmt"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/node/stats"
	"github.com/wherry-project/wherry/internal/runtime"
)

// memoryGauges returns the free memory of the machine, and what the pods may still take together.
func (m *Monitor) memoryGauges() ([]gauge, error) {
	machineLevel := func() (level, error) {
		u, err := stats.Machine()
		return level{int64(u.Available), MinFreeMemory}, err
	}
	pods := func() (level, error) {
		used, err := m.o.Meter.Memory(m.o.PodsCgroup)
		return level{m.podsMemory.Load() - used, MinFreeMemory}, ignoreGone(err)
	}
	return []gauge{
		m.cgroupGauge(podsMemoryAvailable, m.o.PodsCgroup, pods, m.o.Meter.Memory),
		m.cgroupGauge(memoryAvailable, "", machineLevel, m.o.Meter.Memory),
	}, nil
}

// SetAside tells the monitor how many bytes of the machine are huge pages, and returns what is left of Options.PodsMemory.
func (m *Monitor) SetAside(bytes int64) int64 {
	left := max(m.o.PodsMemory-bytes, MinFreeMemory)
	m.podsMemory.Store(left)
	return left
}

// pidGauges returns the free process IDs of the machine, and what the pods may still take together.
func (m *Monitor) pidGauges() ([]gauge, error) {
	free := func(t stats.Tasks) level { return level{t.Limit - t.Used, t.Limit / 100 * minFreePIDs} }
	machineLevel := func() (level, error) {
		t, err := stats.MachineTasks()
		return free(t), err
	}
	pods := func() (level, error) {
		t, err := m.o.Meter.Tasks(m.o.PodsCgroup)
		return free(t), ignoreGone(err)
	}
	used := func(cgroup string) (int64, error) {
		t, err := m.o.Meter.Tasks(cgroup)
		return t.Used, err
	}
	return []gauge{m.cgroupGauge(pidsAvailable, m.o.PodsCgroup, pods, used), m.cgroupGauge(pidsAvailable, "", machineLevel, used)}, nil
}

// ignoreGone drops the error about a cgroup that has been removed, or has not been created yet.
func ignoreGone(err error) error {
	if stats.Gone(err) {
		return nil
	}
	return err
}

// cgroupGauge returns a gauge of the pods below a cgroup, or of the machine if parent is empty. used measures a cgroup.
func (m *Monitor) cgroupGauge(s signal, parent string, read func() (level, error), used func(string) (int64, error)) gauge {
	g := gauge{signal: s, place: parent, read: read}
	g.usage = func(ctx context.Context) ([]usage, error) {
		return m.measure(ctx, func(u *usage, sb runtime.Sandbox) (err error) {
			if sb.Cgroup == "" || !strings.HasPrefix(sb.Cgroup, parent) {
				return nil
			}
			for _, c := range sb.Containers {
				if n, err := used(c.Cgroup); err == nil && c.State == runtime.Running {
					u.containers[c.Name] = n
				}
			}
			u.total, err = used(sb.Cgroup)
			return ignoreGone(err)
		})
	}
	g.explain = func(_ context.Context, l level, pods int64) string {
		text := fmt.Sprintf("%s is %s, below %s, and no eviction would help: pods use %s. ",
			s, s.format(max(l.available, 0)), s.format(l.threshold), s.format(pods))
		if parent != "" {
			return text + "Critical pods are not evicted: give them limits"
		}
		return text + "Look for the cause among the machine's programs and the critical pods"
	}
	return g
}

// measure calls measurePod for each pod. The sandbox is zero if the pod has none.
func (m *Monitor) measure(ctx context.Context, measurePod func(*usage, runtime.Sandbox) error) ([]usage, error) {
	list, err := m.node.Runtime.List(ctx)
	if err != nil {
		return nil, err
	}
	var out []usage
	for _, pod := range m.node.Pods() {
		u := usage{pod: pod, containers: map[string]int64{}}
		if err := measurePod(&u, sandboxOf(list, pod)); ctx.Err() != nil {
			return nil, ctx.Err()
		} else if err != nil { // one pod must not protect the rest
			m.node.Log.Warn("measure pod failed", "pod", pod.Namespace+"/"+pod.Name, "err", err)
		}
		out = append(out, u)
	}
	return out, nil
}

func sandboxOf(list []runtime.Sandbox, pod *corev1.Pod) runtime.Sandbox {
	if i := slices.IndexFunc(list, func(sb runtime.Sandbox) bool { return sb.ID == string(pod.UID) }); i >= 0 {
		return list[i]
	}
	return runtime.Sandbox{}
}

// enforcePIDLimits evicts the pods that have run into their limit of processes. The kernel only refuses further processes, so a
// fork bomb would go on for ever.
func (m *Monitor) enforcePIDLimits(ctx context.Context) {
	list, err := m.node.Runtime.List(ctx)
	if err != nil {
		m.pids.warn("list sandboxes failed", err)
		return
	}
	for _, sb := range list {
		limit, hit := m.atPIDLimit(sb)
		if !hit {
			continue
		}
		for _, pod := range m.node.Pods() {
			if string(pod.UID) == sb.ID && !Critical(pod) {
				m.node.Evict(pod, Eviction{Message: fmt.Sprintf("Pod exceeded its limit of %d processes and threads. ", limit)})
			}
		}
	}
}

// atPIDLimit returns a sandbox's limit, and reports whether the kernel has refused the sandbox a process. The sandbox must also
// be near its limit: the count of refusals never falls, and may include those caused by the limit of all pods.
func (m *Monitor) atPIDLimit(sb runtime.Sandbox) (limit int64, hit bool) {
	t, err := m.o.Meter.Tasks(sb.Cgroup)
	if err != nil || t.Limit == 0 || t.Used < t.Limit/2 {
		m.pids.warn("count a pod's processes failed", ignoreGone(err))
		return 0, false
	}
	// Depending on the kernel, the cgroup with the limit counts a refusal, or the cgroup of the process.
	return t.Limit, m.o.Meter.Refused(sb.Cgroup) ||
		slices.ContainsFunc(sb.Containers, func(c runtime.Container) bool { return m.o.Meter.Refused(c.Cgroup) })
}
