package replicaworker

import (
	"context"
	"errors"
	"fmt"
	"sync"

	"github.com/wherry-project/wherry/internal/base/backoff"
	"github.com/wherry-project/wherry/internal/base/wake"
)

// patientUnmounts is how often a file system may still be in use before that is a problem.
const patientUnmounts = 5

// errSteppedDown is the cause with which the readers' contexts end.
var errSteppedDown = errors.New("the node is no longer the primary of the replicated volume")

// users tracks the pods and readers that use one volume, and ends their use during a step-down. Its methods may be called
// concurrently.
type users struct {
	cfg          *Config
	handle, name string
	// background has the goroutine of Unmount, whose end is sent to unmounted.
	background *sync.WaitGroup
	unmounted  wake.Signal

	mu      sync.Mutex // may be taken while Set.mu is held, but not the other way round
	readers map[*reader]bool
	unmount unmount
}

// reader is a backup, a snapshot or a transfer that is reading a volume.
type reader struct{ cancel context.CancelCauseFunc }

// addReader returns a context that ends when the node steps down. The device is not demoted until done is called.
func (u *users) addReader(ctx context.Context) (_ context.Context, done func()) {
	ctx, cancel := context.WithCancelCause(ctx)
	r := &reader{cancel: cancel}
	u.mu.Lock()
	defer u.mu.Unlock()
	u.readers[r] = true
	return ctx, func() {
		cancel(nil)
		u.mu.Lock()
		defer u.mu.Unlock()
		delete(u.readers, r)
	}
}

// unmount is the state of the action Unmount, which runs in the background.
type unmount struct {
	running bool
	// problem is why the file system is still mounted after many attempts, or nil.
	problem error
}

// evict ends every use of the volume (trap 1). The session already bars new users, see Check. A pod that has passed Check earlier
// is among the users, and KillSandbox also covers its containers that have not started yet.
func (u *users) evict(ctx context.Context) error {
	u.mu.Lock()
	for r := range u.readers {
		r.cancel(errSteppedDown)
	}
	u.mu.Unlock()
	pods, err := u.cfg.Mounts.Users(u.name)
	for _, pod := range pods {
		err = errors.Join(err, u.cfg.Sandboxes.KillSandbox(ctx, pod))
	}
	if err != nil {
		return fmt.Errorf("kill the pods that use the volume: %w", err)
	}
	return nil
}

// mounted reports whether the device must not be demoted yet. That includes an Unmount that is still running, which would
// otherwise remove the pods of the next promotion.
func (u *users) mounted() (bool, error) {
	u.mu.Lock()
	running := u.unmount.running
	u.mu.Unlock()
	if running {
		return true, nil
	}
	return u.inUse()
}

// inUse reports whether anything uses the volume. A reader of the image counts too, since a resync would change what it reads.
func (u *users) inUse() (bool, error) {
	u.mu.Lock()
	readers := len(u.readers)
	u.mu.Unlock()
	pods, err := u.cfg.Mounts.Users(u.name)
	if err != nil || readers+len(pods) > 0 {
		return true, err
	}
	return u.cfg.Disk.Mounted(u.handle), nil
}

// beginUnmount starts the action Unmount unless it is running, and returns the obstacle for which the worker then rests.
func (u *users) beginUnmount(ctx context.Context) error {
	u.mu.Lock()
	defer u.mu.Unlock()
	if !u.unmount.running {
		u.unmount = unmount{running: true}
		u.background.Go(func() { u.keepUnmounting(ctx) })
	}
	if u.unmount.problem != nil {
		return u.unmount.problem
	}
	return waitFor("the node is unmounting the volume")
}

func (u *users) keepUnmounting(ctx context.Context) {
	setState := func(state unmount) {
		u.mu.Lock()
		defer u.mu.Unlock()
		u.unmount = state
	}
	defer u.unmounted.Send()
	defer setState(unmount{})
	retry := backoff.Backoff{First: firstDelay / 4, Last: lastCallDelay}
	for attempts := 1; ; attempts++ {
		err := u.unmountOnce(ctx)
		if err == nil || retry.Wait(ctx) != nil {
			return
		}
		if attempts >= patientUnmounts {
			setState(unmount{running: true, problem: err})
		}
	}
}

// unmountOnce removes the sandboxes that evict has killed, and unmounts the volume from their pods.
func (u *users) unmountOnce(ctx context.Context) error {
	cfg := u.cfg
	ctx, cancel := context.WithTimeout(ctx, commandTimeout)
	defer cancel()
	thawErr := cfg.Disk.Thaw(u.handle) // first, since a process that waits for a frozen file system does not end
	pods, err := cfg.Mounts.Users(u.name)
	for _, pod := range pods {
		err = errors.Join(err, u.withdraw(ctx, pod))
	}
	if err != nil {
		return errors.Join(err, thawErr)
	}
	used, err := u.inUse()
	if used && err == nil {
		return errors.Join(errors.New("the volume is still mounted or open: "+
			"stop the programs and containers that see the node's mounts, or reboot the node"), thawErr)
	}
	return err
}

func (u *users) withdraw(ctx context.Context, pod string) error {
	cfg := u.cfg
	if err := cfg.Sandboxes.RemoveSandbox(ctx, pod); err != nil {
		return err
	}
	return cfg.Mounts.Withdraw(ctx, u.name, pod)
}
