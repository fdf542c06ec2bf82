package kubelethttp

import (
	"strings"
	"testing"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/node/stats"
)

func TestResourceMetrics(t *testing.T) {
	cpu, memory := of(stats.Usage{Time: time.UnixMilli(9001), CPU: 1.5e9, Memory: 8192, WorkingSet: 4096})
	got := string(resourceMetrics(&Summary{
		Node: NodeStats{CPU: cpu, Memory: memory},
		Pods: []PodStats{{
			PodRef: PodRef{Namespace: "demo", Name: "web"}, CPU: cpu, Memory: memory,
			Containers: []ContainerStats{{Name: "main", StartTime: metav1.Unix(7, 0), CPU: cpu, Memory: memory}},
		}},
	}))
	for _, want := range []string{
		"# TYPE node_cpu_usage_seconds_total counter\nnode_cpu_usage_seconds_total 1.5 9001",
		`pod_memory_working_set_bytes{namespace="demo",pod="web"} 4096 9001`,
		`container_cpu_usage_seconds_total{container="main",namespace="demo",pod="web"} 1.5 9001`,
		`container_start_time_seconds{container="main",namespace="demo",pod="web"} 7 9001`,
	} {
		if !strings.Contains(got, want+"\n") {
			t.Errorf("no %s in\n%s", want, got)
		}
	}
}
