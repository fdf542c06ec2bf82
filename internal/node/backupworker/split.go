package backupworker

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/wherry-project/wherry/internal/api/podstate"
	"github.com/wherry-project/wherry/internal/base/filter"
	"github.com/wherry-project/wherry/internal/base/wake"
)

// podInterval is the time between two looks at the node's pods during a backup.
const podInterval = 250 * time.Millisecond

// backUpGroups backs up one group after the other.
func (w *Worker) backUpGroups(ctx context.Context, groups [][]*volume, maxPause time.Duration) {
	backUpEach := func() {
		for _, group := range groups {
			w.withOpen(ctx, group, func(ctx context.Context, open []*volume) { w.backUpGroup(ctx, open, maxPause) })
		}
	}
	if len(groups) == 1 {
		backUpEach()
		return
	}
	for _, p := range w.podsDuring(ctx, backUpEach) {
		markSplit(p, groups)
	}
}

// podsDuring calls do, and returns the pods that may have run meanwhile, including pods that have ended or are gone by now.
func (w *Worker) podsDuring(ctx context.Context, do func()) map[types.UID]*corev1.Pod {
	endedBefore := map[types.UID]bool{}
	for _, p := range w.Pods() {
		endedBefore[p.UID] = podstate.Done(p)
	}
	seen := map[types.UID]*corev1.Pod{}
	look := func() {
		for _, p := range w.Pods() {
			if !endedBefore[p.UID] {
				seen[p.UID] = p
			}
		}
	}
	look()
	ctx, stop := context.WithCancel(ctx)
	var looking sync.WaitGroup
	looking.Go(func() {
		for wake.Sleep(ctx, podInterval) {
			look()
		}
	})
	do()
	stop()
	looking.Wait()
	look()
	return seen
}

// markSplit marks the backups of a pod's volumes as not consistent if the volumes are in several groups. That happens to a pod that
// has arrived since the job was planned. It makes no difference whether the pod has written anything.
func markSplit(p *corev1.Pod, groups [][]*volume) {
	var parts [][]*volume
	for _, group := range groups {
		if used := filter.Slice(healthy(group), func(v *volume) bool { return v.isUsedBy(p) }); len(used) > 0 {
			parts = append(parts, used)
		}
	}
	if len(parts) < 2 {
		return
	}
	for _, v := range slices.Concat(parts...) {
		v.result.Inconsistent = cmp.Or(v.result.Inconsistent, "the claims of the new pod "+p.Name+" were saved at different moments")
	}
}
