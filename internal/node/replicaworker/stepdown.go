package replicaworker

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/base/wake"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
)

const (
	// syncTimeout limits how long StepDown waits for the file systems to reach their peers.
	syncTimeout = 10 * time.Second
	// peerTimeout limits how long StepDown waits for the peers to continue.
	peerTimeout = 15 * time.Second
	// StepDownTimeout is enough time for StepDown.
	StepDownTimeout = syncTimeout + 20*time.Second
)

// StepDown detaches all devices because the machine shuts down: a device that is suspended later would block the shutdown. The
// pods should have stopped, and are killed otherwise. StepDown returns when the control plane has been told and the peers have
// continued, or when that takes too long. The workers stay idle afterwards.
func (s *Set) StepDown(ctx context.Context) error {
	s.syncAll(ctx)
	s.mu.Lock()
	s.stopping = true
	s.mu.Unlock()
	s.wake("")
	var unfinished error
	s.await(ctx, func() bool {
		unfinished = nil
		for _, w := range s.workers {
			if st := w.status; !st.halted || st.report != st.attempted {
				unfinished = errors.Join(unfinished, fmt.Errorf("volume %s has not stepped down: %w", w.name, st.why()))
			}
		}
		return unfinished == nil
	})
	s.awaitPeers(ctx)
	return unfinished
}

// awaitPeers waits until the other nodes serve the volumes alone. They need the control plane for that, which may end with this machine.
func (s *Set) awaitPeers(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, peerTimeout)
	defer cancel()
	var pending []string
	continued := s.await(ctx, func() bool {
		pending = nil
		for _, w := range s.workers {
			if w.volume != nil && peerHasYetToContinue(w.volume, s.cfg.Node) {
				pending = append(pending, w.name)
			}
		}
		return !s.synced || len(pending) == 0
	})
	if !continued {
		s.cfg.Log.Warn("the other nodes of replicated volumes have not continued yet", "volumes", pending)
	}
}

// peerHasYetToContinue reports whether the peer of a node that has stepped down still needs an answer from the control plane.
func peerHasYetToContinue(v *corev1.PersistentVolume, node string) bool {
	r, _ := claims.ReplicationOf(v)
	primary := r.Reports[r.Primary]
	switch {
	case !r.Has(node) || r.Unverified != 0:
		return false
	case r.Primary == node:
		return r.InSync && r.Declined != r.Epoch // the secondary is to take over
	case r.InSync:
		return primary.Promoted // it has to commit Alone
	default:
		return primary.Epoch < r.Epoch || primary.Suspended
	}
}

// syncAll writes the files that programs have not synced. A step-down begins by disconnecting, so they would not reach the
// secondary later.
func (s *Set) syncAll(ctx context.Context) {
	s.mu.Lock()
	workers := slices.Collect(maps.Values(s.workers))
	workers = slices.DeleteFunc(workers, func(w *worker) bool { return !w.status.admits() })
	s.mu.Unlock()
	var syncing sync.WaitGroup
	for _, w := range workers {
		syncing.Go(func() {
			if err := s.cfg.Disk.Sync(w.handle); err != nil {
				w.log.Warn("sync a replicated volume failed", "err", err)
			}
		})
	}
	synced := wake.New()
	s.group.Go(func() { // the step-down resumes a suspended device
		syncing.Wait()
		synced.Send()
	})
	wake.Wait(ctx, synced, time.After(syncTimeout))
}
