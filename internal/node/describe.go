package node

import (
	"context"
	"fmt"
	"maps"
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

	"github.com/wherry-project/wherry/internal/api/assignment"
	"github.com/wherry-project/wherry/internal/api/claims"
	"github.com/wherry-project/wherry/internal/api/podspec"
	"github.com/wherry-project/wherry/internal/node/stats"
)

const (
	// kubeletPort is the TCP port of health, metrics and statistics on nodes, for monitoring.
	//
	//reference:port
	kubeletPort = 10250
	// maxImages limits how many images the status lists.
	maxImages = 50
	// maxPorts limits how many ports in use the node reports. The API refuses a Node with more than 256 KiB of annotations.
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

// describe returns the Node object with which the node registers.
func (n *Node) describe() *corev1.Node {
	node := &corev1.Node{
		ObjectMeta: metav1.ObjectMeta{Name: n.cfg.Name, Labels: map[string]string{
			corev1.LabelHostname: n.cfg.Name, corev1.LabelOSStable: goruntime.GOOS, corev1.LabelArchStable: goruntime.GOARCH,
			"beta.kubernetes.io/os": goruntime.GOOS, "beta.kubernetes.io/arch": goruntime.GOARCH,
		}},
		Spec:   corev1.NodeSpec{Taints: n.cfg.Initial.Taints},
		Status: *n.status(),
	}
	maps.Copy(node.Labels, n.cfg.Initial.Labels)
	return node
}

// status returns the node's current status.
func (n *Node) status() *corev1.NodeStatus {
	memory := stats.MemoryTotal()
	capacity := corev1.ResourceList{
		corev1.ResourceCPU:              *resource.NewQuantity(int64(goruntime.NumCPU()), resource.DecimalSI),
		corev1.ResourceMemory:           *resource.NewQuantity(memory, resource.BinarySI),
		corev1.ResourcePods:             *resource.NewQuantity(int64(n.cfg.MaxPods), resource.DecimalSI),
		corev1.ResourceEphemeralStorage: *resource.NewQuantity(diskTotal(n.cfg.DataDir), resource.BinarySI),
	}
	allocatable := capacity.DeepCopy()
	for name, count := range n.parts.Devices.Counts() {
		capacity[corev1.ResourceName(name)] = *resource.NewQuantity(count.Capacity, resource.DecimalSI)
		allocatable[corev1.ResourceName(name)] = *resource.NewQuantity(count.Allocatable, resource.DecimalSI)
	}
	n.reserve(allocatable)
	if n.parts.Cgroups != nil {
		addHugePages(capacity, allocatable, n.parts.Cgroups.HugePages())
	}
	st := &corev1.NodeStatus{
		Capacity: capacity, Allocatable: allocatable, DeclaredFeatures: podspec.DeclaredFeatures(),
		DaemonEndpoints: corev1.NodeDaemonEndpoints{KubeletEndpoint: corev1.DaemonEndpoint{Port: kubeletPort}},
		NodeInfo: corev1.NodeSystemInfo{
			MachineID: line("/etc/machine-id"), SystemUUID: line("/sys/class/dmi/id/product_uuid"), BootID: bootID(),
			KernelVersion: line("/proc/sys/kernel/osrelease"), OSImage: osImage(), ContainerRuntimeVersion: "wherry://" + n.cfg.Version,
			KubeletVersion: n.cfg.Version, OperatingSystem: goruntime.GOOS, Architecture: goruntime.GOARCH,
		},
		Conditions: n.conditions(),
	}
	n.describeRuntime(st)
	for _, a := range n.cfg.Addresses {
		st.Addresses = append(st.Addresses, corev1.NodeAddress{Type: corev1.NodeInternalIP, Address: a.String()})
	}
	st.Addresses = append(st.Addresses, corev1.NodeAddress{Type: corev1.NodeHostName, Address: n.cfg.Name})
	if n.parts.CSI != nil {
		st.VolumesInUse = n.Storage.VolumesInUse()
	}
	for i, img := range n.parts.Images.List() {
		if i == maxImages {
			break
		}
		st.Images = append(st.Images, corev1.ContainerImage{Names: img.Names(), SizeBytes: img.Size})
	}
	return st
}

// addHugePages offers huge pages, given in bytes by page size. Their memory is not available for other requests.
func addHugePages(capacity, allocatable corev1.ResourceList, pages map[int64]int64) {
	bytes := func(n int64) *resource.Quantity { return resource.NewQuantity(n, resource.BinarySI) }
	for page, size := range pages {
		name := corev1.ResourceName(corev1.ResourceHugePagesPrefix + bytes(page).String())
		capacity[name], allocatable[name] = *bytes(size), *bytes(size)
		allocatable[corev1.ResourceMemory] = *bytes(max(allocatable.Memory().Value()-size, 0))
	}
}

// annotations returns the Node annotations that noded maintains. An empty value removes the annotation.
func (n *Node) annotations() map[string]string {
	var ports []string
	for _, p := range n.parts.Proxy.PortsInUse() {
		ports = append(ports, p.String())
	}
	out := map[string]string{assignment.PortsInUse: strings.Join(ports[:min(len(ports), maxPorts)], ",")}
	out[claims.NoTrash] = n.parts.Local.NoTrash()
	if n.parts.MACs != nil {
		if macs, err := n.parts.MACs(n.cfg.Addresses); err != nil {
			n.log.Warn("read the node's MAC addresses failed", "err", err)
		} else {
			out[assignment.MACAddresses] = strings.Join(macs, ",")
		}
	}
	if size, err := n.Storage.Capacity(); err != nil {
		n.log.Warn("measure the space for volumes failed", "err", err)
	} else {
		out[claims.LocalCapacity] = strconv.FormatInt(size, 10)
	}
	return out
}

func (n *Node) conditions() []corev1.NodeCondition {
	now := metav1.Time{Time: time.Now().Truncate(time.Second)}
	n.mu.Lock()
	up, shuttingDown := n.ready, n.shuttingDown
	n.mu.Unlock()
	ready := corev1.NodeCondition{Type: corev1.NodeReady, Status: corev1.ConditionTrue, Reason: "KubeletReady",
		Message: "kubelet is posting ready status"}
	if !up {
		ready.Status, ready.Reason, ready.Message = corev1.ConditionFalse, "KubeletNotReady", "the pod network is not set up yet"
	}
	if shuttingDown {
		ready.Status, ready.Reason, ready.Message = corev1.ConditionFalse, "KubeletNotReady", "node is shutting down"
	}
	list := append(n.monitor.Conditions(), ready)
	list = slices.Insert(list, 0, n.diskCondition()) // tools expect Ready to be last
	for i := range list {
		list[i].LastHeartbeatTime, list[i].LastTransitionTime = now, now
	}
	return list
}

// reportStatus reports the node's status when it has changed.
func (n *Node) reportStatus(ctx context.Context) {
	t := time.NewTicker(statusEvery)
	defer t.Stop()
	var huge int64
	for last := ""; ; {
		st, notes := n.status(), n.annotations()
		huge = n.setAside(st.Capacity, huge)
		if sum := summary(st) + fmt.Sprint(notes); sum != last || n.outdated(st) {
			if err := n.Link.ReportNode(st, notes); err != nil {
				n.log.Error("report node status failed", "err", err)
			} else {
				last = sum
			}
		}
		select {
		case <-ctx.Done():
			return
		case <-t.C:
		case <-n.nodeChanged:
		case <-n.parts.Devices.Changed():
			n.devicesChanged()
		}
	}
}

// outdated reports whether the Node in the API has other conditions than st, or lacks an address. The control plane overwrites
// the conditions when it considers the node lost, may fail to store a report, and refuses an address while a load balancer has it.
// A report also makes the extended resources allocatable that an administrator has added.
func (n *Node) outdated(st *corev1.NodeStatus) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	self := n.selfLocked()
	if self == nil {
		return false
	}
	differs := func(want corev1.NodeCondition) bool {
		return !slices.ContainsFunc(self.Status.Conditions, func(c corev1.NodeCondition) bool {
			return c.Type == want.Type && c.Status == want.Status
		})
	}
	return slices.ContainsFunc(st.Conditions, differs) || extendedChanged(&self.Status, st.Capacity) ||
		!slices.Equal(self.Status.DeclaredFeatures, st.DeclaredFeatures) ||
		slices.ContainsFunc(st.Addresses, func(a corev1.NodeAddress) bool { return !slices.Contains(self.Status.Addresses, a) })
}

// extendedChanged reports whether the capacity of an extended resource differs from its allocatable amount. It ignores the
// resources in own, which the node reports itself.
func extendedChanged(stored *corev1.NodeStatus, own corev1.ResourceList) bool {
	for _, list := range []corev1.ResourceList{stored.Capacity, stored.Allocatable} {
		for name := range list {
			if _, mine := own[name]; !mine && podspec.Extended(name) && !stored.Capacity[name].Equal(stored.Allocatable[name]) {
				return true
			}
		}
	}
	return false
}

// summary formats a status without its timestamps, for comparison.
func summary(st *corev1.NodeStatus) string {
	c := st.DeepCopy()
	for i := range c.Conditions {
		c.Conditions[i].LastHeartbeatTime, c.Conditions[i].LastTransitionTime = metav1.Time{}, metav1.Time{}
	}
	return c.String()
}

func diskTotal(dir string) int64 {
	var st unix.Statfs_t
	if err := unix.Statfs(dir, &st); err != nil {
		return 0
	}
	return int64(st.Blocks) * st.Bsize //nolint:gosec // sizes of disks fit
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
