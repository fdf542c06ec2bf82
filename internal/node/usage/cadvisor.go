package usage

import (
	"context"
	"io"
	goruntime "runtime"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/base/telemetry"
	"github.com/wherry-project/wherry/internal/node/stats"
)

// common has the labels of cAdvisor's series about a cgroup. Only containers have a container, an image and a name; the machine
// and the system's cgroups have no namespace and no pod either.
const common = "container id image name namespace pod"

// row is a cgroup in the metrics.
type row struct {
	*stats.Details
	labels  string
	started time.Time
	// pod means that the row has only the values of stats.Reader.Overview.
	pod bool
	// shares is the CPU weight of a container.
	shares int64
	// disk is the usage of a container's writable layer, or of the machine's file system. It is nil if that is unknown.
	disk *stats.Disk
}

// link is a network interface in the metrics.
type link struct {
	stats.Interface
	labels string
	at     time.Time
}

// Cadvisor writes the kubelet's /metrics/cadvisor.
func (m *Meter) Cadvisor(ctx context.Context, w io.Writer) error {
	m.awaitDirectories(ctx)
	s, err := m.measure(ctx)
	if err != nil {
		return err
	}
	rows, links := m.rows(s)
	t := newText(w)
	c := columns{t, rows}
	c.cpu()
	c.memory()
	c.pressure()
	c.files(s.fs)
	writeNetwork(t, links)
	m.writeMachine(t, s.host)
	return t.Flush()
}

func (m *Meter) rows(s snapshot) (rows []row, links []link) {
	of := func(container, id, image, name, namespace, pod string) string {
		return labels("container", container, "id", id, "image", image, "name", name, "namespace", namespace, "pod", pod)
	}
	addLinks := func(all []stats.Interface, owner string, at time.Time) {
		for _, i := range all {
			links = append(links, link{i, owner + "," + labels("interface", i.Name), at})
		}
	}
	used := &stats.Disk{Bytes: int64(s.fs.Used), Inodes: int64(s.fs.Inodes - s.fs.InodesFree)}
	rows = append(rows, row{Details: &s.host.Details, labels: of("", Root, "", "", "", ""), started: s.host.Booted, disk: used})
	addLinks(s.network, rows[0].labels, s.host.Time)
	for _, c := range s.system {
		rows = append(rows, row{Details: &c.Details, labels: of("", c.Cgroup, "", "", "", ""), started: c.StartedAt})
	}
	for _, p := range s.pods {
		rows = append(rows, row{
			Details: &p.Details, labels: of("", p.Sandbox.Cgroup, "", "", p.Namespace, p.Name), started: p.Sandbox.StartedAt, pod: true,
		})
		// On Kubernetes the network belongs to the pause container, so dashboards select these series by image!="" or name!="".
		addLinks(p.network, of("", p.Sandbox.Cgroup, "sandbox", p.Sandbox.ID, p.Namespace, p.Name), p.Time)
		for _, c := range p.containers {
			image, shares := imageAndShares(p.Pod.Pod, c.Name)
			r := row{
				Details: &c.Details, labels: of(c.Name, c.Cgroup, image, p.Sandbox.ID+"/"+c.ID, p.Namespace, p.Name),
				started: c.StartedAt, shares: shares,
			}
			if d, ok := m.cfg.Disks.Last(c.Upper); ok {
				r.disk = &d
			}
			rows = append(rows, r)
		}
	}
	return rows, links
}

// maxImageLabel limits an image's name, which each series repeats. The spec of a running container may be changed to any text.
const maxImageLabel = 512

// imageAndShares returns a container's image, and its CPU request in the unit of cgroup v1.
func imageAndShares(p *corev1.Pod, name string) (image string, shares int64) {
	for _, list := range [][]corev1.Container{p.Spec.Containers, p.Spec.InitContainers} {
		for i := range list {
			if c := &list[i]; c.Name == name {
				return c.Image[:min(len(c.Image), maxImageLabel)], max(c.Resources.Requests.Cpu().MilliValue()*1024/1000, minShares)
			}
		}
	}
	for _, e := range p.Spec.EphemeralContainers {
		if e.Name == name {
			image = e.Image
		}
	}
	return image, minShares
}

