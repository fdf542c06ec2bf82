package usage

import (
	"context"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	statsapi "k8s.io/kubelet/pkg/apis/stats/v1alpha1"

	"github.com/wherry-project/wherry/internal/node/stats"
)

// claimsTimeout limits the measurement of all claims for one request.
const claimsTimeout = 5 * time.Second

// Summary returns the kubelet's /stats/summary. Without all, it has only the figures of CPU and memory.
func (m *Meter) Summary(ctx context.Context, all bool) (*statsapi.Summary, error) {
	if all {
		m.awaitDirectories(ctx)
	}
	s, err := m.measure(ctx)
	if err != nil {
		return nil, err
	}
	out := &statsapi.Summary{Pods: []statsapi.PodStats{}, Node: statsapi.NodeStats{
		NodeName: m.cfg.Node, StartTime: metav1.NewTime(s.host.Booted), CPU: m.cpu(Root, s.host.Details), Memory: memory(s.host.Details),
	}}
	for _, c := range s.system {
		out.Node.SystemContainers = append(out.Node.SystemContainers, m.container(c))
	}
	if all {
		if err := m.completeNode(&out.Node, s); err != nil {
			return nil, err
		}
	}
	ctx, cancel := context.WithTimeout(ctx, claimsTimeout)
	defer cancel()
	for _, p := range s.pods {
		podStats := m.pod(p)
		if all {
			m.completePod(ctx, &podStats, p, s.fs)
		}
		out.Pods = append(out.Pods, podStats)
	}
	return out, nil
}

func (m *Meter) completeNode(out *statsapi.NodeStats, s snapshot) error {
	images, err := m.cfg.Images()
	if err != nil {
		return err
	}
	h := s.host
	out.IO = inputOutput(h.Details)
	out.Swap = swap(h.Details)
	out.Network = network(h.Time, s.network)
	out.Swap.SwapAvailableBytes = &h.SwapFree
	out.Rlimit = &statsapi.RlimitStats{
		Time: metav1.NewTime(h.Time), MaxPID: new(int64(h.MaxThreads)), NumOfRunningProcesses: new(int64(h.Threads)),
	}
	used := stats.Disk{Time: h.Time, Bytes: int64(s.fs.Used), Inodes: int64(s.fs.Inodes - s.fs.InodesFree)}
	out.Fs = files(s.fs, used)
	used.Bytes = images
	out.Runtime = &statsapi.RuntimeStats{ImageFs: files(s.fs, used), ContainerFs: files(s.fs, used)}
	return nil
}

func (m *Meter) pod(p pod) statsapi.PodStats {
	out := statsapi.PodStats{
		PodRef:    statsapi.PodReference{Name: p.Name, Namespace: p.Namespace, UID: string(p.UID)},
		StartTime: metav1.NewTime(p.Sandbox.StartedAt), CPU: m.cpu(p.Sandbox.Cgroup, p.Details), Memory: memory(p.Details),
		Containers: []statsapi.ContainerStats{},
	}
	var cores uint64
	for _, c := range p.containers {
		containerStats := m.container(c)
		out.Containers = append(out.Containers, containerStats)
		if rate := containerStats.CPU.UsageNanoCores; rate != nil {
			cores += *rate
			out.CPU.UsageNanoCores = &cores
		}
	}
	return out
}

