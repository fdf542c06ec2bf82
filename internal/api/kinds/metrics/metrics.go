// Package metrics defines the kinds for the resource usage of nodes and pods.
// They are not stored: the server queries the nodes.
package metrics

import (
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	metricsv1beta1 "k8s.io/metrics/pkg/apis/metrics/v1beta1"

	"github.com/wherry-project/wherry/internal/api"
)

// NodeMetrics returns the definition of the kind for the resource usage of
// nodes.
func NodeMetrics() *api.Kind {
	return &api.Kind{
		Group: metricsv1beta1.GroupName, Version: "v1beta1", Kind: "NodeMetrics", Resource: "nodes",
		Verbs: []string{"get", "list"}, Computed: true,
		New:     func() api.Object { return &metricsv1beta1.NodeMetrics{} },
		Columns: columns(),
		Cells: api.Row(func(m *metricsv1beta1.NodeMetrics, _ time.Time) []any {
			return cells(m.Name, m.Window, m.Usage)
		}),
	}
}

// PodMetrics returns the definition of the kind for the resource usage of pods.
func PodMetrics() *api.Kind {
	return &api.Kind{
		Group: metricsv1beta1.GroupName, Version: "v1beta1", Kind: "PodMetrics", Resource: "pods",
		Namespaced: true, Verbs: []string{"get", "list"}, Computed: true,
		New:     func() api.Object { return &metricsv1beta1.PodMetrics{} },
		Columns: columns(),
		Cells: api.Row(func(m *metricsv1beta1.PodMetrics, _ time.Time) []any {
			var usage []corev1.ResourceList
			for _, c := range m.Containers {
				usage = append(usage, c.Usage)
			}
			return cells(m.Name, m.Window, usage...)
		}),
	}
}

func columns() []metav1.TableColumnDefinition {
	return []metav1.TableColumnDefinition{
		api.NameColumn(),
		api.TextColumn("cpu", "Processor time used per second, averaged over the window."),
		api.TextColumn("memory", "Memory that cannot be dropped, at the end of the window."),
		api.TextColumn("Window", "How long was measured."),
	}
}

// cells returns the row for the sum of some usages.
func cells(name string, window metav1.Duration, usage ...corev1.ResourceList) []any {
	var cpu, memory resource.Quantity
	for _, u := range usage {
		cpu.Add(u[corev1.ResourceCPU])
		memory.Add(u[corev1.ResourceMemory])
	}
	return []any{name, cpu.String(), memory.String(), window.Duration.String()}
}
