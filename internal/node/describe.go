package node

import (
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net/netip"
	"os"
	goruntime "runtime"
	"slices"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/api/podspec"
	"github.com/wherry-project/wherry/internal/base/faults"
	"github.com/wherry-project/wherry/internal/node/devices"
	"github.com/wherry-project/wherry/internal/node/eviction"
	"github.com/wherry-project/wherry/internal/node/netsync"
	"github.com/wherry-project/wherry/internal/node/stats"
	"github.com/wherry-project/wherry/internal/node/storage"
	"github.com/wherry-project/wherry/internal/nodeapi/assignment"
	"github.com/wherry-project/wherry/internal/runtime/images"
	"github.com/wherry-project/wherry/internal/volumes/local"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
)

const (
	// kubeletPort is the TCP port of health, metrics and statistics on nodes, for monitoring.
	//
	//reference:port
	kubeletPort = 10250
	// maxImages limits how many images the status lists.
	maxImages = 50
	// maxPorts limits how many ports in use the node reports. The API allows their annotation 108 KiB,
	// and a port takes up to 11 bytes.
	maxPorts = 10_000
	// statusEvery is how often the node checks its own status; it reports only changes.
	statusEvery = 10 * time.Second
)

func bootID() string { return line("/proc/sys/kernel/random/boot_id") }

// line returns the first line of a kernel file; empty if the file cannot be read.
func line(path string) string {
	b, err := os.ReadFile(path)
	if err != nil {
		return ""
	}
	first, _, _ := strings.Cut(string(b), "\n")
	return strings.TrimSpace(first)
}

// describer puts the node's status together from the machine and from the other parts.
type describer struct {
	cfg            Config
	userNamespaces bool // pods can have them
	devices        *devices.Manager
	cgroups        Cgroups // may be nil
	images         *images.Store
	proxy          netsync.Proxy
	local          *local.Driver
	macs           func([]netip.Addr) ([]string, error) // may be nil
	replicaLink    netsync.ReplicaLink                  // may be nil
	replicaSupport *replicaSupport
	storage        *storage.Storage
	hasCSI         bool
	monitor        *eviction.Monitor // may be nil
	disk           *diskMonitor
	faults         *faults.List
	readiness      func() (networkReady, shuttingDown bool)
	log            *slog.Logger
}

// describe returns the Node object with which the node registers.
func (d *describer) describe() *corev1.Node {
	node := &corev1.Node{
		ObjectMeta: metav1.ObjectMeta{
			Name: d.cfg.Name,
			Labels: map[string]string{
				corev1.LabelHostname:      d.cfg.Name,
				corev1.LabelOSStable:      goruntime.GOOS,
				corev1.LabelArchStable:    goruntime.GOARCH,
				"beta.kubernetes.io/os":   goruntime.GOOS,
				"beta.kubernetes.io/arch": goruntime.GOARCH,
			},
		},
		Spec:   corev1.NodeSpec{Taints: d.cfg.Initial.Taints},
		Status: *d.status(),
	}
	maps.Copy(node.Labels, d.cfg.Initial.Labels)
	return node
}

