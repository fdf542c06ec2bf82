// Package usage reports the resource usage of a node and its pods in the kubelet's formats: /stats/summary,
// /metrics/resource and /metrics/cadvisor. It measures on request, and once a minute for the history of the last 24 hours.
package usage

import (
	"cmp"
	"context"
	"log/slog"
	"os"
	"slices"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	statsapi "k8s.io/kubelet/pkg/apis/stats/v1alpha1"

	"github.com/wherry-project/wherry/internal/base/beneath"
	"github.com/wherry-project/wherry/internal/base/wake"
	"github.com/wherry-project/wherry/internal/node/stats"
	"github.com/wherry-project/wherry/internal/runtime"
)

const (
	// diskAge is how long the size of a directory is reused.
	diskAge = time.Minute
	// diskWait is how long a request waits for the sizes of directories. It then gets the sizes that are known.
	diskWait = time.Second
	// filePause is the pause after measuring directories, for each file in them. It keeps the measurements at a few per cent of a
	// processor, however many files the pods have.
	filePause = 100 * time.Microsecond
	maxPause  = 5 * time.Minute
)

// Cgroups measures cgroups, see stats.Reader.
type Cgroups interface {
	Overview(path string) (stats.Details, error)
	Details(path string) (stats.Details, error)
	Processes(path string) uint64
}

// Pod is a pod with a sandbox.
type Pod struct {
	*corev1.Pod
	Sandbox runtime.Sandbox
	// LogDir has a directory with the logs of each container.
	LogDir string
	// Volumes has the directories of the volumes, by name.
	Volumes map[string]string
	// OOMKills counts the containers that have ended for lack of memory.
	OOMKills uint64
}

// Config connects a Meter to the node.
type Config struct {
	Node string
	// DataDir is on the file system with the images and the pods' files.
	DataDir string
	// MachineID, SystemUUID and BootID are the values in the Node's status.
	MachineID, SystemUUID, BootID string
	// System has the cgroups of the summary's system containers, by name.
	System  map[string]string
	Cgroups Cgroups
	Disks   *stats.Disks
	// Pods returns the pods whose sandbox is ready.
	Pods func(ctx context.Context) ([]Pod, error)
	// Rate returns the recent usage of a cgroup. The machine's path is Root.
	Rate func(cgroup string) (stats.Rate, bool)
	// Claims measures the claims of a pod.
	Claims func(ctx context.Context, pod *corev1.Pod) []statsapi.VolumeStats
	// Images returns the bytes that images take.
	Images func() (int64, error)
	Log    *slog.Logger
}

// Root stands for the whole machine among the paths of cgroups.
const Root = "/"

// Meter measures a node. It is safe for concurrent use.
type Meter struct {
	cfg     Config
	started time.Time
	wanted  wake.Signal // the sizes of directories
	history history

	mu       sync.Mutex
	measured chan struct{} // closed when the directories have been measured; nil until a request waits for that
	rested   time.Time     // no directories are measured before this time
}

// New returns a Meter. Directories are measured only while Run runs.
func New(cfg Config) *Meter { return &Meter{cfg: cfg, started: time.Now(), wanted: wake.New()} }

// Run measures the pods' directories on request, until ctx ends. Large directories take longer than a request may wait.
func (m *Meter) Run(ctx context.Context) {
	for wake.Wait(ctx, m.wanted, nil) {
		files, err := m.measureDirectories(ctx)
		if err != nil && ctx.Err() == nil {
			m.cfg.Log.Warn("measure the disk usage of pods failed", "err", err)
		}
		m.mu.Lock()
		close(m.measured)
		m.measured = nil
		m.rested = time.Now().Add(min(time.Duration(files)*filePause, maxPause))
		m.mu.Unlock()
	}
}

func (m *Meter) measureDirectories(ctx context.Context) (files int64, _ error) {
	pods, err := m.cfg.Pods(ctx)
	for _, p := range pods {
		for _, dir := range p.directories() {
			d, failed := m.cfg.Disks.Usage(ctx, dir, diskAge)
			files += d.Inodes
			err = cmp.Or(err, failed)
		}
	}
	return files, err
}

