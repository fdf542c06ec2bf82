package replicaworker

import (
	"context"
	"fmt"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/volumes"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
)

// admits reports whether pods may use the volume. After a restart of noded, the session suffices.
func (st status) admits() bool {
	if !st.session.admits() {
		return false
	}
	if !st.observed {
		return true
	}
	return st.device.Promoted && !st.device.Suspended
}

// why returns why the worker has not reached its goal.
func (st status) why() error {
	switch {
	case st.device.Suspended && st.obstacle != nil:
		return fmt.Errorf("writes are suspended: %w", st.obstacle)
	case st.obstacle != nil:
		return st.obstacle
	case st.device.Suspended:
		return waitFor("writes are suspended")
	}
	return waitFor("the node has not become the primary")
}

// Check returns why pods may not mount a volume or start containers with it, or nil. The error wraps volumes.ErrWaiting unless a
// person may have to act. Check returns nil for a volume that is not replicated.
//
// A pod must call Check again after it has become one of Mounts.Users.
func (s *Set) Check(v *corev1.PersistentVolume) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	w := s.workers[claims.Handle(v)]
	switch {
	case w == nil && !claims.Replicated(v):
		return nil
	case w == nil || w.name != v.Name:
		return fmt.Errorf("volume %q has the volumeHandle of a replicated volume: delete one of the two volumes", v.Name)
	}
	err := w.checkLocked()
	if isWaiting(err) {
		return fmt.Errorf("%w for the replicated volume %q: %w", volumes.ErrWaiting, v.Name, err)
	} else if err != nil {
		return fmt.Errorf("the replicated volume %q is not available on this node: %w", v.Name, err)
	}
	return nil
}

func (w *worker) checkLocked() error {
	switch {
	case w.set.stopping:
		return waitFor("the machine shuts down")
	case w.set.pauses[w.handle] != nil:
		return waitFor("its data are being replaced")
	case !w.status.admits():
		return w.status.why()
	}
	return nil
}

// Read returns a context for reading a volume, which ends when the node steps down. The replica does not change its role until done
// is called. Read fails with a conflict unless pods could use the volume. It allows every volume that is not replicated.
func (s *Set) Read(ctx context.Context, handle string) (_ context.Context, done func(), err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	w := s.workers[handle]
	if w == nil {
		return ctx, func() {}, nil
	}
	if err := w.checkLocked(); err != nil {
		return nil, nil, apierr.Conflict("persistentvolumes", w.name, fmt.Errorf("node %s cannot read its copy: %w", s.cfg.Node, err))
	}
	// s.mu is still held, so a step-down bars the session either before the check, or after the reader can be evicted.
	ctx, done = w.users.addReader(ctx)
	return ctx, done, nil
}

// Size returns the size of a replicated volume's promoted device in bytes. It is 0 while pods may not use the volume.
func (s *Set) Size(handle string) int64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	if w := s.workers[handle]; w != nil && w.checkLocked() == nil {
		return w.status.size
	}
	return 0
}