// status returns the node's current status.
func (d *describer) status() *corev1.NodeStatus {
	memory := stats.MemoryTotal()
	capacity := corev1.ResourceList{
		corev1.ResourceCPU:              *resource.NewQuantity(int64(goruntime.NumCPU()), resource.DecimalSI),
		corev1.ResourceMemory:           *resource.NewQuantity(memory, resource.BinarySI),
		corev1.ResourcePods:             *resource.NewQuantity(int64(d.cfg.MaxPods), resource.DecimalSI),
		corev1.ResourceEphemeralStorage: *resource.NewQuantity(diskTotal(d.cfg.DataDir), resource.BinarySI),
	}
	allocatable := capacity.DeepCopy()
	for name, count := range d.devices.Counts() {
		capacity[corev1.ResourceName(name)] = *resource.NewQuantity(count.Capacity, resource.DecimalSI)
		allocatable[corev1.ResourceName(name)] = *resource.NewQuantity(count.Allocatable, resource.DecimalSI)
	}
	reserve(allocatable, d.cfg.Eviction)
	if d.cgroups != nil {
		addHugePages(capacity, allocatable, d.cgroups.HugePages())
	}
	st := &corev1.NodeStatus{
		Capacity:         capacity,
		Allocatable:      allocatable,
		DeclaredFeatures: podspec.DeclaredFeatures(),
		DaemonEndpoints:  corev1.NodeDaemonEndpoints{KubeletEndpoint: corev1.DaemonEndpoint{Port: kubeletPort}},
		NodeInfo: corev1.NodeSystemInfo{
			MachineID:               line("/etc/machine-id"),
			SystemUUID:              line("/sys/class/dmi/id/product_uuid"),
			BootID:                  bootID(),
			KernelVersion:           line("/proc/sys/kernel/osrelease"),
			OSImage:                 osImage(),
			ContainerRuntimeVersion: "wherry://" + d.cfg.Version,
			KubeletVersion:          d.cfg.Version,
			OperatingSystem:         goruntime.GOOS,
			Architecture:            goruntime.GOARCH,
		},
		Conditions: d.conditions(),
	}
	describeRuntime(st, d.userNamespaces)
	for _, a := range d.cfg.Addresses {
		st.Addresses = append(st.Addresses, corev1.NodeAddress{
			Type:    corev1.NodeInternalIP,
			Address: a.String(),
		})
	}
	st.Addresses = append(st.Addresses, corev1.NodeAddress{Type: corev1.NodeHostName, Address: d.cfg.Name})
	if d.hasCSI {
		st.VolumesInUse = d.storage.Drivers.VolumesInUse()
	}
	for i, img := range d.images.List() {
		if i == maxImages {
			break
		}
		st.Images = append(st.Images, corev1.ContainerImage{Names: img.Names(), SizeBytes: img.Size})
	}
	return st
}

// addHugePages offers huge pages, given in bytes by page size. Their memory is not available for other
// requests.
func addHugePages(capacity, allocatable corev1.ResourceList, pages map[int64]int64) {
	bytes := func(n int64) *resource.Quantity { return resource.NewQuantity(n, resource.BinarySI) }
	for page, size := range pages {
		name := corev1.ResourceName(corev1.ResourceHugePagesPrefix + bytes(page).String())
		capacity[name] = *bytes(size)
		allocatable[name] = *bytes(size)
		allocatable[corev1.ResourceMemory] = *bytes(max(allocatable.Memory().Value()-size, 0))
	}
}

// annotations returns the Node annotations that noded maintains. An empty value removes the annotation.
func (d *describer) annotations() map[string]string {
	var ports []string
	for _, p := range d.proxy.PortsInUse() {
		ports = append(ports, p.String())
	}
	out := map[string]string{assignment.PortsInUse: strings.Join(ports[:min(len(ports), maxPorts)], ",")}
	out[claims.NoTrash] = d.local.Trash.NoTrash()
	if d.macs != nil {
		if macs, err := d.macs(d.cfg.Addresses); err != nil {
			d.log.Warn("read the node's MAC addresses failed", "err", err)
		} else {
			out[assignment.MACAddresses] = strings.Join(macs, ",")
		}
	}
	if d.replicaLink != nil {
		out[claims.ReplicaSupport] = d.replicaSupport.check()
		if key, err := d.replicaLink.Key(); err != nil {
			d.log.Warn("read the node's WireGuard key failed", "err", err)
		} else {
			out[claims.ReplicaKey] = key
		}
	}
	if size, err := d.storage.Capacity(); err != nil {
		d.log.Warn("measure the space for volumes failed", "err", err)
	} else {
		out[claims.LocalCapacity] = strconv.FormatInt(size, 10)
	}
	switch unclaimed, err := d.storage.Unclaimed(); {
	case errors.Is(err, local.ErrNoDirectory): // the data are not lost
	case err != nil:
		d.log.Warn("list the data without a volume failed", "err", err)
	default:
		out[claims.UnclaimedAnnotation] = unclaimed
	}
	switch snapshots, err := d.local.Snapshots.List(); {
	case errors.Is(err, local.ErrNoDirectory): // the snapshots are not lost
	case err != nil:
		d.log.Warn("count the snapshots failed", "err", err)
	case len(snapshots) == 0:
		out[claims.SnapshotCount] = ""
	default:
		out[claims.SnapshotCount] = strconv.Itoa(len(snapshots))
	}
	return out
}

