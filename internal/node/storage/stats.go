package storage

import (
	"context"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/api/claims"
	"github.com/wherry-project/wherry/internal/node/kubelethttp"
	"github.com/wherry-project/wherry/internal/volumes"
)

// statsTimeout limits the measurement of all volumes for one request.
const statsTimeout = 5 * time.Second

// AddStats adds the usage of each pod's claims to a summary.
func (s *Storage) AddStats(ctx context.Context, summary *kubelethttp.Summary) {
	for i, p := range summary.Pods {
		if pod, ok := get[*corev1.Pod](s, p.PodRef.Namespace, p.PodRef.Name); ok && string(pod.UID) == p.PodRef.UID {
			summary.Pods[i].Volumes = s.podStats(ctx, pod)
		}
	}
}

// podStats measures the claims that a pod uses. It omits volumes that cannot be measured.
func (s *Storage) podStats(ctx context.Context, pod *corev1.Pod) (out []kubelethttp.VolumeStats) {
	if len(claims.OfPod(pod)) == 0 {
		return nil
	}
	found, err := s.cfg.Volumes.Stats(ctx, string(pod.UID))
	if err != nil {
		s.cfg.Log.Debug("measure volumes failed", "pod", pod.Namespace+"/"+pod.Name, "err", err)
	}
	now := metav1.Now()
	for _, v := range pod.Spec.Volumes {
		if st, ok := found[s.volumeName(pod, &v)]; ok {
			out = append(out, volumeStats(now, v.Name, kubelethttp.PVCRef{Name: claims.Of(pod, &v), Namespace: pod.Namespace}, st))
		}
	}
	return out
}

func volumeStats(now metav1.Time, name string, claim kubelethttp.PVCRef, s volumes.Stats) kubelethttp.VolumeStats {
	out := kubelethttp.VolumeStats{Time: now, Name: name, PVCRef: claim, CapacityBytes: s.Capacity}
	if s.Available+s.Used > 0 { // devices have only a size
		out.AvailableBytes, out.UsedBytes = &s.Available, &s.Used
	}
	if s.Inodes > 0 {
		out.Inodes, out.InodesFree, out.InodesUsed = &s.Inodes, &s.InodesFree, &s.InodesUsed
	}
	return out
}

var volumeLabels = []string{"namespace", "persistentvolumeclaim"}

func volumeDesc(name, help string) *prometheus.Desc {
	return prometheus.NewDesc("kubelet_volume_stats_"+name, help, volumeLabels, nil)
}

// volumeGauges lists the metrics of claims, under the kubelet's names.
var volumeGauges = []struct {
	desc  *prometheus.Desc
	value func(*kubelethttp.VolumeStats) *int64
}{
	{volumeDesc("capacity_bytes", "Capacity in bytes of the volume"), func(s *kubelethttp.VolumeStats) *int64 { return &s.CapacityBytes }},
	{volumeDesc("available_bytes", "Number of available bytes in the volume"), func(s *kubelethttp.VolumeStats) *int64 {
		return s.AvailableBytes
	}},
	{volumeDesc("used_bytes", "Number of used bytes in the volume"), func(s *kubelethttp.VolumeStats) *int64 { return s.UsedBytes }},
	{volumeDesc("inodes", "Maximum number of inodes in the volume"), func(s *kubelethttp.VolumeStats) *int64 { return s.Inodes }},
	{volumeDesc("inodes_free", "Number of free inodes in the volume"), func(s *kubelethttp.VolumeStats) *int64 { return s.InodesFree }},
	{volumeDesc("inodes_used", "Number of used inodes in the volume"), func(s *kubelethttp.VolumeStats) *int64 { return s.InodesUsed }},
}

// Describe implements prometheus.Collector.
func (*Storage) Describe(out chan<- *prometheus.Desc) {
	for _, g := range volumeGauges {
		out <- g.desc
	}
}

// Collect implements prometheus.Collector.
func (s *Storage) Collect(out chan<- prometheus.Metric) {
	ctx, cancel := context.WithTimeout(context.Background(), statsTimeout)
	defer cancel()
	seen := map[kubelethttp.PVCRef]bool{} // several pods may use one claim
	for _, p := range list[*corev1.Pod](s) {
		for _, st := range s.podStats(ctx, p) {
			if seen[st.PVCRef] {
				continue
			}
			seen[st.PVCRef] = true
			for _, g := range volumeGauges {
				if v := g.value(&st); v != nil {
					out <- prometheus.MustNewConstMetric(g.desc, prometheus.GaugeValue, float64(*v), st.PVCRef.Namespace, st.PVCRef.Name)
				}
			}
		}
	}
}