const minShares = 2

// columns writes families that have a series for each row.
type columns struct {
	*text
	rows []row
}

// each writes a family with a value for every row.
func (c columns) each(f telemetry.Family, value func(row) float64, more ...string) {
	c.family(f)
	c.values(value, append(more, "")[0])
}

func (c columns) values(value func(row) float64, more string) {
	for _, r := range c.rows {
		c.sample(value(r), r.Time, r.labels, more)
	}
}

// where returns the rows that meet a condition.
func (c columns) where(ok func(row) bool) columns {
	return columns{c.text, slices.DeleteFunc(slices.Clone(c.rows), func(r row) bool { return !ok(r) })}
}

func (c columns) withoutPods() columns { return c.where(func(r row) bool { return !r.pod }) }

func (c columns) cpu() {
	detailed := c.withoutPods()
	c.each(telemetry.Gauge("container_start_time_seconds", common, "Unix time of the start."),
		func(r row) float64 { return unixTime(r.started) })
	c.each(telemetry.Gauge("container_last_seen", common, "Unix time of the measurement."), func(r row) float64 { return unixTime(r.Time) })
	detailed.each(telemetry.Gauge("container_threads", common, "Processes and their threads."),
		func(r row) float64 { return float64(r.Threads) })
	detailed.each(telemetry.Gauge("container_threads_max", common, "Limit of processes and threads; 0 if there is none."),
		func(r row) float64 { return float64(r.MaxThreads) })
	c.each(telemetry.Counter("container_cpu_usage_seconds_total", common+" cpu", "CPU time, on all processors together."),
		func(r row) float64 { return seconds(r.CPU) }, `cpu="total"`)
	detailed.each(telemetry.Counter("container_cpu_user_seconds_total", common, "CPU time in user mode."),
		func(r row) float64 { return seconds(r.User) })
	detailed.each(telemetry.Counter("container_cpu_system_seconds_total", common, "CPU time in the kernel."),
		func(r row) float64 { return seconds(r.System) })
	c.where(func(r row) bool { return r.shares > 0 }).each(
		telemetry.Gauge("container_spec_cpu_shares", common, "CPU request; 1024 is one processor."),
		func(r row) float64 { return float64(r.shares) })
	c = c.where(func(r row) bool { return r.Quota > 0 })
	c.each(telemetry.Gauge("container_spec_cpu_quota", common, "CPU limit, in microseconds per period. Only with a limit."),
		func(r row) float64 { return float64(r.Quota) })
	c.each(telemetry.Gauge("container_spec_cpu_period", common, "Period of the CPU limit, in microseconds."),
		func(r row) float64 { return float64(r.Period) })
	c.each(telemetry.Counter("container_cpu_cfs_periods_total", common, "Periods of the CPU limit in which the cgroup ran."),
		func(r row) float64 { return float64(r.Periods) })
	c.each(telemetry.Counter("container_cpu_cfs_throttled_periods_total", common, "Periods in which the CPU limit was reached."),
		func(r row) float64 { return float64(r.Throttled) })
	c.each(telemetry.Counter("container_cpu_cfs_throttled_seconds_total", common, "Time spent waiting because of the CPU limit."),
		func(r row) float64 { return seconds(r.ThrottledTime) })
}