func (d *describer) conditions() []corev1.NodeCondition {
	now := metav1.Time{Time: time.Now().Truncate(time.Second)}
	up, shuttingDown := d.readiness()
	ready := corev1.NodeCondition{
		Type:    corev1.NodeReady,
		Status:  corev1.ConditionTrue,
		Reason:  "KubeletReady",
		Message: "kubelet is posting ready status",
	}
	if !up {
		ready.Status = corev1.ConditionFalse
		ready.Reason = "KubeletNotReady"
		ready.Message = "the pod network is not set up yet"
	}
	if shuttingDown {
		ready.Status = corev1.ConditionFalse
		ready.Reason = "KubeletNotReady"
		ready.Message = "node is shutting down"
	}
	list := append(d.monitor.Conditions(), ready)
	// Tools expect Ready to be last.
	list = slices.Insert(list, 0, d.disk.condition(), d.volumeDirCondition(), faultCondition(d.faults.All()))
	for i := range list {
		list[i].LastHeartbeatTime = now
		list[i].LastTransitionTime = now
	}
	return list
}

// faultCondition lists the lasting faults.
func faultCondition(all []faults.Fault) corev1.NodeCondition {
	var lasting []string
	for _, f := range all {
		if f.Lasting {
			lasting = append(lasting, f.String())
		}
	}
	c := corev1.NodeCondition{Type: assignment.NodeFault, Status: corev1.ConditionFalse, Reason: "NoFault", Message: "noded has no fault"}
	if len(lasting) > 0 {
		c.Status = corev1.ConditionTrue
		c.Reason = "LastingFault"
		c.Message = fmt.Sprintf("%.1000s", strings.Join(lasting, "; "))
	}
	return c
}

// volumeDirCondition says whether the disk of the local volumes is missing or full.
func (d *describer) volumeDirCondition() corev1.NodeCondition {
	c := corev1.NodeCondition{Type: assignment.VolumeDirProblem, Status: corev1.ConditionTrue}
	switch err := d.local.Ready(); {
	case errors.Is(err, local.ErrNoDirectory):
		c.Reason = assignment.VolumeDirMissing
		c.Message = err.Error()
	case d.monitor.VolumeDirFull():
		c.Reason = assignment.VolumeDirFull
		c.Message = fmt.Sprintf("less than %d %% of the file system of volume-dir are free", eviction.MinFreeDisk)
	default:
		c.Status = corev1.ConditionFalse
		c.Reason = "VolumeDirPresent"
		c.Message = "volume-dir is present"
	}
	return c
}

func diskTotal(dir string) int64 {
	var st unix.Statfs_t
	if err := unix.Statfs(dir, &st); err != nil {
		return 0
	}
	return int64(st.Blocks) * st.Bsize
}

func osImage() string {
	b, err := os.ReadFile("/etc/os-release")
	if err != nil {
		return "Linux"
	}
	for _, l := range strings.Split(string(b), "\n") {
		if v, ok := strings.CutPrefix(l, "PRETTY_NAME="); ok {
			if name, err := strconv.Unquote(v); err == nil {
				return name
			}
			return v
		}
	}
	return "Linux"
}
