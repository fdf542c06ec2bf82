package volumes

import (
	"context"
	"fmt"
	"os"
	"sync"

	"golang.org/x/sys/unix"
)

// lockTable has a lock for each volume, loop device or tree of files that is in use.
type lockTable struct {
	mu     sync.Mutex
	byName map[string]*lock
}

// lock serializes the operations on a volume. users counts the holder and the waiters.
type lock struct {
	held  chan struct{}
	users int
}

// lock waits until no other call for the volume is running, for up to callTimeout.
func (t *lockTable) lock(ctx context.Context, name string) (unlock func(), err error) {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	t.mu.Lock()
	entry := t.byName[name]
	if entry == nil {
		entry = &lock{held: make(chan struct{}, 1)}
		t.byName[name] = entry
	}
	entry.users++
	t.mu.Unlock()
	leave := func() {
		t.mu.Lock()
		defer t.mu.Unlock()
		entry.users--
		if entry.users == 0 {
			delete(t.byName, name)
		}
	}
	select {
	case entry.held <- struct{}{}:
		return func() { <-entry.held; leave() }, nil
	case <-ctx.Done():
		leave()
		return nil, fmt.Errorf("wait for another operation on volume %q: %w", name, ctx.Err())
	}
}

// lockTwins is like lock for the twins of a CSI volume: the PersistentVolumes with its handle, which share a staging directory.
// The caller must hold the volume's own lock.
func (t *lockTable) lockTwins(ctx context.Context, d Driver, v Persistent) (unlock func(), err error) {
	if _, describes := d.(Describer); !describes {
		return func() {}, nil
	}
	return t.lock(ctx, v.Driver+"/"+v.Handle) // no volume has a slash in its name
}

// lockPod keeps a pod's tmpfs from being unmounted while files are written to it. A Secret would otherwise reach the disk.
func (t *lockTable) lockPod(ctx context.Context, podID string) (unlock func(), err error) {
	return t.lock(ctx, "/pods/"+podID) // no volume has a slash in its name
}

// lockFiles waits until no other copy into a volume runs, or ctx ends. Each pod has its own path for the volume.
func (t *lockTable) lockFiles(ctx context.Context, volume string) (unlock func(), err error) {
	var st unix.Stat_t
	if err := unix.Stat(volume, &st); err != nil {
		return nil, &os.PathError{Op: "stat", Path: volume, Err: err}
	}
	for ctx.Err() == nil {
		if unlock, err := t.lock(ctx, fmt.Sprint(st.Dev, "/", st.Ino)); err == nil {
			return unlock, nil
		}
	}
	return nil, fmt.Errorf("wait for another copy into the volume: %w", ctx.Err())
}
