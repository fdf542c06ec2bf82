package usage

import (
	"context"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	statsapi "k8s.io/kubelet/pkg/apis/stats/v1alpha1"

	"github.com/wherry-project/wherry/internal/node/stats"
	"github.com/wherry-project/wherry/internal/runtime"
	"github.com/wherry-project/wherry/internal/testkit"
	"github.com/wherry-project/wherry/internal/testkit/faketime"
)

type cgroups map[string]stats.Details

func (c cgroups) Details(path string) (stats.Details, error) {
	d, ok := c[path]
	if !ok {
		return d, fs.ErrNotExist
	}
	d.Time = time.UnixMilli(9001)
	return d, nil
}

func (c cgroups) Overview(path string) (stats.Details, error) { return c.Details(path) }

func (cgroups) Processes(string) uint64 { return 3 }

// meter returns a running Meter of a node with one pod. The pod's layer, log and two volumes have one file each.
func meter(t *testing.T) *Meter {
	dir := t.TempDir()
	for _, name := range []string{"upper", "logs/main", "scratch", "memory"} {
		if err := os.MkdirAll(filepath.Join(dir, name, "file"), 0o700); err != nil {
			t.Fatal(err)
		}
	}
	web := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: "demo", Name: "web", UID: "1"}, Spec: corev1.PodSpec{
		HostNetwork: true, Containers: []corev1.Container{{Name: "main", Image: "a\"b\n\xff"}},
		Volumes: []corev1.Volume{
			{Name: "scratch", VolumeSource: corev1.VolumeSource{EmptyDir: &corev1.EmptyDirVolumeSource{}}},
			{Name: "memory", VolumeSource: corev1.VolumeSource{EmptyDir: &corev1.EmptyDirVolumeSource{Medium: corev1.StorageMediumMemory}}},
			{Name: "host", VolumeSource: corev1.VolumeSource{HostPath: &corev1.HostPathVolumeSource{}}},
		},
	}}
	pods := []Pod{{
		Pod: web, LogDir: filepath.Join(dir, "logs"), OOMKills: 2,
		Volumes: map[string]string{"scratch": filepath.Join(dir, "scratch"), "memory": filepath.Join(dir, "memory"), "host": dir},
		Sandbox: runtime.Sandbox{ID: "1", Cgroup: "/1", Containers: []runtime.Container{
			{ID: "main-0", Name: "main", State: runtime.Running, Cgroup: "/1/main", Upper: filepath.Join(dir, "upper"),
				StartedAt: time.Unix(7, 0), PID: os.Getpid()},
			{Name: "ended", State: runtime.Exited, Cgroup: "/1/main"}, {Name: "ending", State: runtime.Running, Cgroup: "/gone"},
		}},
	}, {Pod: web, Sandbox: runtime.Sandbox{Cgroup: "/gone"}}}
	m := New(Config{
		Node: "n1", DataDir: dir, System: map[string]string{"pods": "/pods", "kubelet": "/gone"}, Disks: &stats.Disks{},
		Cgroups: cgroups{"/pods": {}, "/1": {Usage: stats.Usage{CPU: 2e9, WorkingSet: 8192}}, "/1/main": {
			Usage: stats.Usage{CPU: 1.5e9, WorkingSet: 4096}, Limit: 5000, Quota: 25000, Periods: 9, Throttled: 4, OOMKills: 1,
			IO:       []stats.IO{{Device: "0:0", Reads: 1, Writes: 2, ReadBytes: 3, WriteBytes: 4}},
			Pressure: &stats.Pressures{IO: stats.Pressure{Full: stats.Stall{Total: 5e5}}},
		}},
		Pods: func(context.Context) ([]Pod, error) { return pods, nil },
		Rate: func(cgroup string) (stats.Rate, bool) { return stats.Rate{NanoCores: 25e7}, cgroup == "/1/main" },
		Claims: func(context.Context, *corev1.Pod) []statsapi.VolumeStats {
			return []statsapi.VolumeStats{{Name: "claim"}}
		},
		Images: func() (int64, error) { return 77, nil }, Log: slog.New(slog.DiscardHandler),
	})
	go m.Run(t.Context()) // synctest waits for its end
	return m
}

