package node

import (
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/wherry-project/wherry/internal/api/podspec"
	"github.com/wherry-project/wherry/internal/api/podstate"
	"github.com/wherry-project/wherry/internal/node/eviction"
)

// newMonitor returns the monitor of the node's resources, or nil.
func (n *Node) newMonitor() *eviction.Monitor {
	if n.cfg.Eviction == nil {
		return nil
	}
	self := &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: n.cfg.Name, UID: types.UID(n.cfg.Name)}}
	return eviction.New(*n.cfg.Eviction, eviction.Node{
		Runtime: n.parts.Runtime, Images: n.parts.Images, Local: n.parts.Local, Disks: &n.shared.Disks,
		Pods: n.Pods, Evict: n.evict, Changed: n.nodeChanged.Send, Log: n.log,
		Event: func(kind, reason, message string) { n.events.Event(self, kind, reason, message) },
	})
}

// evict implements eviction.Node.Evict.
func (n *Node) evict(pod *corev1.Pod, e eviction.Eviction) <-chan struct{} {
	n.mu.Lock()
	w := n.workers[string(pod.UID)]
	n.mu.Unlock()
	if w == nil {
		gone := make(chan struct{})
		close(gone)
		return gone
	}
	n.log.Warn("evicting pod", "pod", pod.Namespace+"/"+pod.Name, "why", e.Message)
	if e.Signal != "" && !podstate.Done(pod) {
		n.metrics.evictions.WithLabelValues(e.Signal).Inc()
	}
	w.Evict(e.Message, e.Signal != "")
	return w.Freed()
}

// reserve takes from the allocatable resources what pods cannot use without causing pressure.
func (n *Node) reserve(allocatable corev1.ResourceList) {
	if o := n.cfg.Eviction; o != nil {
		disk := allocatable.StorageEphemeral().Value()
		allocatable[corev1.ResourceEphemeralStorage] = *resource.NewQuantity(disk-disk/100*eviction.MinFreeDisk, resource.BinarySI)
		allocatable[corev1.ResourceMemory] = *resource.NewQuantity(max(o.PodsMemory-eviction.MinFreeMemory, 0), resource.BinarySI)
	}
}

// setAside takes the huge pages in the node's capacity out of the memory of all pods, since the memory controller does not count
// them. done is the result of the last call: the bytes that have been taken out, or -1 after a failure.
func (n *Node) setAside(capacity corev1.ResourceList, done int64) int64 {
	var huge int64
	for name, q := range capacity {
		if podspec.PageSize(name) > 0 {
			huge += q.Value()
		}
	}
	if huge == done || n.monitor == nil {
		return done
	}
	if err := n.parts.LimitMemory(n.monitor.SetAside(huge)); err != nil {
		n.log.Warn("limit the pods' memory failed", "err", err)
		return -1
	}
	return huge
}
