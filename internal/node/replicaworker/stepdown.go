package replicaworker

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/wherry-project/wherry/internal/base/backoff"
	"github.com/wherry-project/wherry/internal/base/wake"
)

const (
	// syncTimeout limits how long StepDown waits for the file systems to reach their peers.
	syncTimeout = 10 * time.Second
	// StepDownTimeout is enough time for StepDown.
	StepDownTimeout = syncTimeout + 20*time.Second
	// patientUnmounts is how often a file system may still be in use before that is a problem.
	patientUnmounts = 5
)

// errSteppedDown is the cause with which the readers' contexts end.
var errSteppedDown = errors.New("the node is no longer the primary of the replicated volume")

// unmount is the state of the action Unmount, which runs in the background.
type unmount struct {
	running bool
	// problem is why the file system is still mounted after many attempts, or nil.
	problem error
}

// evict ends every use of the volume (trap 1). The session already bars new users, see Check. A pod that has passed Check earlier
// is among the users, and KillSandbox also covers its containers that have not started yet.
func (w *worker) evict(ctx context.Context) error {
	s := w.set
	s.mu.Lock()
	for r := range w.readers {
		r.cancel(errSteppedDown)
	}
	s.mu.Unlock()
	pods, err := s.cfg.Mounts.Users(w.name)
	for _, pod := range pods {
		err = errors.Join(err, s.cfg.Sandboxes.KillSandbox(ctx, pod))
	}
	if err != nil {
		return fmt.Errorf("kill the pods that use the volume: %w", err)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.stepDowns++
	return nil
}

// mounted reports whether the device must not be demoted yet. That includes an Unmount that is still running, which would
// otherwise remove the pods of the next promotion.
func (w *worker) mounted() (bool, error) {
	w.set.mu.Lock()
	running := w.unmount.running
	w.set.mu.Unlock()
	if running {
		return true, nil
	}
	return w.inUse()
}

// inUse reports whether anything uses the volume. A reader of the image counts too, since a resync would change what it reads.
func (w *worker) inUse() (bool, error) {
	s := w.set
	s.mu.Lock()
	readers := len(w.readers)
	s.mu.Unlock()
	pods, err := s.cfg.Mounts.Users(w.name)
	if err != nil || readers+len(pods) > 0 {
		return true, err
	}
	return s.cfg.Disk.Mounted(w.handle), nil
}

// beginUnmount starts the action Unmount unless it is running, and returns the obstacle for which the worker then rests.
func (w *worker) beginUnmount(ctx context.Context) error {
	s := w.set
	s.mu.Lock()
	defer s.mu.Unlock()
	if !w.unmount.running {
		w.unmount = unmount{running: true}
		w.background.Go(func() { w.keepUnmounting(ctx) })
	}
	if w.unmount.problem != nil {
		return w.unmount.problem
	}
	return waitFor("the node is unmounting the volume")
}

func (w *worker) keepUnmounting(ctx context.Context) {
	setState := func(state unmount) {
		w.set.mu.Lock()
		defer w.set.mu.Unlock()
		w.unmount = state
	}
	defer w.due.Send()
	defer setState(unmount{})
	retry := backoff.Backoff{First: firstDelay / 4, Last: lastCallDelay}
	for attempts := 1; ; attempts++ {
		err := w.unmountOnce(ctx)
		if err == nil || retry.Wait(ctx) != nil {
			return
		}
		if attempts >= patientUnmounts {
			setState(unmount{running: true, problem: err})
		}
	}
}

// unmountOnce removes the sandboxes that evict has killed, and unmounts the volume from their pods.
func (w *worker) unmountOnce(ctx context.Context) error {
	cfg := w.set.cfg
	ctx, cancel := context.WithTimeout(ctx, commandTimeout)
	defer cancel()
	thawErr := cfg.Disk.Thaw(w.handle) // first, since a process that waits for a frozen file system does not end
	pods, err := cfg.Mounts.Users(w.name)
	for _, pod := range pods {
		err = errors.Join(err, w.withdraw(ctx, pod))
	}
	if err != nil {
		return errors.Join(err, thawErr)
	}
	used, err := w.inUse()
	if used && err == nil {
		return errors.Join(errors.New("the volume is still mounted or open: "+
			"stop the programs and containers that see the node's mounts, or reboot the node"), thawErr)
	}
	return err
}

func (w *worker) withdraw(ctx context.Context, pod string) error {
	cfg := w.set.cfg
	if err := cfg.Sandboxes.RemoveSandbox(ctx, pod); err != nil {
		return err
	}
	return cfg.Mounts.Withdraw(ctx, w.name, pod)
}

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
