package metrics

import (
	"time"

	corev1 "k8s.io/api/core/v1"
	metricsv1 "k8s.io/metrics/pkg/apis/metrics/v1"
	metricsv1beta1 "k8s.io/metrics/pkg/apis/metrics/v1beta1"

	"github.com/wherry-project/wherry/internal/api"
)

// NodeMetricsV1 returns the definition of NodeMetrics in version v1, which has the same fields as v1beta1.
func NodeMetricsV1() *api.Kind {
	k := NodeMetrics()
	k.Version = "v1"
	k.New = func() api.Object { return &metricsv1.NodeMetrics{} }
	k.Cells = api.Row(func(m *metricsv1.NodeMetrics, _ time.Time) []any { return cells(m.Name, m.Window, m.Usage) })
	return k
}

// PodMetricsV1 returns the definition of PodMetrics in version v1, which has the same fields as v1beta1.
func PodMetricsV1() *api.Kind {
	k := PodMetrics()
	k.Version = "v1"
	k.New = func() api.Object { return &metricsv1.PodMetrics{} }
	k.Cells = api.Row(func(m *metricsv1.PodMetrics, _ time.Time) []any {
		var usage []corev1.ResourceList
		for _, c := range m.Containers {
			usage = append(usage, c.Usage)
		}
		return cells(m.Name, m.Window, usage...)
	})
	return k
}

// ToV1 converts NodeMetrics or PodMetrics from v1beta1. The result shares parts with obj.
func ToV1(obj api.Object) api.Object {
	pod, ok := obj.(*metricsv1beta1.PodMetrics)
	if !ok {
		return (*metricsv1.NodeMetrics)(obj.(*metricsv1beta1.NodeMetrics))
	}
	out := &metricsv1.PodMetrics{ObjectMeta: pod.ObjectMeta, Timestamp: pod.Timestamp, Window: pod.Window}
	for _, c := range pod.Containers {
		out.Containers = append(out.Containers, metricsv1.ContainerMetrics(c))
	}
	return out
}