// awaitDirectories has the directories measured, unless the pause after the last measurement lasts.
func (m *Meter) awaitDirectories(ctx context.Context) {
	m.mu.Lock()
	if m.measured == nil && !time.Now().Before(m.rested) {
		m.measured = make(chan struct{})
		m.wanted.Send()
	}
	done := m.measured
	m.mu.Unlock()
	if done != nil {
		select {
		case <-done:
		case <-ctx.Done():
		case <-time.After(diskWait):
		}
	}
}

// directories returns the writable layers, logs and ephemeral volumes of a pod.
func (p Pod) directories() (out []string) {
	for _, c := range p.Sandbox.Containers {
		out = append(out, c.Upper, p.logsOf(c))
	}
	for _, v := range p.Spec.Volumes {
		if ephemeral(&v) {
			out = append(out, p.Volumes[v.Name])
		}
	}
	return slices.DeleteFunc(out, func(dir string) bool { return dir == "" })
}

func (p Pod) logsOf(c runtime.Container) string { return beneath.Join(p.LogDir, c.Name) }

// ephemeral reports whether a volume consists of files that the node keeps for the pod.
func ephemeral(v *corev1.Volume) bool {
	return v.EmptyDir != nil || v.ConfigMap != nil || v.Secret != nil || v.DownwardAPI != nil || v.Projected != nil
}

// snapshot is one measurement of the node.
type snapshot struct {
	host    stats.Host
	network []stats.Interface
	fs      stats.Filesystem
	system  []container // without a runtime.Container, except for the name and the cgroup
	pods    []pod
}

type pod struct {
	Pod
	stats.Details
	network    []stats.Interface // nil for a pod in the machine's network
	containers []container       // those that run, by name
}

type container struct {
	runtime.Container
	stats.Details
}

// measure reads the counters. It omits pods and containers that end meanwhile.
func (m *Meter) measure(ctx context.Context) (s snapshot, err error) {
	if s.host, err = stats.ReadHost(); err != nil {
		return s, err
	}
	if s.fs, err = stats.FilesystemOf(m.cfg.DataDir); err != nil {
		return s, err
	}
	s.network = stats.Interfaces(os.Getpid())
	var system []runtime.Container
	for name, cgroup := range m.cfg.System {
		system = append(system, runtime.Container{Name: name, Cgroup: cgroup, State: runtime.Running, StartedAt: m.started})
	}
	if s.system, err = m.measureContainers(system); err != nil {
		return s, err
	}
	pods, err := m.cfg.Pods(ctx)
	if err != nil {
		return s, err
	}
	for _, p := range pods {
		measured, err := m.measurePod(p)
		if stats.Gone(err) {
			continue
		} else if err != nil {
			return s, err
		}
		s.pods = append(s.pods, measured)
	}
	return s, nil
}

func (m *Meter) measurePod(p Pod) (out pod, err error) {
	out.Pod = p
	if out.Details, err = m.cfg.Cgroups.Overview(p.Sandbox.Cgroup); err != nil {
		return out, err
	}
	if out.containers, err = m.measureContainers(p.Sandbox.Containers); err != nil {
		return out, err
	}
	kills := p.OOMKills
	for _, c := range out.containers {
		kills += c.OOMKills
		if out.network == nil && !p.Spec.HostNetwork {
			out.network = stats.Interfaces(c.PID)
		}
	}
	out.Details.OOMKills = max(out.Details.OOMKills, kills) // in cgroup v1, a parent does not count the kills below it
	return out, nil
}

func (m *Meter) measureContainers(all []runtime.Container) (out []container, _ error) {
	for _, c := range all {
		if c.State != runtime.Running {
			continue
		}
		d, err := m.cfg.Cgroups.Details(c.Cgroup)
		if stats.Gone(err) {
			continue
		} else if err != nil {
			return nil, err
		}
		out = append(out, container{c, d})
	}
	slices.SortFunc(out, func(a, b container) int { return cmp.Compare(a.Name, b.Name) })
	return out, nil
}
