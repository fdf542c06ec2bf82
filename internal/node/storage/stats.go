package storage

import (
	"context"
	"log/slog"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	statsapi "k8s.io/kubelet/pkg/apis/stats/v1alpha1"

	"github.com/wherry-project/wherry/internal/base/telemetry"
	"github.com/wherry-project/wherry/internal/volumes"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
)

// statsTimeout limits the measurement of all volumes for one request.
const statsTimeout = 5 * time.Second

// Meter measures the claims of pods, for the summary API and for Prometheus.
type Meter struct {
	mounts   Volumes
	events   Events
	log      *slog.Logger
	assigned *assigned
}

// PodStats measures the claims that a pod uses. It omits volumes that cannot be measured, and records an Event about a faulty volume.
func (m *Meter) PodStats(ctx context.Context, pod *corev1.Pod) (out []statsapi.VolumeStats) {
	if len(claims.OfPod(pod)) == 0 {
		return nil
	}
	found, err := m.mounts.Stats(ctx, string(pod.UID))
	if err != nil {
		m.log.Debug("measure volumes failed", "pod", pod.Namespace+"/"+pod.Name, "err", err)
	}
	now := metav1.Now()
	for _, v := range pod.Spec.Volumes {
		if st, ok := found[m.assigned.volumeName(pod, &v)]; ok {
			out = append(out, volumeStats(now, v.Name, statsapi.PVCReference{Name: claims.Of(pod, &v), Namespace: pod.Namespace}, st))
			if c, ok := get[*corev1.PersistentVolumeClaim](m.assigned, pod.Namespace, claims.Of(pod, &v)); ok && st.Abnormal != "" {
				m.events.Event(c, corev1.EventTypeWarning, "VolumeConditionAbnormal", st.Abnormal)
			}
		}
	}
	return out
}

func volumeStats(now metav1.Time, name string, claim statsapi.PVCReference, s volumes.Stats) statsapi.VolumeStats {
	number := func(n int64) *uint64 { return new(uint64(max(n, 0))) }
	out := statsapi.FsStats{Time: now, CapacityBytes: number(s.Capacity)}
	if s.Available+s.Used > 0 { // devices have only a size
		out.AvailableBytes = number(s.Available)
		out.UsedBytes = number(s.Used)
	}
	if s.Inodes > 0 {
		out.Inodes = number(s.Inodes)
		out.InodesFree = number(s.InodesFree)
		out.InodesUsed = number(s.InodesUsed)
	}
	return statsapi.VolumeStats{FsStats: out, Name: name, PVCRef: &claim}
}

const volumeLabels = "namespace persistentvolumeclaim"

// volumeGauges lists the metrics of claims, under the kubelet's names.
var volumeGauges = []struct {
	desc  *prometheus.Desc
	value func(statsapi.FsStats) *uint64
}{
	{telemetry.Gauge("kubelet_volume_stats_capacity_bytes", volumeLabels, "Size of a claim's volume.").Desc(),
		func(s statsapi.FsStats) *uint64 { return s.CapacityBytes }},
	{telemetry.Gauge("kubelet_volume_stats_available_bytes", volumeLabels, "Free space of a claim's volume.").Desc(),
		func(s statsapi.FsStats) *uint64 { return s.AvailableBytes }},
	{telemetry.Gauge("kubelet_volume_stats_used_bytes", volumeLabels, "Used space of a claim's volume.").Desc(),
		func(s statsapi.FsStats) *uint64 { return s.UsedBytes }},
	{telemetry.Gauge("kubelet_volume_stats_inodes", volumeLabels, "Inodes of a claim's volume.").Desc(),
		func(s statsapi.FsStats) *uint64 { return s.Inodes }},
	{telemetry.Gauge("kubelet_volume_stats_inodes_free", volumeLabels, "Free inodes of a claim's volume.").Desc(),
		func(s statsapi.FsStats) *uint64 { return s.InodesFree }},
	{telemetry.Gauge("kubelet_volume_stats_inodes_used", volumeLabels, "Used inodes of a claim's volume.").Desc(),
		func(s statsapi.FsStats) *uint64 { return s.InodesUsed }},
}

// Describe implements prometheus.Collector.
func (*Meter) Describe(out chan<- *prometheus.Desc) {
	for _, g := range volumeGauges {
		out <- g.desc
	}
}

// Collect implements prometheus.Collector.
func (m *Meter) Collect(out chan<- prometheus.Metric) {
	ctx, cancel := context.WithTimeout(context.Background(), statsTimeout)
	defer cancel()
	seen := map[statsapi.PVCReference]bool{} // several pods may use one claim
	for _, p := range list[*corev1.Pod](m.assigned) {
		for _, st := range m.PodStats(ctx, p) {
			if seen[*st.PVCRef] {
				continue
			}
			seen[*st.PVCRef] = true
			for _, g := range volumeGauges {
				if v := g.value(st.FsStats); v != nil {
					out <- prometheus.MustNewConstMetric(g.desc, prometheus.GaugeValue, float64(*v), st.PVCRef.Namespace, st.PVCRef.Name)
				}
			}
		}
	}
}