func (c columns) memory() {
	c.each(telemetry.Gauge("container_memory_usage_bytes", common, "Memory, including all cached files."),
		func(r row) float64 { return float64(r.Memory) })
	c.each(telemetry.Gauge("container_memory_working_set_bytes", common, "Memory without inactive cached files."),
		func(r row) float64 { return float64(r.WorkingSet) })
	c.each(telemetry.Gauge("container_memory_rss", common, "Anonymous memory, in bytes."), func(r row) float64 { return float64(r.RSS) })
	c.each(telemetry.Gauge("container_memory_cache", common, "Cached files, in bytes."), func(r row) float64 { return float64(r.Cache) })
	c.each(telemetry.Gauge("container_memory_mapped_file", common, "Mapped files, in bytes."),
		func(r row) float64 { return float64(r.Mapped) })
	c.each(telemetry.Gauge("container_memory_swap", common, "Swapped memory, in bytes."), func(r row) float64 { return float64(r.Swap) })
	c.withoutPods().each(telemetry.Gauge("container_memory_max_usage_bytes", common,
		"Highest memory usage; 0 if the kernel does not record it."),
		func(r row) float64 { return float64(r.Peak) })
	c.each(telemetry.Gauge("container_spec_memory_limit_bytes", common, "Memory limit; 0 if there is none."),
		func(r row) float64 { return float64(r.Limit) })
	c.each(telemetry.Counter("container_oom_events_total", common,
		"Processes killed for lack of memory. The pod's series also counts containers that have ended."),
		func(r row) float64 { return float64(r.OOMKills) })
	c.family(telemetry.Counter("container_memory_failures_total", common+" failure_type scope", "Page faults: pgfault or pgmajfault."))
	c.values(func(r row) float64 { return float64(r.Faults) }, `failure_type="pgfault",scope="container"`)
	c.values(func(r row) float64 { return float64(r.MajorFaults) }, `failure_type="pgmajfault",scope="container"`)
}

func (c columns) pressure() {
	c = c.where(func(r row) bool { return r.Pressure != nil })
	c.each(telemetry.Counter("container_pressure_cpu_waiting_seconds_total", common,
		"Time in which some tasks waited for a processor. The pressures of pods need cgroup v2."),
		func(r row) float64 { return seconds(r.Pressure.CPU.Some.Total * 1000) })
	c.each(telemetry.Counter("container_pressure_cpu_stalled_seconds_total", common, "Time in which all tasks waited for a processor."),
		func(r row) float64 { return seconds(r.Pressure.CPU.Full.Total * 1000) })
	c.each(telemetry.Counter("container_pressure_memory_waiting_seconds_total", common, "Time in which some tasks waited for memory."),
		func(r row) float64 { return seconds(r.Pressure.Memory.Some.Total * 1000) })
	c.each(telemetry.Counter("container_pressure_memory_stalled_seconds_total", common, "Time in which all tasks waited for memory."),
		func(r row) float64 { return seconds(r.Pressure.Memory.Full.Total * 1000) })
	c.each(telemetry.Counter("container_pressure_io_waiting_seconds_total", common, "Time in which some tasks waited for a disk."),
		func(r row) float64 { return seconds(r.Pressure.IO.Some.Total * 1000) })
	c.each(telemetry.Counter("container_pressure_io_stalled_seconds_total", common, "Time in which all tasks waited for a disk."),
		func(r row) float64 { return seconds(r.Pressure.IO.Full.Total * 1000) })
}

