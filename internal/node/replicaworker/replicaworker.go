// Package replicaworker runs a worker for each replica of a replicated volume on the node. Package replication chooses a worker's
// steps in the protocol. This package carries the steps out, creates and grows the replica, reports its state, and decides when pods
// may use it. docs/internals/replication-protocol.md explains the protocol.
//
// A worker may die with noded at any point: the kernel keeps the device, and the next worker continues from the stored record and
// session. A worker never waits for the volume's file system, which hangs while the device is suspended. A node without
// replicated volumes has no goroutine and no file of this package.
package replicaworker

import (
	"context"
	"fmt"
	"log/slog"
	"os"
	"sync"
	"sync/atomic"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/base/backoff"
	"github.com/wherry-project/wherry/internal/base/beneath"
	"github.com/wherry-project/wherry/internal/base/keyed"
	"github.com/wherry-project/wherry/internal/network/replicalink"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
	"github.com/wherry-project/wherry/internal/volumestate/replicas"
)

// ControlPlane changes the records. nodelink.Link provides it.
type ControlPlane interface {
	ChangeReplica(ctx context.Context, volume, id string, c replicas.Change) (claims.Replication, error)
	ReportReplica(ctx context.Context, volume, id string, report claims.Report) error
}

// Network maintains the link to the peers. netsync.Syncer provides it.
type Network interface {
	SetReplicas(ctx context.Context, volumes []replicalink.Volume) error
	ReplicaProblem(peer string) string
}

// Mounts knows the pods that use a volume. volumes.Store provides it.
type Mounts interface {
	Users(name string) ([]string, error)
	Withdraw(ctx context.Context, name, podID string) error
}

// Sandboxes ends the processes of pods, see runtime.Runtime.
type Sandboxes interface {
	KillSandbox(ctx context.Context, id string) error
	RemoveSandbox(ctx context.Context, id string) error
}

// Storage is what the workers need of storage.Storage.
type Storage interface {
	// CheckOwner returns an error if the node's data under the volume's handle are not the volume's.
	CheckOwner(v *corev1.PersistentVolume) error
	// CheckTrashShare returns an error if the volume is new, and its namespace has deleted too many volumes.
	CheckTrashShare(v *corev1.PersistentVolume) error
	// TrashData moves these data to the trash.
	TrashData(v *corev1.PersistentVolume) error
	// ReplicaChanged is called without a lock when the result of Check or Size may have changed.
	ReplicaChanged(volume string)
}

// Config connects the workers to the machine and to the rest of the node. A Set that only steps down needs neither ControlPlane,
// Network nor Storage.
type Config struct {
	Node string
	// RunDir has the sessions. It must be empty after a reboot.
	RunDir       string
	Disk         Disk
	Mounts       Mounts
	Sandboxes    Sandboxes
	Network      Network
	ControlPlane ControlPlane
	Storage      Storage
	Log          *slog.Logger
}

// Set holds the workers of a node. Its methods may be called concurrently.
type Set struct {
	cfg     Config
	group   sync.WaitGroup
	pausing keyed.Locks // by handle
	linking sync.Mutex  // held from the listing of the links until they are set

	stepDowns atomic.Int64

	mu        sync.Mutex
	running   context.Context    // ends the workers, which are started as volumes are assigned
	workers   map[string]*worker // by handle
	pauses    map[string]*pause  // by handle
	synced    bool               // the assignment is from the control plane, not from a checkpoint
	stopping  bool               // the machine shuts down
	stopWatch context.CancelFunc // set while the devices are watched
	changed   chan struct{}      // closed and replaced when a worker has a new status or has ended
}

// New returns a Set without workers.
func New(cfg Config) *Set {
	return &Set{cfg: cfg, workers: map[string]*worker{}, pauses: map[string]*pause{}, changed: make(chan struct{})}
}

