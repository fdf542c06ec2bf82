package usage

import (
	"context"
	"io"

	"github.com/wherry-project/wherry/internal/base/telemetry"
	"github.com/wherry-project/wherry/internal/node/stats"
)

// Resource writes the kubelet's /metrics/resource, which metrics-server reads.
func (m *Meter) Resource(ctx context.Context, w io.Writer) error {
	s, err := m.measure(ctx)
	if err != nil {
		return err
	}
	node := []row{{Details: &s.host.Details}}
	var pods, containers []row
	for _, p := range s.pods {
		pods = append(pods, row{labels: labels("namespace", p.Namespace, "pod", p.Name), Details: &p.Details})
		for _, c := range p.containers {
			containers = append(containers, row{
				labels: labels("container", c.Name, "namespace", p.Namespace, "pod", p.Name), Details: &c.Details, started: c.StartedAt,
			})
		}
	}
	t := newText(w)
	write := func(rows []row, value func(*stats.Details) float64, f telemetry.Family) {
		t.family(f)
		for _, r := range rows {
			t.sample(value(r.Details), r.Time, r.labels)
		}
	}
	cpu := func(d *stats.Details) float64 { return seconds(d.CPU) }
	memory := func(d *stats.Details) float64 { return float64(d.WorkingSet) }
	const ofContainer = "container namespace pod"
	write(node, cpu, telemetry.Counter("node_cpu_usage_seconds_total", "", "CPU time of the machine."))
	write(node, memory, telemetry.Gauge("node_memory_working_set_bytes", "", "Memory of the machine that is not available."))
	write(pods, cpu, telemetry.Counter("pod_cpu_usage_seconds_total", "namespace pod", "CPU time of a pod."))
	write(pods, memory, telemetry.Gauge("pod_memory_working_set_bytes", "namespace pod", "Working set of a pod."))
	write(containers, cpu, telemetry.Counter("container_cpu_usage_seconds_total", ofContainer, "CPU time of a container."))
	write(containers, memory, telemetry.Gauge("container_memory_working_set_bytes", ofContainer, "Working set of a container."))
	t.family(telemetry.Gauge("container_start_time_seconds", ofContainer, "Unix time of a container's start."))
	for _, r := range containers {
		t.sample(unixTime(r.started), r.Time, r.labels)
	}
	return t.Flush()
}
