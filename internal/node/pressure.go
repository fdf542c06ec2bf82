package node

import (
	"log/slog"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/wherry-project/wherry/internal/api/podspec"
	"github.com/wherry-project/wherry/internal/api/podstate"
	"github.com/wherry-project/wherry/internal/base/faults"
	"github.com/wherry-project/wherry/internal/node/eviction"
	"github.com/wherry-project/wherry/internal/node/podworker"
)

// newMonitor returns the monitor of the node's resources, or nil.
func (n *Node) newMonitor() *eviction.Monitor {
	if n.cfg.Eviction == nil {
		return nil
	}
	return eviction.New(*n.cfg.Eviction, eviction.Node{
		Runtime:   n.parts.Runtime,
		Images:    n.parts.Images,
		Local:     n.parts.Local,
		EndedLogs: n.endedLogs,
		Instances: n.instances,
		Disks:     &n.shared.Disks,
		Pods:      n.Pods,
		Evict:     n.evict,
		Changed:   n.statusChanged.Send,
		Log:       n.log,
		Event:     n.event,
	})
}

// evict implements eviction.Node.Evict.
func (n *Node) evict(pod *corev1.Pod, e eviction.Eviction) <-chan struct{} {
	w := n.pods.worker(string(pod.UID))
	if w == nil {
		gone := make(chan struct{})
		close(gone)
		return gone
	}
	faults.Unlisted(n.log).Warn("evicting pod", "pod", pod.Namespace+"/"+pod.Name, "why", e.Message)
	if e.Signal != "" && !podstate.Done(pod) {
		n.metrics.evictions.WithLabelValues(e.Signal).Inc()
	}
	w.Evict(podworker.Eviction{Message: e.Message, Disrupted: e.Signal != "", FreesDisk: e.FreesDisk})
	return w.Freed()
}

// reserve takes from the allocatable resources what pods cannot use without causing pressure.
func reserve(allocatable corev1.ResourceList, o *eviction.Options) {
	if o != nil {
		disk := allocatable.StorageEphemeral().Value()
		allocatable[corev1.ResourceEphemeralStorage] = *resource.NewQuantity(disk-disk/100*eviction.MinFreeDisk, resource.BinarySI)
		allocatable[corev1.ResourceMemory] = *resource.NewQuantity(max(o.PodsMemory-eviction.MinFreeMemory,
			0), resource.BinarySI)
	}
}

// hugePageReserve takes the huge pages out of the memory of all pods, since the memory controller does not
// count them.
type hugePageReserve struct {
	monitor     *eviction.Monitor // nil if the pods' memory has no limit
	limitMemory func(bytes int64) error
	log         *slog.Logger

	taken int64 // the bytes that have been taken out, or -1 after a failure
}

// setAside follows the huge pages in the node's capacity.
func (r *hugePageReserve) setAside(capacity corev1.ResourceList) {
	var huge int64
	for name, q := range capacity {
		if podspec.PageSize(name) > 0 {
			huge += q.Value()
		}
	}
	if huge == r.taken || r.monitor == nil {
		return
	}
	r.taken = huge
	if err := r.limitMemory(r.monitor.SetAside(huge)); err != nil {
		r.log.Warn("limit the pods' memory failed", "err", err)
		r.taken = -1
	}
}