// Start takes over the devices that an earlier noded has left, and lets the workers run until ctx ends. The devices then stay
// as they are. Start must precede Apply.
func (s *Set) Start(ctx context.Context) error {
	sessions, err := loadSessions(s.cfg.RunDir)
	if err != nil {
		return fmt.Errorf("read the sessions of replicated volumes: %w", err)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.running = ctx
	for handle, found := range sessions {
		s.addLocked(handle, found)
	}
	return nil
}

// Wait waits for the workers, after the context of Start has ended.
func (s *Set) Wait() { s.group.Wait() }

// Apply passes all PersistentVolumes of the node's assignment to the workers. It does not block.
func (s *Set) Apply(volumes []*corev1.PersistentVolume, synced bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	assigned := map[*worker]*corev1.PersistentVolume{}
	for _, w := range s.workers {
		w.successor = nil
	}
	for _, v := range volumes {
		handle := claims.Handle(v)
		w := s.workers[handle]
		if w == nil && claims.Replicated(v) && beneath.Check(handle) == nil {
			w = s.addLocked(handle, session{Volume: v.Name})
		}
		if w != nil && w.name == v.Name {
			assigned[w] = v
		} else if w != nil && claims.Replicated(v) {
			w.successor = v
		}
	}
	for _, w := range s.workers {
		if w.volume != assigned[w] || s.synced != synced {
			w.volume = assigned[w]
			w.due.Send()
		}
	}
	s.synced = synced
}

// addLocked adds a worker, and starts it unless the Set has not been started.
func (s *Set) addLocked(handle string, found session) *worker {
	w := newWorker(s, handle, found)
	s.workers[handle] = w
	if ctx := s.running; ctx != nil {
		s.group.Go(func() { w.run(ctx) })
	}
	return w
}

// remove forgets a worker that has found its volume to be gone, and reports whether the volume is still gone.
func (s *Set) remove(w *worker) (bool, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if w.volume != nil && claims.Replicated(w.volume) {
		return false, nil
	}
	if err := os.RemoveAll(sessionDir(s.cfg.RunDir, w.handle)); err != nil {
		return false, err
	}
	delete(s.workers, w.handle)
	if v := w.successor; v != nil {
		s.addLocked(w.handle, session{Volume: v.Name}).volume = v
	}
	s.notifyLocked()
	return true, nil
}

// notifyLocked follows a change of the workers or their statuses.
func (s *Set) notifyLocked() {
	close(s.changed)
	s.changed = make(chan struct{})
	attached := false
	for _, w := range s.workers {
		attached = attached || w.status.device.Attached()
	}
	switch {
	case attached && s.stopWatch == nil:
		ctx, cancel := context.WithCancel(s.running)
		s.stopWatch = cancel
		s.group.Go(func() { s.watch(ctx) })
	case !attached && s.stopWatch != nil:
		s.stopWatch()
		s.stopWatch = nil
	}
}

// watch wakes the workers whose devices change, until ctx ends.
func (s *Set) watch(ctx context.Context) {
	retry := backoff.Backoff{First: firstDelay, Last: lastCallDelay}
	for {
		if err := s.cfg.Disk.Watch(ctx, s.wake); err != nil {
			s.cfg.Log.Warn("watch DRBD's devices failed", "err", err)
		}
		if retry.Wait(ctx) != nil {
			return
		}
		s.wake("")
	}
}

// wake makes the worker with a handle look at its device, or all workers if handle is empty.
func (s *Set) wake(handle string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, w := range s.workers {
		if handle == "" || handle == w.handle {
			w.due.Send()
		}
	}
}

// await waits until done, which is called with the lock held, returns true. It returns false if ctx ends first.
func (s *Set) await(ctx context.Context, done func() bool) bool {
	for {
		s.mu.Lock()
		finished := done()
		changed := s.changed
		s.mu.Unlock()
		if finished {
			return true
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return false
		}
	}
}

// setLinks passes the links of all workers to the network.
func (s *Set) setLinks(ctx context.Context) error {
	if s.cfg.Network == nil {
		return nil
	}
	s.linking.Lock()
	defer s.linking.Unlock()
	var links []replicalink.Volume
	s.mu.Lock()
	for _, w := range s.workers {
		if link := w.status.session.Link; link.Port != 0 {
			links = append(links, link)
		}
	}
	s.mu.Unlock()
	return s.cfg.Network.SetReplicas(ctx, links)
}