func (c columns) files(fs stats.Filesystem) {
	const labelsOfDevice = common + " device"
	known := map[string]string{}
	device := func(number string) string {
		if known[number] == "" {
			known[number] = labels("device", stats.DeviceName(number))
		}
		return known[number]
	}
	traffic := func(f telemetry.Family, value func(stats.IO) uint64) {
		c.family(f)
		for _, r := range c.rows {
			for _, io := range r.IO {
				c.sample(float64(value(io)), r.Time, r.labels, device(io.Device))
			}
		}
	}
	traffic(telemetry.Counter("container_fs_reads_total", labelsOfDevice, "Reads from a block device."),
		func(io stats.IO) uint64 { return io.Reads })
	traffic(telemetry.Counter("container_fs_writes_total", labelsOfDevice, "Writes to a block device."),
		func(io stats.IO) uint64 { return io.Writes })
	traffic(telemetry.Counter("container_fs_reads_bytes_total", labelsOfDevice, "Bytes read from a block device."),
		func(io stats.IO) uint64 { return io.ReadBytes })
	traffic(telemetry.Counter("container_fs_writes_bytes_total", labelsOfDevice, "Bytes written to a block device."),
		func(io stats.IO) uint64 { return io.WriteBytes })
	measured := c.where(func(r row) bool { return r.disk != nil })
	own := device(fs.Device)
	measured.each(telemetry.Gauge("container_fs_usage_bytes", labelsOfDevice,
		"Size of a container's writable layer. For the machine: used space of the file system with noded's data."),
		func(r row) float64 { return float64(r.disk.Bytes) }, own)
	measured.each(telemetry.Gauge("container_fs_limit_bytes", labelsOfDevice, "Size of the file system with noded's data."),
		func(row) float64 { return float64(fs.Capacity) }, own)
	measured.each(telemetry.Gauge("container_fs_inodes_total", labelsOfDevice, "Inodes of the file system with noded's data."),
		func(row) float64 { return float64(fs.Inodes) }, own)
	measured.each(telemetry.Gauge("container_fs_inodes_free", labelsOfDevice, "Free inodes of the file system with noded's data."),
		func(row) float64 { return float64(fs.InodesFree) }, own)
}

func writeNetwork(t *text, links []link) {
	const ofLink = common + " interface"
	write := func(f telemetry.Family, value func(link) uint64) {
		t.family(f)
		for _, l := range links {
			t.sample(float64(value(l)), l.at, l.labels)
		}
	}
	write(telemetry.Counter("container_network_receive_bytes_total", ofLink, "Bytes that a pod or the machine received."),
		func(l link) uint64 { return l.Received.Bytes })
	write(telemetry.Counter("container_network_receive_packets_total", ofLink, "Packets received."),
		func(l link) uint64 { return l.Received.Packets })
	write(telemetry.Counter("container_network_receive_errors_total", ofLink, "Errors in receiving."),
		func(l link) uint64 { return l.Received.Errors })
	write(telemetry.Counter("container_network_receive_packets_dropped_total", ofLink, "Incoming packets that the interface dropped."),
		func(l link) uint64 { return l.Received.Dropped })
	write(telemetry.Counter("container_network_transmit_bytes_total", ofLink, "Bytes that a pod or the machine sent."),
		func(l link) uint64 { return l.Sent.Bytes })
	write(telemetry.Counter("container_network_transmit_packets_total", ofLink, "Packets sent."),
		func(l link) uint64 { return l.Sent.Packets })
	write(telemetry.Counter("container_network_transmit_errors_total", ofLink, "Errors in sending."),
		func(l link) uint64 { return l.Sent.Errors })
	write(telemetry.Counter("container_network_transmit_packets_dropped_total", ofLink, "Outgoing packets that the interface dropped."),
		func(l link) uint64 { return l.Sent.Dropped })
}

func (m *Meter) writeMachine(t *text, h stats.Host) {
	const ids = "boot_id machine_id system_uuid"
	values := labels("boot_id", m.cfg.BootID, "machine_id", m.cfg.MachineID, "system_uuid", m.cfg.SystemUUID)
	write := func(f telemetry.Family, value uint64) {
		t.family(f)
		t.sample(float64(value), time.Time{}, values)
	}
	cores, sockets := stats.Topology()
	write(telemetry.Gauge("machine_cpu_cores", ids, "Logical processors."), uint64(goruntime.NumCPU()))
	write(telemetry.Gauge("machine_cpu_physical_cores", ids, "Physical cores."), cores)
	write(telemetry.Gauge("machine_cpu_sockets", ids, "Processor sockets."), sockets)
	write(telemetry.Gauge("machine_memory_bytes", ids, "Memory of the machine."), h.Limit)
	write(telemetry.Gauge("machine_swap_bytes", ids, "Swap space of the machine."), h.Swap+h.SwapFree)
}
