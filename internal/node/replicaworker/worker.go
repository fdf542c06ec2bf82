package replicaworker

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/base/backoff"
	"github.com/wherry-project/wherry/internal/base/wake"
	"github.com/wherry-project/wherry/internal/node/replication"
	"github.com/wherry-project/wherry/internal/volumes/drbd"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
)

const (
	// A failed step is repeated after firstDelay, and then later and later. Calls have the lower limit, because writes may be
	// waiting for them.
	firstDelay    = 250 * time.Millisecond
	lastCallDelay = 3 * time.Second
	lastDelay     = 30 * time.Second
	// A call to the control plane may take firstCallTimeout, since the member may have died together with the peer. The limit
	// then doubles up to callTimeout, so that a slow control plane is heard too. A worker does not look at its device meanwhile.
	firstCallTimeout = 3 * time.Second
	callTimeout      = 20 * time.Second
	// commandTimeout limits a command for the device, and prepareTimeout the creation or growth of a replica.
	commandTimeout = time.Minute
	prepareTimeout = 30 * time.Minute
	// progressEvery is how often the progress of a resync or of a connection attempt is read.
	progressEvery = 10 * time.Second
	// maxSteps limits the steps between two rests. The longest sequence of the protocol has about 20 steps.
	maxSteps = 100
)

// worker manages the node's replica of one volume.
type worker struct {
	set          *Set
	handle, name string
	log          *slog.Logger
	due          wake.Signal
	reportDue    wake.Signal
	background   sync.WaitGroup

	// Set.mu guards these fields.
	volume    *corev1.PersistentVolume // nil unless the volume is assigned to the node
	successor *corev1.PersistentVolume // a replicated volume that has the same handle and another name
	status    status

	users *users

	// Only the worker's goroutine uses these fields.
	protocol *protocolState
	replica  *localReplica
	lock     *os.File
	device   drbd.Device
	linked   bool        // the network has the session's link
	observed bool        // replica.device is valid
	task     *deviceTask // may be nil
	progress progress
	delays   delays
	problem  string // the last problem in the log
}

// status is what a worker shows to the rest of the node.
type status struct {
	session session
	stored  storedRecord
	// device is valid if observed is set.
	device   drbd.State
	observed bool
	// obstacle is why the worker has last come to rest before its goal, or nil.
	obstacle error
	// size is the size of the promoted device in bytes, or 0.
	size int64
	// report is valid if its Epoch is not zero. attempted is the last report that the worker has tried to send.
	report, attempted claims.Report
	// reportID is the ID of the replication that report is about.
	reportID string
	// halted means that the device is detached for the machine's shutdown.
	halted bool
}

// input is what a worker is told, as of the beginning of a step.
type input struct {
	volume *corev1.PersistentVolume
	// replication is the volume's, if replicated is set.
	replication claims.Replication
	replicated  bool
	synced      bool
	stopping    bool
	// pause is a pending request of Exclusive or Discard, or nil. paused means that only the detachment is left to do for it.
	pause  *pause
	paused bool
}

// waiting is an obstacle that another node or the control plane will remove. It is not reported as a problem.
type waiting struct{ error }

func waitFor(format string, args ...any) error { return waiting{fmt.Errorf(format, args...)} }

func isWaiting(err error) bool {
	_, is := errors.AsType[waiting](err)
	return is
}

// errRest and errGone are results of a step: the worker has nothing to do at present, or has ended.
var (
	errRest = errors.New("nothing to do")
	errGone = errors.New("the volume has left the node")
)

func newWorker(s *Set, handle string, found session) *worker {
	w := &worker{
		set:       s,
		handle:    handle,
		name:      found.Volume,
		log:       s.cfg.Log.With("volume", found.Volume),
		due:       wake.New(),
		reportDue: wake.New(),
		status:    status{session: found},
		delays:    delays{},
	}
	w.users = &users{
		cfg:        &s.cfg,
		handle:     handle,
		name:       w.name,
		background: &w.background,
		unmounted:  w.due,
		readers:    map[*reader]bool{},
	}
	w.protocol = &protocolState{
		cfg:      &s.cfg,
		handle:   handle,
		name:     w.name,
		log:      w.log,
		publish:  w.publish,
		session:  found,
		patience: backoff.Backoff{First: firstCallTimeout, Last: callTimeout},
		joins:    backoff.Backoff{First: firstDelay / 4, Last: lastDelay},
	}
	w.replica = &localReplica{
		cfg:         &s.cfg,
		handle:      handle,
		name:        w.name,
		protocol:    w.protocol,
		delays:      delays{},
		mayBeFrozen: found.admits(),
	}
	return w
}

