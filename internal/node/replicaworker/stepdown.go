package replicaworker

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/wherry-project/wherry/internal/base/wake"
)

const (
	// syncTimeout limits how long StepDown waits for the file systems to reach their peers.
	syncTimeout = 10 * time.Second
	// StepDownTimeout is enough time for StepDown.
	StepDownTimeout = syncTimeout + 20*time.Second
)

// StepDown detaches all devices because the machine shuts down: a device that is suspended later would block the shutdown. The
// pods should have stopped, and are killed otherwise. StepDown returns when the control plane has been told, or could not be told.
// The workers stay idle afterwards.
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
	return unfinished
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
