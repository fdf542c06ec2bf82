package podworker

import (
	"errors"
	"fmt"
	"maps"
	"sync"
	"time"
)

// maxOrphanMounts is the number of mounts of a namespace's orphans at which its new pods wait. An orphan is a pod that is gone from the
// API, and so counts against no quota. A tenant can delete pods by force faster than the node removes their mounts.
const maxOrphanMounts = 4 * maxNodeMounts

// maxOrphans is the number of a namespace's orphans at which its new pods wait. Their volumes may be in memory.
const maxOrphans = 16

// orphanCountsFor is how long an orphan counts against maxOrphans. An older orphan waits for a driver or a server, which the namespace
// may have to replace with a new pod.
const orphanCountsFor = 5 * time.Minute

// podMounts is the result of countMounts for a pod.
type podMounts struct {
	namespace string
	count     int
	// deleted is when the pod became an orphan.
	deleted time.Time
}

// orphanMounts has the mounts of the node's orphans. Its zero value is ready, and it is safe for concurrent use.
type orphanMounts struct {
	mu sync.Mutex
	// pods has the mounts by the channel that is closed when the pod's volumes have been removed.
	pods map[<-chan struct{}]podMounts
}

// add counts the mounts of an orphan until done is closed.
func (o *orphanMounts) add(done <-chan struct{}, mounts podMounts) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.pruneLocked()
	if o.pods == nil {
		o.pods = map[<-chan struct{}]podMounts{}
	}
	mounts.deleted = time.Now()
	o.pods[done] = mounts
}

// check returns an error while the new pods of a namespace must wait.
func (o *orphanMounts) check(namespace string) error {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.pruneLocked()
	pods := 0
	count := 0
	for _, m := range o.pods {
		if m.namespace != namespace {
			continue
		}
		count += m.count
		if time.Since(m.deleted) < orphanCountsFor {
			pods++
		}
	}
	if count >= maxOrphanMounts {
		return fmt.Errorf("waiting until the node has removed %d mounts of the namespace's deleted pods", count)
	}
	if pods >= maxOrphans {
		return errors.New("waiting until the node has removed the volumes of the namespace's deleted pods")
	}
	return nil
}

func (o *orphanMounts) pruneLocked() {
	maps.DeleteFunc(o.pods, func(done <-chan struct{}, _ podMounts) bool { return isClosed(done) })
}
