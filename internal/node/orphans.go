package node

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"slices"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/wherry-project/wherry/internal/base/wake"
	"github.com/wherry-project/wherry/internal/node/podworker"
	"github.com/wherry-project/wherry/internal/runtime"
)

// removeOrphansLocked removes the sandboxes of pods that are not assigned to the node. Call it only after a full update.
func (n *Node) removeOrphansLocked() {
	for uid, sb := range n.found {
		if n.pods[uid] == nil {
			n.log.Info("removing orphaned pod", "pod", sb.Name, "uid", uid)
			n.removeOrphanLocked(uid, sb)
		}
	}
}

// removeOrphanLocked starts a worker that tears down an orphaned pod. sb is nil if the pod has no sandbox.
func (n *Node) removeOrphanLocked(uid string, sb *runtime.Sandbox) {
	pod := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{UID: types.UID(uid)}}
	if sb != nil {
		delete(n.found, uid)
		pod.Namespace, pod.Name = sb.Labels["namespace"], sb.Labels["name"]
		for _, c := range sb.Containers {
			if !slices.ContainsFunc(pod.Spec.Containers, func(o corev1.Container) bool { return o.Name == c.Name }) {
				pod.Spec.Containers = append(pod.Spec.Containers, corev1.Container{Name: c.Name})
			}
		}
	}
	pw := podworker.New(n.shared, pod, sb)
	pw.Want(nil)
	n.startLocked(pod, pw)
}

// removeLeftovers removes what earlier nodeds left of deleted pods: directories, volumes,
// devices and addresses. It starts after the first full update from the control plane.
func (n *Node) removeLeftovers(ctx context.Context) {
	for wake.Wait(ctx, n.sweepNow, nil) {
		left, err := n.leftovers(ctx)
		if err != nil {
			n.log.Error("list the remains of deleted pods failed", "err", err)
			n.sweepNow.Retry()
		}
		n.mu.Lock()
		for uid := range left {
			if n.pods[uid] == nil && n.workers[uid] == nil {
				n.log.Info("removing the remains of a deleted pod", "uid", uid)
				n.removeOrphanLocked(uid, nil)
			}
		}
		n.mu.Unlock()
	}
}

// leftovers returns the UIDs of the pods that have resources on the node.
func (n *Node) leftovers(ctx context.Context) (map[string]bool, error) {
	out := map[string]bool{}
	dirs, err := os.ReadDir(n.shared.Dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	for _, d := range dirs {
		out[d.Name()] = true
	}
	vols, err := n.parts.Volumes.List()
	if err != nil {
		return nil, err
	}
	for _, uid := range vols {
		out[uid] = true
	}
	for _, uid := range n.parts.Devices.Pods() {
		out[uid] = true
	}
	attached, err := n.parts.Network.List(ctx)
	if err != nil {
		return nil, err
	}
	for _, p := range attached {
		out[p.ID] = true
	}
	return out, nil
}
