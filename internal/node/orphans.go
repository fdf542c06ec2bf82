package node

import (
	"context"
	"errors"
	"io/fs"
	"log/slog"
	"os"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/wherry-project/wherry/internal/base/wake"
	"github.com/wherry-project/wherry/internal/node/devices"
	"github.com/wherry-project/wherry/internal/node/dra"
	"github.com/wherry-project/wherry/internal/node/instances"
	"github.com/wherry-project/wherry/internal/node/netsync"
	"github.com/wherry-project/wherry/internal/node/podworker"
	"github.com/wherry-project/wherry/internal/runtime"
)

// removeOrphans removes the sandboxes of pods that are not assigned to the node. Call it only after a full
// update.
func (s *podSet) removeOrphans() {
	s.mu.Lock()
	defer s.mu.Unlock()
	for uid, sb := range s.found {
		if s.pods[uid] == nil {
			s.log.Info("removing orphaned pod", "pod", sb.Name, "uid", uid)
			s.removeOrphanLocked(uid, sb)
		}
	}
}

// removeOrphanLocked starts a worker that tears down an orphaned pod. sb is nil if the pod has no sandbox.
func (s *podSet) removeOrphanLocked(uid string, sb *runtime.Sandbox) {
	pod := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{UID: types.UID(uid)}}
	if sb != nil {
		delete(s.found, uid)
		pod.Namespace = sb.Labels["namespace"]
		pod.Name = sb.Labels["name"]
		for _, c := range sb.Containers {
			if !slices.ContainsFunc(pod.Spec.Containers, func(o corev1.Container) bool { return o.Name == c.Name }) {
				pod.Spec.Containers = append(pod.Spec.Containers, corev1.Container{Name: c.Name})
			}
		}
	}
	pw := podworker.New(s.shared, pod, sb)
	pw.Want(nil)
	s.startLocked(pod, pw)
}

// removeRemains starts a teardown for each UID whose pod is not assigned to the node. It reports whether such a pod still has
// an earlier worker, which may end without having seen the remains.
func (s *podSet) removeRemains(uids map[string]bool) (unsettled bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for uid := range uids {
		switch {
		case s.pods[uid] != nil:
		case s.workers[uid] != nil:
			unsettled = true
		default:
			s.log.Info("removing the remains of a deleted pod", "uid", uid)
			s.removeOrphanLocked(uid, nil)
		}
	}
	return unsettled
}

// sweepRetry is the delay of the sweep that follows an unsettled sweep.
const sweepRetry = time.Minute

// sweeper finds what earlier nodeds left of deleted pods: directories, volumes, devices and addresses.
type sweeper struct {
	podsDir   string
	volumes   Volumes
	devices   *devices.Manager
	claims    *dra.Claims
	network   netsync.Network
	instances *instances.Store
	remove    func(uids map[string]bool) (unsettled bool) // see podSet.removeRemains
	due       wake.Signal                                 // sent after the first full update from the control plane
	log       *slog.Logger
}

func (s *sweeper) run(ctx context.Context) {
	var retry <-chan time.Time
	for running := wake.Wait(ctx, s.due, nil); running; running = s.wait(ctx, retry) {
		left, err := s.leftovers(ctx)
		if err != nil {
			s.log.Error("list the remains of deleted pods failed", "err", err)
			s.due.Retry()
			continue
		}
		if s.remove(left) {
			retry = time.After(sweepRetry)
		}
	}
}

// wait waits for the next sweep, and reports whether ctx is still live.
func (s *sweeper) wait(ctx context.Context, retry <-chan time.Time) bool {
	select {
	case <-ctx.Done():
	case <-s.due:
	case <-retry:
	case <-s.volumes.Leftovers():
	}
	return ctx.Err() == nil
}

// leftovers returns the UIDs of the pods that have resources on the node.
func (s *sweeper) leftovers(ctx context.Context) (map[string]bool, error) {
	out := map[string]bool{}
	dirs, err := os.ReadDir(s.podsDir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	for _, d := range dirs {
		out[d.Name()] = true
	}
	vols, err := s.volumes.List()
	if err != nil {
		return nil, err
	}
	for _, uid := range vols {
		out[uid] = true
	}
	for _, uid := range slices.Concat(s.devices.Pods(), s.claims.Pods(), s.instances.Holders()) {
		out[uid] = true
	}
	attached, err := s.network.List(ctx)
	if err != nil {
		return nil, err
	}
	for _, p := range attached {
		out[p.ID] = true
	}
	return out, nil
}