// run works until ctx ends or the volume has left the node.
func (w *worker) run(ctx context.Context) {
	defer func() {
		if w.lock != nil {
			_ = w.lock.Close() // never written
		}
	}()
	defer w.background.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	w.background.Go(func() { w.sendReports(ctx) })
	retry := backoff.Backoff{First: firstDelay, Last: lastCallDelay}
	for {
		in, err := w.advance(ctx)
		if errors.Is(err, errGone) || ctx.Err() != nil {
			return
		}
		var due <-chan time.Time
		if errors.Is(err, errRest) {
			err = nil
			retry.Reset()
		} else {
			due = time.After(retry.Next())
		}
		inProgress := w.replica.device.Link == drbd.Connecting || w.replica.device.Link == drbd.Resyncing
		if due == nil && inProgress {
			due = time.After(progressEvery)
		}
		w.rest(in, err)
		if !wake.Wait(ctx, w.due, due) {
			return
		}
	}
}

// advance takes steps until a step returns an error, and returns that step's input.
func (w *worker) advance(ctx context.Context) (in input, err error) {
	for range maxSteps {
		in = w.input()
		if err := w.step(ctx, in); err != nil {
			return in, err
		}
		if ctx.Err() != nil {
			return in, ctx.Err()
		}
	}
	wake.Sleep(ctx, lastCallDelay) // the steps' own events would end a rest at once
	return in, errors.New("the state of the DRBD device keeps changing: see the kernel's log")
}

func (w *worker) input() input {
	s := w.set
	s.mu.Lock()
	in := input{volume: w.volume, synced: s.synced, stopping: s.stopping, pause: s.pauses[w.handle]}
	in.paused = in.pause != nil && in.pause.committed
	s.mu.Unlock()
	if in.volume != nil {
		in.replication, in.replicated = claims.ReplicationOf(in.volume)
	}
	return in
}

// step takes one step, in the order that package replication demands.
func (w *worker) step(ctx context.Context, in input) error {
	if err := w.open(); err != nil {
		return err
	}
	unstored := w.protocol.receive(ctx, in)
	o, err := w.observe(ctx)
	if err != nil {
		return errors.Join(err, unstored)
	}
	if err := w.updateLink(ctx, in, o.State); err != nil {
		return err
	}
	switch g := w.goal(in, o, unstored); g {
	case serve:
		return w.serve(ctx, in, o)
	case hold:
		return w.hold(ctx, in, o, unstored)
	default:
		if o.Attached() {
			return w.stop(ctx, in, o)
		}
		return w.afterStop(in, g, unstored)
	}
}

// open takes the volume's lock, so that no command of an earlier noded runs late.
func (w *worker) open() error {
	if w.lock != nil {
		return nil
	}
	dir := sessionDir(w.set.cfg.RunDir, w.handle)
	lock, err := lockSession(dir)
	if err != nil {
		return err
	}
	if err := w.protocol.session.store(dir); err != nil {
		return errors.Join(err, lock.Close())
	}
	w.lock = lock
	w.device = w.set.cfg.Disk.Device(w.handle, lock)
	return nil
}

func (w *worker) observe(ctx context.Context) (o replication.Observation, err error) {
	ctx, cancel := context.WithTimeout(ctx, commandTimeout)
	defer cancel()
	if o.State, err = w.device.State(ctx); err != nil {
		return o, err
	}
	w.observed = true
	w.replica.observe(o.State)
	w.publish(func(st *status) {
		st.device = o.State
		st.observed = true
	})
	return o, nil
}

// publish changes the worker's status, and tells the rest of the node what concerns it.
func (w *worker) publish(change func(*status)) {
	s := w.set
	s.mu.Lock()
	before := w.status
	change(&w.status)
	after := w.status
	s.notifyLocked()
	s.mu.Unlock()
	concernsPods := before.admits() != after.admits() || before.size != after.size
	if concernsPods && s.cfg.Storage != nil {
		s.cfg.Storage.ReplicaChanged(w.name)
	}
}