func (m *Meter) completePod(ctx context.Context, out *statsapi.PodStats, p pod, fs stats.Filesystem) {
	out.IO = inputOutput(p.Details)
	out.Swap = swap(p.Details)
	out.Network = network(p.Time, p.network)
	total := stats.Disk{Time: p.Time}
	directory := func(dir string, fs stats.Filesystem, counts bool) *statsapi.FsStats {
		d, ok := m.cfg.Disks.Last(dir)
		if !ok {
			return nil
		}
		if counts {
			total.Bytes += d.Bytes
			total.Inodes += d.Inodes
		}
		return files(fs, d)
	}
	var processes uint64
	for i, c := range p.containers {
		containerStats := &out.Containers[i]
		containerStats.IO = inputOutput(c.Details)
		containerStats.Swap = swap(c.Details)
		containerStats.Rootfs = directory(c.Upper, fs, true)
		containerStats.Logs = directory(p.logsOf(c.Container), fs, true)
		processes += m.cfg.Cgroups.Processes(c.Cgroup)
	}
	for _, v := range p.Spec.Volumes {
		if !ephemeral(&v) {
			continue
		}
		own, err := stats.FilesystemOf(p.Volumes[v.Name])
		if err != nil {
			continue // no container mounts the volume, or the pod has just ended
		}
		inMemory := v.EmptyDir != nil && v.EmptyDir.Medium != corev1.StorageMediumDefault
		onDisk := own.Device == fs.Device && !inMemory
		if used := directory(p.Volumes[v.Name], own, onDisk); used != nil {
			out.VolumeStats = append(out.VolumeStats, statsapi.VolumeStats{Name: v.Name, FsStats: *used})
		}
	}
	out.VolumeStats = append(out.VolumeStats, m.cfg.Claims(ctx, p.Pod.Pod)...)
	out.EphemeralStorage = files(fs, total)
	out.ProcessStats = &statsapi.ProcessStats{ProcessCount: &processes}
}

func (m *Meter) container(c container) statsapi.ContainerStats {
	return statsapi.ContainerStats{
		Name: c.Name, StartTime: metav1.NewTime(c.StartedAt), CPU: m.cpu(c.Cgroup, c.Details), Memory: memory(c.Details),
	}
}

func (m *Meter) cpu(cgroup string, d stats.Details) *statsapi.CPUStats {
	out := &statsapi.CPUStats{Time: metav1.NewTime(d.Time), UsageCoreNanoSeconds: &d.CPU}
	if rate, ok := m.cfg.Rate(cgroup); ok {
		out.UsageNanoCores = &rate.NanoCores
	}
	if d.Pressure != nil {
		out.PSI = pressure(d.Pressure.CPU)
	}
	return out
}

func memory(d stats.Details) *statsapi.MemoryStats {
	out := &statsapi.MemoryStats{
		Time: metav1.NewTime(d.Time), UsageBytes: &d.Memory, WorkingSetBytes: &d.WorkingSet, RSSBytes: &d.RSS,
		PageFaults: &d.Faults, MajorPageFaults: &d.MajorFaults,
	}
	if d.Limit > 0 {
		out.AvailableBytes = new(d.Limit - min(d.WorkingSet, d.Limit))
	}
	if d.Pressure != nil {
		out.PSI = pressure(d.Pressure.Memory)
	}
	return out
}

func inputOutput(d stats.Details) *statsapi.IOStats {
	if d.Pressure == nil {
		return nil
	}
	return &statsapi.IOStats{Time: metav1.NewTime(d.Time), PSI: pressure(d.Pressure.IO)}
}

func pressure(p stats.Pressure) *statsapi.PSIStats {
	return &statsapi.PSIStats{Some: statsapi.PSIData(p.Some), Full: statsapi.PSIData(p.Full)}
}

func swap(d stats.Details) *statsapi.SwapStats {
	return &statsapi.SwapStats{Time: metav1.NewTime(d.Time), SwapUsageBytes: &d.Swap}
}

// network returns the counters of all interfaces. The default interface is eth0, or else the first one.
func network(at time.Time, all []stats.Interface) *statsapi.NetworkStats {
	if len(all) == 0 {
		return nil
	}
	out := &statsapi.NetworkStats{Time: metav1.NewTime(at)}
	for _, i := range all {
		out.Interfaces = append(out.Interfaces, statsapi.InterfaceStats{
			Name: i.Name, RxBytes: &i.Received.Bytes, RxErrors: &i.Received.Errors, TxBytes: &i.Sent.Bytes, TxErrors: &i.Sent.Errors,
		})
	}
	out.InterfaceStats = out.Interfaces[max(slices.IndexFunc(all, func(i stats.Interface) bool { return i.Name == "eth0" }), 0)]
	return out
}

// files describes the part of a file system that some files use.
func files(fs stats.Filesystem, used stats.Disk) *statsapi.FsStats {
	return &statsapi.FsStats{
		Time: metav1.NewTime(used.Time), AvailableBytes: &fs.Available, CapacityBytes: &fs.Capacity, Inodes: &fs.Inodes,
		InodesFree: &fs.InodesFree, UsedBytes: new(uint64(used.Bytes)), InodesUsed: new(uint64(used.Inodes)),
	}
}
