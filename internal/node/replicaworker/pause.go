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

	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/node/replication"
	"github.com/wherry-project/wherry/internal/volumes/local"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
	"github.com/wherry-project/wherry/internal/volumestate/replicas"
)

// pauseTimeout limits how long Exclusive and Discard wait for a worker.
const pauseTimeout = 30 * time.Second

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

// Discard calls remove while the device of a volume is detached. It refuses a replica that the volume still needs.
func (s *Set) Discard(ctx context.Context, v *corev1.PersistentVolume, remove func() error) error {
	handle := cmp.Or(claims.Handle(v), v.Name)
	deleted := claims.Abandoned(v)
	err := s.pause(ctx, handle, remove, func(w *worker, r claims.Replication, p *pause) error {
		deleted = claims.Abandoned(w.volume) // a request has only a part of the volume
		if stored := w.status.stored; stored.ID == r.ID && stored.Record.Epoch > r.Epoch {
			r.Record = stored.Record
		}
		mayBeNeeded := r.Has(s.cfg.Node) || r.Unverified != 0 // after a restore, a later record may name this node
		if mayBeNeeded && !deleted {
			return fmt.Errorf("node %s has one of its two copies", s.cfg.Node)
		}
		p.committed = true
		return nil
	})
	// While the volume exists, a restored control plane may need the record.
	if err != nil || !deleted {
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
	r := w.protocol.stored.Record
	kind := replicas.Alone
	if r.InSync && !o.Promoted {
		kind = replicas.Start // refused while the secondary can take over
	}
	if !r.Failed || r.InSync {
		if err := w.protocol.endJoin(ctx, kind); err != nil {
			return err
		}
	}
	w.publish(func(*status) { in.pause.committed = true })
	return nil
}

// Recall deals with a local volume whose image has DRBD's metadata, and so cannot be mounted. If the control plane was restored from
// a backup that is older than the conversion, it takes back the stored record. Otherwise the image becomes plain if a person has
// chosen it, with `wherry restore`. Recall does nothing for other volumes.
func (s *Set) Recall(ctx context.Context, v *corev1.PersistentVolume) error {
	handle := claims.Handle(v)
	if claims.Replicated(v) {
		return nil
	}
	chosen := claims.TransferOf(v).Kind == claims.Undelete
	stored, err := loadRecord(s.cfg.Disk.RecordFile(handle))
	if err != nil {
		return err
	}
	if stored.ID == "" && !chosen { // there is no record to take back, and only a person may make the image plain
		return nil
	}
	if found, err := s.cfg.Disk.Inspect(handle); err != nil || found.Kind != local.Replicated {
		return err
	}
	limited, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	verify := replicas.Change{Kind: replicas.Verify, Node: s.cfg.Node, Stored: stored.Record}
	if _, err := s.cfg.ControlPlane.ChangeReplica(limited, v.Name, stored.ID, verify); !chosen || !errors.Is(err, replicas.ErrRefused) {
		return err
	}
	defer s.cfg.Storage.ReplicaChanged(v.Name)
	makePlain := func() error { return s.cfg.Disk.MakePlain(handle) }
	return s.pause(ctx, handle, makePlain, func(*worker, claims.Replication, *pause) error { return errors.New("it is replicated") })
}
