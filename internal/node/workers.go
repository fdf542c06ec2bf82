package node

import (
	"context"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/assignment"
	"github.com/wherry-project/wherry/internal/api/podspec"
	"github.com/wherry-project/wherry/internal/api/settings"
	"github.com/wherry-project/wherry/internal/node/podworker"
	"github.com/wherry-project/wherry/internal/runtime"
)

// worker is a pod's worker with its cancel function.
type worker struct {
	*podworker.Worker
	pod    *corev1.Pod
	named  map[api.Key]bool // see namedLocked
	cancel context.CancelFunc
	// allocated is a version of pod with the resources that the node has granted. resize is set while pod has other resources.
	allocated *corev1.Pod
	resize    *resize
}

// names reports whether the pod refers to any of the objects.
func (w *worker) names(objects map[api.Key]bool) bool {
	for key := range w.named {
		if objects[key] {
			return true
		}
	}
	return false
}

// namedLocked returns the objects that a pod refers to, directly or indirectly, such as its claims and their volumes.
func (n *Node) namedLocked(pod *corev1.Pod) map[api.Key]bool {
	named := map[api.Key]bool{settings.Key: true, settings.LoginsKey: true} // a change retries failed pulls
	assignment.Reach(named, assignment.PodNames(pod), func(key api.Key) api.Object { return n.objects[key] })
	if slices.ContainsFunc(podspec.Projections(&pod.Spec), func(p corev1.VolumeProjection) bool { return p.ClusterTrustBundle != nil }) {
		named[anyBundle] = true
	}
	return named
}

// podGoneLocked stops a pod that was deleted from the API.
func (n *Node) podGoneLocked(uid string) {
	delete(n.pods, uid)
	delete(n.statuses, uid)
	n.Link.Forget(uid)
	if w := n.workers[uid]; w != nil {
		w.Want(nil)
	}
}

// workLocked passes a pod to its worker, which it starts if necessary. Until the pod network is
// ready, only hostNetwork pods and pods that already run get a worker. The caller must call resizeLocked afterwards.
func (n *Node) workLocked(pod *corev1.Pod) {
	uid := string(pod.UID)
	if w := n.workers[uid]; w != nil {
		w.pod, w.named = pod, n.namedLocked(pod)
		w.update()
		return
	}
	found := n.found[uid]
	runs := found != nil && found.State == runtime.SandboxReady
	if n.running == nil || n.shuttingDown || !n.ready && !runs && !pod.Spec.HostNetwork {
		return
	}
	delete(n.found, uid)
	pw := podworker.New(n.shared, pod, found)
	if r := n.refusalLocked(pod); r != nil {
		pw.Refuse(r.reason, r.message)
	}
	n.startLocked(pod, pw)
}

// networkReady starts the pods that have waited for the pod network.
func (n *Node) networkReady() {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.ready = true
	for _, p := range n.pods {
		n.workLocked(p)
	}
	n.resizeLocked()
	n.nodeChanged.Send()
}

// refresh makes a pod's worker set up the pod's volumes again.
func (n *Node) refresh(uid string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if w := n.workers[uid]; w != nil {
		w.Refresh()
	}
}

// devicesChanged makes the workers report the health of their devices.
func (n *Node) devicesChanged() {
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, w := range n.workers {
		w.DevicesChanged()
	}
}

func (n *Node) startLocked(pod *corev1.Pod, pw *podworker.Worker) {
	uid := string(pod.UID)
	ctx, cancel := context.WithCancel(n.running)
	w := &worker{Worker: pw, pod: pod, named: n.namedLocked(pod), cancel: cancel, allocated: pw.Allocated()}
	if !podspec.SameResources(&pod.Spec, &w.allocated.Spec) {
		w.update()
	}
	n.workers[uid] = w
	n.group.Go(func() {
		defer cancel()
		w.Run(ctx)
		if ctx.Err() != nil {
			return
		}
		n.mu.Lock()
		defer n.mu.Unlock()
		if n.workers[uid] == w {
			delete(n.workers, uid)
		}
	})
}
