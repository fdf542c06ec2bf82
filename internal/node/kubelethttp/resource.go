package kubelethttp

import (
	"fmt"
	"strconv"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// usage is the resource usage of a node, pod or container, with the labels that identify it.
type usage struct {
	labels  string
	cpu     CPU
	memory  Memory
	started metav1.Time
}

// resourceMetrics returns a summary in the format of the kubelet's /metrics/resource, which
// metrics-server reads.
func resourceMetrics(s *Summary) (text []byte) {
	levels := map[string][]usage{"node": {{cpu: s.Node.CPU, memory: s.Node.Memory}}}
	for _, p := range s.Pods {
		pod := fmt.Sprintf("namespace=%q,pod=%q", p.PodRef.Namespace, p.PodRef.Name)
		levels["pod"] = append(levels["pod"], usage{"{" + pod + "}", p.CPU, p.Memory, p.StartTime})
		for _, c := range p.Containers {
			labels := fmt.Sprintf("{container=%q,%s}", c.Name, pod)
			levels["container"] = append(levels["container"], usage{labels, c.CPU, c.Memory, c.StartTime})
		}
	}
	family := func(level, name, kind string, value func(usage) float64) {
		text = fmt.Appendf(text, "# TYPE %s_%s %s\n", level, name, kind)
		for _, u := range levels[level] {
			number := strconv.FormatFloat(value(u), 'f', -1, 64)
			text = fmt.Appendf(text, "%s_%s%s %s %d\n", level, name, u.labels, number, u.cpu.Time.UnixMilli())
		}
	}
	for _, level := range []string{"node", "pod", "container"} {
		family(level, "cpu_usage_seconds_total", "counter", func(u usage) float64 { return float64(u.cpu.UsageCoreNanoSeconds) / 1e9 })
		family(level, "memory_working_set_bytes", "gauge", func(u usage) float64 { return float64(u.memory.WorkingSetBytes) })
	}
	family("container", "start_time_seconds", "gauge", func(u usage) float64 { return float64(u.started.UnixMilli()) / 1e3 })
	return text
}
