package replicaworker

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/api/claims"
	"github.com/wherry-project/wherry/internal/api/replicas"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/node/replication"
	"github.com/wherry-project/wherry/internal/volumes"
	"github.com/wherry-project/wherry/internal/volumes/local"
)

// pauseTimeout limits how long Exclusive and Discard wait for a worker.
const pauseTimeout = 30 * time.Second

// admits reports whether pods may use the volume. After a restart of noded, the session suffices.
func (st status) admits() bool {
	return st.session.admits() && (!st.observed || st.device.Promoted && !st.device.Suspended)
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

// reader is a backup, a snapshot or a copy that is reading a volume.
type reader struct{ cancel context.CancelCauseFunc }

// Read returns a context for reading a volume, which ends when the node steps down. The copy does not change its role until done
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
	ctx, done = w.addReaderLocked(ctx)
	return ctx, done, nil
}

func (w *worker) addReaderLocked(ctx context.Context) (_ context.Context, done func()) {
	ctx, cancel := context.WithCancelCause(ctx)
	r := &reader{cancel: cancel}
	w.readers[r] = true
	return ctx, func() {
		cancel(nil)
		w.set.mu.Lock()
		defer w.set.mu.Unlock()
		delete(w.readers, r)
	}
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

// pause is a request to keep a device detached. Set.mu guards its fields.
type pause struct {
	// committed means that the worker may step down, and granted that the device is detached.
	committed, granted bool
}

// Exclusive calls replace while the device of a volume is detached, and no secondary can be promoted. replace may give the volume
// a plain image, of which the secondary then gets a full copy. The node must be the primary. The caller must keep pods from using
// the volume: they would be killed. For a volume that is not replicated, Exclusive only calls replace.
func (s *Set) Exclusive(ctx context.Context, handle string, replace func() error) error {
	return s.pause(ctx, handle, replace, func(w *worker, r claims.Replication, p *pause) error {
		if r.Primary != s.cfg.Node {
			return fmt.Errorf("its primary is node %s, not node %s", r.Primary, s.cfg.Node)
		}
		p.committed = claims.Abandoned(w.volume)
		return nil
	})
}

// Discard calls remove while the device of a volume is detached. It refuses a copy that the volume still needs.
func (s *Set) Discard(ctx context.Context, v *corev1.PersistentVolume, remove func() error) error {
	handle := cmp.Or(claims.Handle(v), v.Name)
	err := s.pause(ctx, handle, remove, func(w *worker, r claims.Replication, p *pause) error {
		if stored := w.status.stored; stored.ID == r.ID && stored.Record.Epoch > r.Epoch {
			r.Record = stored.Record
		}
		if !claims.Abandoned(w.volume) && (r.Has(s.cfg.Node) || r.Unverified != 0) {
			return fmt.Errorf("node %s has one of its two copies", s.cfg.Node)
		}
		p.committed = true
		return nil
	})
	// While the volume exists, a restored control plane may need the record.
	if err != nil || !claims.Abandoned(v) {
		return err
	}
	if err := os.Remove(s.cfg.Disk.RecordFile(handle)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

// pause calls do while the device of a volume is detached. allow is called with the lock held if the volume is replicated.
func (s *Set) pause(ctx context.Context, handle string, do func() error, allow func(*worker, claims.Replication, *pause) error) error {
	limited, cancel := context.WithTimeout(ctx, pauseTimeout)
	defer cancel()
	unlock, err := s.pausing.Lock(limited, handle)
	if err != nil {
		return apierr.Conflict("persistentvolumes", handle, fmt.Errorf("wait for another change of its data: %w", err))
	}
	defer unlock()
	p, err := s.beginPause(handle, allow)
	if err != nil {
		return apierr.Conflict("persistentvolumes", handle, err)
	}
	defer s.endPause(handle)
	var why error
	granted := s.await(limited, func() bool {
		w := s.workers[handle]
		if w == nil { // a worker that starts later stays idle
			p.committed = true
			return true
		}
		why = w.status.why()
		return p.granted
	})
	if !granted {
		return apierr.Unavailable("detach the copy of the replicated volume %s: %w", handle, why)
	}
	return do()
}

func (s *Set) beginPause(handle string, allow func(*worker, claims.Replication, *pause) error) (*pause, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	p := &pause{}
	w := s.workers[handle]
	switch {
	case w == nil:
		p.committed = true
	case !s.synced:
		return nil, errors.New("the node has not heard from the control plane yet")
	case w.volume != nil && claims.Replicated(w.volume):
		r, _ := claims.ReplicationOf(w.volume)
		if err := allow(w, r, p); err != nil {
			return nil, err
		}
	default:
		p.committed = true
	}
	s.pauses[handle] = p
	if w != nil {
		w.due.Send()
	}
	return p, nil
}

func (s *Set) endPause(handle string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.pauses, handle)
	if w := s.workers[handle]; w != nil {
		w.due.Send()
	}
}

// commitPause ends the secondary's Join, so that the secondary cannot be promoted while the primary is paused. The call is
// necessary even if InSync is clear, because a delayed Synced must fail.
func (w *worker) commitPause(ctx context.Context, in input, o replication.Observation) error {
	r := w.stored.Record
	kind := replicas.Alone
	if r.InSync && !o.Promoted {
		kind = replicas.Start // refused while the secondary can take over
	}
	if !r.Failed || r.InSync {
		if err := w.endJoin(ctx, kind); err != nil {
			return err
		}
	}
	w.publish(func(*status) { in.pause.committed = true })
	return nil
}

// endJoin commits Start, Alone or Reject for a reason outside the protocol, so the answer permits nothing.
func (w *worker) endJoin(ctx context.Context, kind replicas.Kind) error {
	w.memory.Permit = replication.NoPermit
	return w.call(ctx, kind)
}

// Recall asks the control plane to take back the record of a volume that it believes to be local, although the image has DRBD's
// metadata. The control plane has then been restored from a backup that is older than the conversion.
func (s *Set) Recall(ctx context.Context, v *corev1.PersistentVolume) error {
	handle := claims.Handle(v)
	if claims.Replicated(v) {
		return nil
	}
	stored, err := loadRecord(s.cfg.Disk.RecordFile(handle))
	if err != nil || stored.ID == "" {
		return err
	}
	if found, err := s.cfg.Disk.Inspect(handle); err != nil || found.Kind != local.Replicated {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	verify := replicas.Change{Kind: replicas.Verify, Node: s.cfg.Node, Stored: stored.Record}
	_, err = s.cfg.ControlPlane.ChangeReplica(ctx, v.Name, stored.ID, verify)
	return err
}
