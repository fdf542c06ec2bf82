package node

import (
	"context"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/api/assignment"
	"github.com/wherry-project/wherry/internal/node/kubelethttp"
	"github.com/wherry-project/wherry/internal/node/podworker"
	"github.com/wherry-project/wherry/internal/volumes"
)

// statsTimeout limits the measurement of all volumes for one request.
const statsTimeout = 5 * time.Second

// PodVolumes measures the claims that a pod uses. Volumes that cannot be measured are missing.
func (n *Node) PodVolumes(ctx context.Context, uid string) []kubelethttp.VolumeStats {
	n.mu.Lock()
	pod := n.pods[uid]
	names := map[string]string{} // of persistent volumes, by name in the pod
	if pod != nil {
		for i := range pod.Spec.Volumes {
			v := &pod.Spec.Volumes[i]
			if c, ok := assignment.Get[*corev1.PersistentVolumeClaim](n.objects, pod.Namespace, podworker.ClaimOf(pod, v)); ok {
				names[v.Name] = c.Spec.VolumeName
			}
		}
	}
	n.mu.Unlock()
	if len(names) == 0 {
		return nil
	}
	found, err := n.parts.Volumes.Stats(ctx, uid)
	if err != nil {
		n.log.Debug("measure volumes failed", "pod", pod.Namespace+"/"+pod.Name, "err", err)
	}
	now := metav1.Now()
	var out []kubelethttp.VolumeStats
	for i := range pod.Spec.Volumes {
		v := &pod.Spec.Volumes[i]
		if s, ok := found[names[v.Name]]; ok {
			out = append(out, volumeStats(now, v.Name, kubelethttp.PVCRef{Name: podworker.ClaimOf(pod, v), Namespace: pod.Namespace}, s))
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

// volumeMetrics exports the usage of claims under the kubelet's names.
type volumeMetrics struct{ n *Node }

var volumeLabels = []string{"namespace", "persistentvolumeclaim"}

func volumeDesc(name, help string) *prometheus.Desc {
	return prometheus.NewDesc("kubelet_volume_stats_"+name, help, volumeLabels, nil)
}

// volumeGauges has the metrics, with the value of each.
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
func (volumeMetrics) Describe(out chan<- *prometheus.Desc) {
	for _, g := range volumeGauges {
		out <- g.desc
	}
}

// Collect implements prometheus.Collector.
func (m volumeMetrics) Collect(out chan<- prometheus.Metric) {
	ctx, cancel := context.WithTimeout(context.Background(), statsTimeout)
	defer cancel()
	seen := map[kubelethttp.PVCRef]bool{} // several pods may use one claim
	for _, p := range m.n.Pods() {
		for _, s := range m.n.PodVolumes(ctx, string(p.UID)) {
			if seen[s.PVCRef] {
				continue
			}
			seen[s.PVCRef] = true
			for _, g := range volumeGauges {
				if v := g.value(&s); v != nil {
					out <- prometheus.MustNewConstMetric(g.desc, prometheus.GaugeValue, float64(*v), s.PVCRef.Namespace, s.PVCRef.Name)
				}
			}
		}
	}
}