func TestCadvisor(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		m := meter(t)
		time.Sleep(time.Hour)
		if _, ok := m.cfg.Disks.Last(filepath.Join(m.cfg.DataDir, "upper")); ok {
			t.Error("a directory was measured without a request")
		}
		var text strings.Builder
		if err := m.Cadvisor(t.Context(), &text); err != nil {
			t.Fatal(err)
		}
		got := testkit.Metrics(text.String())
		got.Check(t, map[string]float64{
			"container_cpu_usage_seconds_total pod=web image!=": 1.5, "container_cpu_usage_seconds_total pod=web container=": 2,
			"container_cpu_cfs_throttled_periods_total": 4, "container_spec_memory_limit_bytes container=main": 5000,
			"container_fs_writes_total device=0:0": 2, "container_fs_reads_bytes_total container=main": 3,
			"container_oom_events_total pod=web container=": 3, "container_pressure_io_stalled_seconds_total pod=web": 0.5,
		})
		for selector, want := range map[string]int{
			"container_last_seen": 4, "container_cpu_cfs_periods_total": 1, "container_fs_usage_bytes": 2, "machine_memory_bytes": 1,
			"container_network_receive_bytes_total pod=web": 0, // it is in the machine's network
		} {
			if _, series := got.Sum(selector); series != want {
				t.Errorf("%s has %d series, want %d", selector, series, want)
			}
		}
		const line = `container_memory_working_set_bytes{container="main",id="/1/main",image="a\"b\n?",name="1/main-0",namespace="demo",` +
			`pod="web"} 4096 9001`
		if !strings.Contains(text.String(), line+"\n") {
			t.Errorf("no %s in\n%s", line, got)
		}
	})
}

func TestResource(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		var text strings.Builder
		if err := meter(t).Resource(t.Context(), &text); err != nil {
			t.Fatal(err)
		}
		for _, want := range []string{
			"# TYPE node_cpu_usage_seconds_total counter\nnode_cpu_usage_seconds_total ",
			`pod_memory_working_set_bytes{namespace="demo",pod="web"} 8192 9001`,
			`container_cpu_usage_seconds_total{container="main",namespace="demo",pod="web"} 1.5 9001`,
			`container_start_time_seconds{container="main",namespace="demo",pod="web"} 7 9001`,
		} {
			if !strings.Contains(text.String(), want) {
				t.Errorf("no %s in\n%s", want, &text)
			}
		}
	})
}

func TestSummary(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		m := meter(t)
		if s, err := m.Summary(t.Context(), false); err != nil || s.Node.Fs != nil || s.Pods[0].VolumeStats != nil {
			t.Errorf("only CPU and memory: %+v, %v", s, err)
		}
		s, err := m.Summary(t.Context(), true)
		if err != nil || len(s.Pods) != 1 || len(s.Pods[0].Containers) != 1 || len(s.Node.SystemContainers) != 1 {
			t.Fatalf("%+v, %v", s, err)
		}
		p, c := s.Pods[0], s.Pods[0].Containers[0]
		for what, v := range map[string][2]uint64{
			"images": {*s.Node.Runtime.ImageFs.UsedBytes, 77}, "the pod's rate": {*p.CPU.UsageNanoCores, 25e7},
			"available memory": {*c.Memory.AvailableBytes, 5000 - 4096}, "processes": {*p.ProcessStats.ProcessCount, 3},
			"layer": {*c.Rootfs.InodesUsed, 1}, "logs": {*c.Logs.InodesUsed, 1}, "stalls": {c.IO.PSI.Full.Total, 5e5},
			"ephemeral storage": {*p.EphemeralStorage.InodesUsed, 3}, "volumes": {uint64(len(p.VolumeStats)), 3},
		} {
			if v[0] != v[1] {
				t.Errorf("%s: %d, want %d", what, v[0], v[1])
			}
		}
	})
}

func TestSlowDirectoriesDoNotHoldUpRequests(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		m, walks := meter(t), 0
		pods := m.cfg.Pods
		m.cfg.Pods = func(ctx context.Context) ([]Pod, error) {
			walks++
			time.Sleep(10 * time.Second)
			return pods(ctx)
		}
		began := time.Now()
		m.awaitDirectories(t.Context())
		if time.Since(began) != diskWait {
			t.Errorf("waited %v", time.Since(began))
		}
		time.Sleep(9*time.Second + 3*filePause) // there are four files
		m.awaitDirectories(t.Context())
		synctest.Wait()
		if walks != 1 {
			t.Error("measured again without a pause")
		}
	})
}
